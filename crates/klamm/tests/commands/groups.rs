//! `klamm group` and `klamm txn` with the usual mistakes, and each form of a reset.

use crate::fixture::wait_for;
use crate::{Cluster, words};

#[test]
fn each_form_of_a_reset_finds_its_offset() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders --config retention.ms=-1"));
    // The first days of 2001, 2002 and 2003; the last record is from now.
    let old = [978_307_200_000_i64, 1_009_843_200_000, 1_041_379_200_000];
    let lines = old.map(|time| format!("{{\"value\":\"a\",\"timestamp_ms\":{time}}}\n")).concat();
    assert!(cluster.with_input(&words("topic produce orders --format json"), &lines).status.success());
    cluster.done(&words("topic produce orders --value b"));
    cluster.done(&words("group reset-offsets billing --topic orders:0 --to-offset 2 --execute"));
    for (target, expected) in [
        ("--to-earliest", 0),
        ("--to-latest", 4),
        ("--to-current", 2),
        ("--to-offset 99", 4),
        ("--shift-by -1", 1),
        ("--to-datetime 2001-06-01", 1),
        ("--to-datetime 2002-01-01T00:00:00.001+0000", 2),
        // Its timestamp is -1, which means the log end in ListOffsets.
        ("--to-datetime 1969-12-31T23:59:59.999", 0),
        ("--by-duration 2h", 3),
        ("--by-duration P99999D", 0),
    ] {
        let rows = cluster.rows(&words(&format!("group reset-offsets billing --all-topics {target}")));
        assert_eq!(rows[0]["new_offset"], expected, "{target}");
    }
    let said = |time: &str, code| {
        cluster
            .rejected(&words(&format!("group reset-offsets billing --all-topics --to-datetime {time}")), code)
    };
    assert!(said("2002-01-01T02:00+02:00", 0).contains("at or after 2002-01-01T00:00:00.000Z"));
    assert!(said("27-01-08", 2).contains("write a time as 2026-05-01"));
}

#[test]
fn a_group_with_a_member_is_described_and_not_changed() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    let mut consumer = cluster.tool("kafka-console-consumer.sh --topic orders --group billing");
    consumer.args(["--consumer-property", "enable.auto.commit=false"]);
    let _consumer = cluster.background(consumer, "records");
    wait_for("the group", || cluster.rows(&words("group list --state stable")).len() == 1);
    let described = cluster.done(&words("group describe billing"));
    for part in ["Stable, 1 member,", "no commit", "/127.0.0.1"] {
        assert!(described.contains(part), "{described}");
    }

    let reset = "group reset-offsets billing --topic orders --to-earliest";
    assert!(cluster.rejected(&words(reset), 0).contains("group billing has members"));
    for line in [&format!("{reset} --execute"), "group delete billing"] {
        let error = cluster.rejected(&words(line), 1);
        assert!(error.contains("NON_EMPTY_GROUP") && error.contains("stop its members"), "{line}: {error}");
    }
}

#[test]
fn mistyped_names_are_explained() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    for (line, code, expected) in [
        ("group reset-offsets biling --all-topics --to-earliest --execute", 1, "`klamm group list`"),
        (
            "group reset-offsets biling --topic orders --to-earliest",
            0,
            "does not exist, and would be created",
        ),
        ("group reset-offsets billing --topic orders:7 --to-earliest", 1, "orders-7 does not exist"),
        ("group reset-offsets billing --to-earliest", 2, "--topic <TOPIC>"),
        ("group list --state running", 2, "Stable"),
        ("txn list --state open", 2, "Ongoing"),
        ("txn describe nowhere", 1, "`klamm txn list`"),
        ("txn why orders", 2, "TOPIC-NUMBER"),
        ("txn why orders:7", 1, "orders-7 does not exist"),
        ("txn abort --hanging orders-7", 1, "orders-7 does not exist"),
    ] {
        let error = cluster.rejected(&words(line), code);
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn a_reset_of_all_topics_includes_their_partitions_without_a_commit() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders --partitions 3"));
    cluster.done(&words("group reset-offsets billing --topic orders:1 --to-latest --execute"));
    for (target, expected) in
        [("--to-earliest", &[0, 1, 2][..]), ("--shift-by -1", &[1]), ("--to-current", &[1])]
    {
        let rows = cluster.rows(&words(&format!("group reset-offsets billing --all-topics {target}")));
        let partitions: Vec<_> = rows.iter().map(|row| row["partition"].as_i64().unwrap()).collect();
        assert_eq!(partitions, expected, "{target}");
    }
}
