//! On a machine with only IPv6 addresses, a cluster starts and serves clients.
//!
//! The machine is a network namespace whose loopback has no IPv4 address.

use std::fs;
use std::process::{Command, Stdio};

use klamm_tests::node_process::binary;
use klamm_tests::{skip, tools};

/// Starts three nodes that name no host, makes a topic on all of them, and has the nodes stop with the shell.
const SCRIPT: &str = r#"
set -eu
ip link set lo up
ip -4 address flush dev lo
voters='1@[::1]:9193,2@[::1]:9293,3@[::1]:9393'
for id in 1 2 3; do
  tail -f /dev/null | "$KLAMM" server --stop-with-stdin --ignore-environment \
    --override node.id=$id --override process.roles=broker,controller \
    --override "listeners=PLAINTEXT://:9${id}92,CONTROLLER://:9${id}93" \
    --override "advertised.listeners=PLAINTEXT://[::1]:9${id}92" \
    --override controller.listener.names=CONTROLLER --override "controller.quorum.voters=$voters" \
    --override broker.session.timeout.ms=30000 \
    --override klamm.cluster.id=only-six --override "log.dirs=$HOME_OF_NODES/$id" >"$HOME_OF_NODES/$id.log" 2>&1 &
done
"$KLAMM" cluster health --wait 60 --brokers 3 --bootstrap-server '[::1]:9192,[::1]:9292,[::1]:9392'
"$KLAMM" topic create orders --partitions 3 --replication-factor 3 --bootstrap-server '[::1]:9292'
"$KLAMM" health
"#;

#[test]
fn a_cluster_forms_where_there_is_only_ipv6() {
    let test = "a_cluster_forms_where_there_is_only_ipv6";
    let found = tools::on_path("unshare").and_then(|_| tools::administration("ip"));
    let Some(_) = skip::unless(test, found) else { return };
    let home = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["--net", "--map-root-user", "--pid", "--fork", "--kill-child", "sh", "-c", SCRIPT])
        .env("KLAMM", binary().unwrap())
        .env("HOME_OF_NODES", home.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let logs =
        (1..=3).map(|id| fs::read_to_string(home.path().join(format!("{id}.log"))).unwrap_or_default());
    let logs: String = logs.collect();
    assert!(output.status.success(), "{output:?}\n{logs}");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains("orders created: partitions 3, replication factor 3"), "{stdout}\n{logs}");
}
