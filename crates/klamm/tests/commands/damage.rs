//! `klamm why` and `klamm partition accept-loss` with more damaged partitions than a broker lists.

use std::fs::OpenOptions;

use serde_json::json;

use crate::fixture::wait_for;
use crate::{Cluster, words};

const PARTITIONS: usize = 25;

/// A node on which each partition of `t` has lost the end of its only batch.
fn damaged_cluster() -> Cluster {
    let cluster = Cluster::start();
    cluster.done(&words(&format!("topic create t --partitions {PARTITIONS}")));
    for partition in 0..PARTITIONS {
        cluster.done(&words(&format!("topic produce t --partition {partition} --value lost")));
    }
    let Cluster { node, home } = cluster;
    assert_eq!(node.stop(), Some(0));
    for partition in 0..PARTITIONS {
        let segment = home.path().join(format!("data/t-{partition}/{:020}.log", 0));
        OpenOptions::new().write(true).open(segment).unwrap().set_len(30).unwrap();
    }
    Cluster::start_in(home)
}

#[test]
fn each_of_25_damaged_partitions_has_its_alarm_and_its_offsets() {
    let cluster = damaged_cluster();
    let printed = |line: &str| String::from_utf8(cluster.with_input(&words(line), "").stdout).unwrap();
    let has_others = |count: usize| {
        printed("cluster health").contains(&format!(" {count} more alarms of this kind [no-sound-copy]"))
    };
    wait_for("all alarms", || has_others(5));
    for partition in 0..PARTITIONS {
        let accept = |offsets| format!("partition accept-loss t-{partition} --offsets {offsets} --dry-run");
        assert_eq!(cluster.rows(&words(&accept("0..9")))[0]["lost"], json!(["0..1"]), "t-{partition}");
        let refusal = cluster.rejected(&words(&accept("50..60")), 2);
        assert!(refusal.contains("no healthy copy of the offsets 0..1"), "{refusal}");
    }
    // The alarms are sorted as texts, so this partition comes last.
    let why = printed("why t-9");
    assert!(why.starts_with("no-sound-copy: broker 1: the log of t-9 is corrupt"), "{why}");
    assert!(why.contains("docs/operate/disk-failures.md") && !why.contains("more alarms"), "{why}");
    cluster.done(&words("partition accept-loss t-9 --offsets 0..1 --yes"));
    wait_for("the repair", || has_others(4));
    cluster.done(&words("why t-9"));
}
