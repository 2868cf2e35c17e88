//! Installs the programs of Kubernetes, and runs the campaign of `tests/kubernetes` with them.

use klamm_tests::node_process::binary;
use klamm_tests::skip;
use klamm_tests::tools::{self, PythonEnvironment, ToolError};

const FROM_CONDA: [(&str, &str); 7] = [
    ("kubernetes-server", "1.34.3"),
    ("kubernetes-node", "1.34.3"),
    ("kubernetes-client", "1.34.3"),
    ("kubernetes-helm", "4.2.0"),
    ("etcd", "3.4.16"),
    ("cni-plugins", "1.3.0"),
    ("coredns", "1.8.4"),
];

/// The container runtime, and `nft` for kube-proxy with its libraries.
const FROM_DEBIAN: [&str; 12] = [
    "containerd",
    "runc",
    "nftables",
    "libnftables1",
    "libnftnl11",
    "libmnl0",
    "libxtables12",
    "libjansson4",
    "libgmp10",
    "libedit2",
    "libbsd0",
    "libmd0",
];

/// `tests/kubernetes/layout.py` looks for the programs under these names.
fn install() -> Result<PythonEnvironment, ToolError> {
    if !rustix::process::geteuid().is_root() {
        let what = "root, for Kubernetes".to_owned();
        return Err(ToolError::Unavailable { what, reason: "another user runs this".to_owned() });
    }
    for tool in ["curl", "git", "ip", "nsenter", "openssl", "setpriv", "unshare"] {
        tools::administration(tool)?;
    }
    tools::debian_tree("slim", &[])?;
    tools::debian_files("kubernetes", &FROM_DEBIAN)?;
    tools::conda_environment("kubernetes", &FROM_CONDA)?;
    PythonEnvironment::confluent_kafka()
}

/// After this, the scripts can be run by hand.
#[ignore = "fetches the programs of Kubernetes"]
#[test]
fn kubernetes_is_installed() {
    skip::unless("kubernetes_is_installed", install());
}

#[ignore = "needs root and a released build in KLAMM_OLD_BIN; takes over half an hour"]
#[test]
fn the_chart_loses_no_record_on_kubernetes() {
    let Some(python) = skip::unless("the_chart_loses_no_record_on_kubernetes", install()) else { return };
    let mut campaign = python.command();
    campaign.arg(tools::workspace().join("tests/kubernetes/campaign.py"));
    campaign.env("KLAMM_BIN", binary().unwrap()).env("KLAMM_TOOLS", tools::directory());
    assert!(campaign.status().unwrap().success(), "the campaign has failed; its output says where");
}
