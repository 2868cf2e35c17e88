//! Valid and invalid topologies, and their topics.

use klamm_protocol::messages::streams_group_heartbeat_request::{CopartitionGroup, KeyValue};

use super::*;

fn copartitioned(mut subtopology: Subtopology, sources: &[i16], repartition: &[i16]) -> Subtopology {
    subtopology.copartition_groups.push(CopartitionGroup {
        source_topics: sources.to_vec(),
        repartition_source_topics: repartition.to_vec(),
        ..CopartitionGroup::default()
    });
    subtopology
}

fn fixed(mut subtopology: Subtopology, partitions: i32) -> Subtopology {
    subtopology.repartition_source_topics[0].partitions = partitions;
    subtopology
}

/// The status of a group with this topology, and the topics that it wants created. `two` and `five` exist.
fn first_join(subtopologies: Vec<Subtopology>) -> (Vec<i8>, String) {
    let outcome = Test::new(&[("two", 2), ("five", 5)]).outcome(join_with("a", subtopologies));
    let topics =
        outcome.missing_topics.iter().map(|topic| format!("{}={}", topic.name, topic.num_partitions));
    (statuses(&outcome.response), topics.collect::<Vec<_>>().join(" "))
}

#[test]
fn internal_topics_get_the_counts_of_their_inputs() {
    let writer = || subtopology("0", ["two", "", "r", ""]);
    let reader = || subtopology("1", ["", "r", "", "c"]);
    let joiner = || subtopology("1", ["five", "r", "", "c"]);
    let cases = [
        ("a changelog follows a repartition input", vec![writer(), reader()], "c=2 r=2"),
        ("a fixed count", vec![writer(), fixed(reader(), 7)], "c=7 r=7"),
        ("the largest writer", vec![writer(), reader(), subtopology("2", ["five", "", "r", ""])], "c=5 r=5"),
        ("the largest input", vec![writer(), joiner()], "c=5 r=2"),
        ("co-partitioned with a source", vec![writer(), copartitioned(joiner(), &[0], &[0])], "c=5 r=5"),
        (
            "co-partitioned without a source",
            vec![
                writer(),
                subtopology("2", ["five", "", "s", ""]),
                copartitioned(subtopology("1", ["", "r s", "", ""]), &[], &[0, 1]),
            ],
            "r=5 s=5",
        ),
        (
            "the cycle of a foreign-key join",
            vec![
                copartitioned(subtopology("0", ["two", "response", "request", ""]), &[0], &[0]),
                copartitioned(subtopology("1", ["five", "request", "response", ""]), &[0], &[0]),
            ],
            "request=5 response=2",
        ),
        ("a source as its own changelog", vec![subtopology("0", ["two five", "", "", "two c"])], "c=5"),
    ];
    for (name, subtopologies, expected) in cases {
        assert_eq!(first_join(subtopologies), (vec![3], expected.to_owned()), "{name}");
    }
}

#[test]
fn a_repartition_topic_with_several_writers_keeps_the_count_that_kafka_gave_it() {
    let writer = |id, source| subtopology(id, [source, "", "r", ""]);
    let subtopologies = vec![writer("0", "two"), writer("1", "five"), subtopology("2", ["", "r", "", "c"])];
    let mut test = Test::new(&[("two", 2), ("five", 5), ("r", 2), ("c", 2)]);
    assert_eq!(statuses(&test.outcome(join_with("a", subtopologies)).response), Vec::<i8>::new());
}

#[test]
fn nothing_is_created_for_missing_or_mismatched_sources() {
    let cases = [
        (vec![subtopology("0", ["two absent", "", "", "c"])], 1),
        (vec![copartitioned(subtopology("0", ["two five", "", "", "c"]), &[0, 1], &[])], 2),
        (vec![copartitioned(fixed(subtopology("0", ["two", "r", "", ""]), 3), &[0], &[0])], 2),
        (vec![subtopology("0", ["two", "", "", "five c"])], 2),
    ];
    for (subtopologies, status) in cases {
        assert_eq!(first_join(subtopologies), (vec![status], String::new()));
    }
}

