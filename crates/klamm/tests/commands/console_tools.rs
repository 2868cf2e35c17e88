//! The console producer loses no line, and the console consumer makes no group skip a record.

use std::process::Command;

use serde_json::Value;

use crate::fixture::wait_for;
use crate::kafka_names::{done, printed, rejected};
use crate::{Cluster, words};

impl Cluster {
    fn console_consumer(&self, options: &str) -> Command {
        self.tool(&format!("kafka-console-consumer.sh {options}"))
    }

    /// The group's offsets, by partition.
    pub(crate) fn committed(&self, group: &str) -> Vec<i64> {
        let output = self.with_input(&["group", "describe", group, "--json"], "");
        let offset = |line| serde_json::from_str::<Value>(line).unwrap()["committed_offset"].as_i64();
        str::from_utf8(&output.stdout).unwrap().lines().filter_map(offset).collect()
    }
}

#[test]
fn a_line_that_is_refused_costs_no_other_line() {
    let cluster = Cluster::start();
    let good = |numbers: std::ops::Range<u32>| numbers.map(|n| format!("{n:0200}\n")).collect::<String>();
    let input = [good(0..100), "x".repeat(2_000_000) + "\n", good(100..2_000)].concat();
    let tool = |line: &str| cluster.tool(&format!("kafka-console-producer.sh --topic {line}"));
    for (topic, limit, mut producer, code) in [
        ("usual", 1_048_588, tool("usual"), 0),
        ("small", 5_000, tool("small"), 0),
        ("by-leader", 5_000, tool("by-leader --request-required-acks 1"), 0),
        ("own", 100_000, cluster.command("topic produce own"), 1),
    ] {
        cluster.done(&words(&format!("topic create {topic} -p 1 -c max.message.bytes={limit}")));
        let (status, _, errors) = printed(producer.stdin(cluster.input(&input)));
        assert_eq!((status, errors.matches("MESSAGE_TOO_LARGE").count()), (code, 1), "{topic}: {errors}");
        let place = if topic == "own" { "record 101 for own-0: " } else { " 101: " };
        assert!(errors.contains(place), "{topic}: {errors}");
        let is_complete = || cluster.done(&["topic", "consume", topic]) == good(0..2_000);
        if topic == "by-leader" {
            // With acks=1 a record is acknowledged before it is flushed, and consumers see it only afterwards.
            wait_for("the flush of the last lines", is_complete);
        }
        assert!(is_complete(), "{topic}");
    }

    // Without acknowledgements only the producer can refuse the line.
    cluster.done(&words("topic create unconfirmed -p 1"));
    let (status, _, errors) =
        printed(tool("unconfirmed --request-required-acks 0").stdin(cluster.input(&input)));
    assert!(status == 0 && errors.contains("max.request.size"), "{errors}");
    wait_for("all other lines", || cluster.done(&["topic", "consume", "unconfirmed"]) == good(0..2_000));

    // A compacted topic rejects every batch that has a record without a key.
    cluster.done(&words("topic create keyed -p 1 -c cleanup.policy=compact"));
    let keyed = "keyed --property parse.key=true --property ignore.error=true --timeout 50";
    let input = "k\ta\nno key\nk\tb\nk\tc\n";
    done(tool(keyed).stdin(cluster.input(input)));
    assert_eq!(cluster.done(&words("topic consume keyed")), "a\nb\nc\n");
    rejected(tool(keyed).arg("--sync").stdin(cluster.input(input)), "line 2");
    assert_eq!(cluster.done(&words("topic consume keyed")), "a\nb\nc\na\n");
}

#[test]
fn a_group_skips_no_record() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders --partitions 2"));
    cluster.done(&words("topic produce orders --partition 0 --value a --value b --value c"));
    let read = |options: &str| done(&mut cluster.console_consumer(&format!("--topic orders {options}")));
    let peek = "--group peek --from-beginning --max-messages 2 --consumer-property enable.auto.commit=false";
    assert_eq!([read(peek), read(peek)], ["a\nb\n", "a\nb\n"]);
    assert_eq!(cluster.committed("peek"), [0; 0]);
    // The third record was fetched, but not printed.
    assert_eq!(read("--group billing --from-beginning --max-messages 2"), "a\nb\n");
    assert_eq!(cluster.committed("billing"), [2, 0]);

    // A member that starts at the end and prints nothing.
    let late = cluster.console_consumer("--topic orders --group late");
    let (mut late, _) = cluster.background(late, "late");
    wait_for("the start positions", || cluster.committed("late") == [3, 0]);
    late.send_terminate().unwrap();
    assert!(late.wait().unwrap().success());
    cluster.done(&words("topic produce orders --partition 1 --value d"));
    assert_eq!(read("--group late --max-messages 1"), "d\n");

    let strict = "--topic orders --group new --consumer-property auto.offset.reset=none";
    rejected(&mut cluster.console_consumer(strict), "no offset for partition orders-0");
    let recent = "--partition 1 --max-messages 1 --consumer-property auto.offset.reset=by_duration:PT1H";
    assert_eq!(read(recent), "d\n");
}

