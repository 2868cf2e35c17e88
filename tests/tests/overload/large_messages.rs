//! Runs `tests/memory/large_messages.py`, which starts its nodes under real cgroup memory limits.

use klamm_tests::scripts::run_isolated;
use klamm_tests::tools::PythonEnvironment;
use klamm_tests::{disk, skip};

#[ignore = "a long campaign"]
#[test]
fn large_messages_cause_no_oom_kill() {
    let test = "large_messages_cause_no_oom_kill";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let python = PythonEnvironment::with("confluent-kafka", &["confluent-kafka==2.16.1"]);
    let Some(python) = skip::unless(test, python) else { return };
    for mib in ["256", "1024", "4096"] {
        let status = run_isolated(python.command().args(["tests/memory/large_messages.py", mib]));
        assert!(status.unwrap().success(), "with {mib} MiB");
    }
}