#[test]
fn invalid_topologies_leave_no_trace() {
    let plain = || subtopology("0", ["in", "", "", "c"]);
    let mut counted_changelog = plain();
    counted_changelog.state_changelog_topics[0].partitions = 3;
    let cases = [
        (vec![subtopology("0", ["", "a", "b", ""]), subtopology("1", ["", "b", "a", ""])], "loops"),
        (vec![subtopology("0", ["", "a", "a", ""])], "loops"),
        (vec![subtopology("0", ["in", "a", "", ""])], "never used as a sink"),
        (vec![subtopology("0", ["", "", "", "c"])], "No source topics"),
        (vec![counted_changelog], "undefined partition count"),
        (vec![fixed(subtopology("0", ["in", "r", "r", ""]), -1)], "negative"),
        (vec![plain(), subtopology("0", ["other", "", "", ""])], "defined twice"),
        (vec![plain(), subtopology("1", ["in", "", "", ""])], "more than one subtopology"),
        (vec![copartitioned(plain(), &[1], &[])], "out of range"),
        (vec![copartitioned(plain(), &[], &[-1])], "out of range"),
        (vec![subtopology(&"0".repeat(256), ["in", "", "", ""])], "longer than"),
        (vec![plain(); 100_000], "too large"),
        (vec![subtopology("0", [&"in ".repeat(100_000), "", "", ""])], "too large"),
    ];
    let mut test = Test::new(&[("in", 1)]);
    for (subtopologies, reason) in cases {
        let response = test.outcome(join_with("a", subtopologies)).response;
        assert_eq!(response.error_code, ErrorCode::StreamsInvalidTopology.code(), "{reason}");
        assert!(response.error_message.as_ref().unwrap().contains(reason), "{response:?}");
    }
    assert!(test.coordinator.shard.group(GROUP).is_none());
}

/// In this order, a search that repeats until all counts are known would find one count in each round.
#[test]
fn a_count_passes_through_the_longest_chain() {
    let link = |n: i32| subtopology(&n.to_string(), ["", &format!("r{n}"), &format!("r{}", n + 1), ""]);
    let mut chain: Vec<Subtopology> = (1..10_000).rev().map(link).collect();
    chain.push(subtopology("0", ["in", "", "r1", ""]));
    let outcome = Test::new(&[("in", 3)]).outcome(join_with("a", chain));
    assert_eq!(outcome.missing_topics.iter().filter(|topic| topic.num_partitions == 3).count(), 9_999);
    let detail = &outcome.response.status.unwrap()[0].status_detail;
    assert_eq!(detail, "Internal topics are missing: r1, r10, r100 and 9996 additional topics");
}

#[test]
fn tasks_run_only_while_all_topics_fit() {
    let mut test = Test::new(&[]);
    test.coordinator.set_group_config("streams.assignment.interval.ms", "15000");
    let mut topology = counting();
    let policy = KeyValue { key: "cleanup.policy".to_owned(), value: "compact".to_owned() };
    topology[0].state_changelog_topics[0].topic_configs.push(policy);
    let joined = test.send(join_with("a", topology.clone()));
    assert_eq!((statuses(&joined), joined.heartbeat_interval_ms), (vec![1], 5_000));
    assert_eq!(test.group().state_name(), "NotReady");
    test.send(join_with("b", topology));

    test.coordinator.grow_topic("in", 2);
    let outcome = test.outcome(beat("a", joined.member_epoch));
    assert_eq!((statuses(&outcome.response), outcome.response.heartbeat_interval_ms), (vec![3], 1_000));
    let [store] = &outcome.missing_topics[..] else { panic!("{outcome:?}") };
    assert_eq!((store.replication_factor, store.configs[0].value.as_deref()), (-1, Some("compact")));

    test.coordinator.grow_topic("store", 2);
    test.settle();
    test.coordinator.fail_over();
    assert_eq!(test.group().state_name(), "Stable", "readiness is stored");

    test.coordinator.grow_topic("in", 1);
    let grown = test.confirm("a");
    assert_eq!((statuses(&grown), received(&grown)), (vec![2], Some(Tasks::new())));
    test.coordinator.delete_topic("store");
    assert_eq!(test.outcome(beat("a", grown.member_epoch)).missing_topics[0].num_partitions, 3);
    test.check_replay();
}

#[test]
fn a_member_may_report_a_task_whose_partition_is_gone() {
    let mut test = Test::new(&[("in", 2)]);
    let epoch = test.send(join_with("a", vec![subtopology("0", ["in", "", "", ""])])).member_epoch;
    assert_eq!(test.error(owning("a", epoch, &tasks(&[2], &[]))), ErrorCode::InvalidRequest);
    test.coordinator.delete_topic("in");
    test.coordinator.grow_topic("in", 1);
    assert_eq!(received(&test.confirm("a")), Some(tasks(&[0], &[])));
}

#[test]
fn only_an_empty_group_takes_another_topology() {
    let mut test = Test::counting(2);
    let versioned = |member: &str, epoch: i32, changelog: &str| {
        let subtopologies = vec![subtopology("0", ["in", "", "", changelog])];
        Request { topology: Some(Topology { epoch, subtopologies }), ..join(member) }
    };
    test.send(versioned("a", 1, "store"));
    assert_eq!(test.error(versioned("b", 1, "")), ErrorCode::InvalidRequest);
    assert_eq!(test.error(versioned("b", 2, "store")), ErrorCode::InvalidRequest);
    assert_eq!(statuses(&test.send(versioned("b", 0, ""))), [0]);
    test.send(beat("a", -1));
    test.send(beat("b", -1));
    assert_eq!(statuses(&test.send(versioned("b", 1, "other"))), [3]);
    test.check_replay();
}
