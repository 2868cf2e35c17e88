//! A node that uses the portable fallbacks of `klamm-os`, as it does on macOS.

use std::fs::{self, File};
use std::path::Path;

use klamm_tests::single_node::{SingleNode, get};

use crate::fixture::{klamm, klamm_after, topic};

/// Starts with the soft limit on open files that macOS has.
fn start(data: &Path) -> SingleNode {
    SingleNode::start(klamm_after("ulimit -Sn 256; export KLAMM_PORTABLE=1"), data, &[]).unwrap()
}

#[test]
fn with_the_fallbacks_a_node_serves_its_records_also_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // Large enough for `sendfile` on Linux, and for several reads into the buffer that replaces it.
    let lines: String = (0..20).map(|line| format!("{line:05}").repeat(20_000) + "\n").collect();
    let input = dir.path().join("lines");
    fs::write(&input, &lines).unwrap();
    let assert_served = |node: &SingleNode| {
        let consumed = topic(&node.bootstrap(), &["consume", "orders", "--count", "20", "--timeout", "60"]);
        assert!(consumed.stdout == lines.as_bytes(), "{}", String::from_utf8_lossy(&consumed.stderr));
    };

    let node = start(&data);
    let metrics = get(node.admin_port, "/metrics");
    assert!(metrics.contains("\nklamm_process_open_files "), "{metrics}");
    assert!(!metrics.contains("klamm_process_threads"), "the switch has no effect");
    assert!(!node.logged().contains("limit=256"), "{}", node.logged());
    let created = topic(&node.bootstrap(), &["create", "orders", "--partitions", "1", "--timeout", "60"]);
    assert!(created.status.success(), "{created:?}");
    let mut produce = klamm();
    produce.args(["topic", "produce", "orders", "--timeout", "60", "--bootstrap-server", &node.bootstrap()]);
    let produced = produce.stdin(File::open(input).unwrap()).output().unwrap();
    assert!(produced.status.success(), "{produced:?}");
    assert_served(&node);
    // Dropping the node kills it.
    drop(node);

    let node = start(&data);
    assert_served(&node);
    assert_eq!(node.stop(), Some(0));
}
