//! Runs `tests/memory/large_messages.py`, which starts its nodes under real cgroup memory limits.

use std::process::Command;

use klamm_tests::node_process::binary;
use klamm_tests::tools::{PythonEnvironment, workspace};
use klamm_tests::{disk, skip};

#[ignore = "a long campaign"]
#[test]
fn large_messages_cause_no_oom_kill() {
    let test = "large_messages_cause_no_oom_kill";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let python = PythonEnvironment::with("confluent-kafka", &["confluent-kafka==2.16.1"]);
    let Some(python) = skip::unless(test, python) else { return };
    let bin = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(binary().unwrap(), bin.path().join("klamm")).unwrap();
    let python = python.command();
    let isolated = r#"export PATH="$0:$PATH:/usr/sbin:/sbin" PYTHONPATH="tests/findings:$PYTHONPATH"
        ip link set lo up && exec "$@""#;
    for mib in ["256", "1024", "4096"] {
        let status = Command::new("unshare")
            .args(["--net", "sh", "-c", isolated])
            .arg(bin.path())
            .arg(python.get_program())
            .args(["tests/memory/large_messages.py", mib])
            .envs(python.get_envs().map(|(name, value)| (name, value.unwrap_or_default())))
            .current_dir(workspace())
            .status();
        assert!(status.unwrap().success(), "with {mib} MiB");
    }
}
