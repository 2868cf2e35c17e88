//! Runs `tests/memory/large_messages.py`, which starts its nodes under real cgroup memory limits.

use klamm_tests::scripts::run_isolated;
use klamm_tests::tools::PythonEnvironment;
use klamm_tests::{disk, rounds, skip};

#[ignore = "a long campaign"]
#[test]
fn large_messages_cause_no_oom_kill() {
    let test = "large_messages_cause_no_oom_kill";
    let Some(()) = skip::unless(test, disk::available()) else { return };
    let python = PythonEnvironment::confluent_kafka();
    let Some(python) = skip::unless(test, python) else { return };
    let mib_max = rounds::number_in("KLAMM_MEMORY_MIB_MAX").unwrap_or(u64::MAX);
    for mib in [256_u64, 1024, 4096].into_iter().filter(|mib| *mib <= mib_max) {
        let status =
            run_isolated(python.command().arg("tests/memory/large_messages.py").arg(mib.to_string()));
        assert!(status.unwrap().success(), "with {mib} MiB");
    }
}