#[test]
fn a_member_reads_a_topic_that_is_created_again_from_its_start() {
    let cluster = Cluster::start();
    let fill = |values: &str| {
        cluster.done(&words("topic create orders --partitions 1"));
        cluster.done(&words(&format!("topic produce orders {values}")));
    };
    fill("--value a");
    let member = cluster.console_consumer("--topic orders --group billing --from-beginning");
    let (mut member, records) = cluster.background(member, "records");
    wait_for("the first record", || records() == "a\n");
    cluster.done(&words("topic delete orders --yes"));
    fill("--value b --value c");
    wait_for("the commit for the new topic", || cluster.committed("billing") == [2]);
    assert!(records().ends_with("b\nc\n"), "{}", records());
    // `timeout` sends its signal twice.
    member.send_terminate().unwrap();
    member.send_terminate().unwrap();
    assert!(member.wait().unwrap().success());
}

#[test]
fn each_property_applies_or_is_named() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    let producer = "kafka-console-producer.sh --topic orders --socket-buffer-size 1 --property parse.keys=true \
                    --producer-property linger.ms=1 --producer-property interceptor.classes=secret";
    let (_, _, warnings) = printed(cluster.tool(producer).stdin(cluster.input("a\n")));
    let names: Vec<_> = warnings.lines().filter_map(|line| line.split("no effect here: ").nth(1)).collect();
    assert_eq!(names, ["parse.keys", "interceptor.classes, send.buffer.bytes"], "{warnings}");

    let mut consumer = cluster.console_consumer("--topic orders --group billing --from-beginning");
    for property in ["client.id=till", "group.instance.id=first", "auto.commit.interval.ms=10"] {
        consumer.args(["--consumer-property", property]);
    }
    let _consumer = cluster.background(consumer, "records");
    wait_for("the commit", || cluster.committed("billing") == [1]);
    let members = done(&mut cluster.tool("kafka-consumer-groups.sh --describe --group billing --members"));
    assert!(members.contains(" till ") && members.contains(" first "), "{members}");
    let unknown = "--topic orders --from-beginning --max-messages 1 --value-deserializer com.acme.Own";
    let (_, _, warnings) = printed(&mut cluster.console_consumer(unknown));
    assert!(warnings.contains("there is no value.deserializer com.acme.Own"), "{warnings}");
    let wrong = "--topic orders --group billing --consumer-property enable.auto.commit=no";
    rejected(&mut cluster.console_consumer(wrong), "enable.auto.commit must be true or false");
}

#[test]
fn internal_topics_are_printed_only_on_request() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    cluster.done(&words("topic produce orders --value a"));
    cluster.done(&words("group reset-offsets billing --topic orders --to-latest --execute"));
    let all = "--include .* --from-beginning --max-messages -1 --timeout-ms -1";
    let (_alone, alone) = cluster.background(cluster.console_consumer(all), "alone");
    let member = cluster.console_consumer(&format!("{all} --group all"));
    let (_member, as_member) = cluster.background(member, "member");
    wait_for("the first record", || alone() == "a\n" && as_member() == "a\n");
    cluster.done(&words("topic create returns"));
    cluster.done(&words("topic produce returns --value b"));
    wait_for("the record of the new topic", || alone() == "a\nb\n" && as_member() == "a\nb\n");

    let formatter = "--formatter org.apache.kafka.tools.consumer.OffsetsMessageFormatter";
    let internal = "--include __.* --consumer-property exclude.internal.topics=false --from-beginning";
    let line = done(&mut cluster.console_consumer(&format!("{internal} {formatter} --max-messages 1")));
    let key = r#"{"key":{"type":1,"data":{"group":"billing","topic":"orders","partition":0}},"value":{"#;
    assert!(line.starts_with(key), "{line}");
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["value"]["data"]["offset"], 1);
    cluster.done(&words("topic produce orders --key k --value c"));
    let unreadable = format!("--topic orders --from-beginning --max-messages 2 {formatter}");
    rejected(&mut cluster.console_consumer(&unreadable), "Could not read record at offset 1");
    assert_eq!(done(cluster.console_consumer(&unreadable).arg("--skip-message-on-error")), "");
}

#[test]
fn a_group_without_offsets_is_not_shifted() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    let shift = "--topic orders --shift-by -1 --execute";
    let reason = "Cannot shift offset for partition orders-0";
    rejected(
        &mut cluster.tool(&format!("kafka-consumer-groups.sh --reset-offsets --group typo {shift}")),
        reason,
    );
    assert!(cluster.rejected(&words(&format!("group reset-offsets typo {shift}")), 2).contains(reason));
    let missing = "kafka-consumer-groups.sh --reset-offsets --group typo --topic orders:9 --to-earliest";
    rejected(&mut cluster.tool(missing), "orders-9 does not exist");
    assert_eq!(done(&mut cluster.tool("kafka-consumer-groups.sh -list")), "");
    assert_eq!(done(&mut cluster.tool("kafka-topics.sh -list -topic orders")), "orders\n");
}

#[test]
fn input_whose_lines_may_end_with_cr_gets_a_warning() {
    let cluster = Cluster::start();
    cluster.done(&words("topic create orders"));
    for (input, is_suspect) in [("a\rb\r", true), ("a\rb\r\n", true), ("a\r\nb\r\n", false)] {
        let output = cluster.with_input(&words("topic produce orders"), input);
        assert!(output.status.success(), "{input:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("contains CR"), is_suspect, "{input:?}");
    }
}
