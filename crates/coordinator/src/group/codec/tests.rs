use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};
use proptest::option;
use proptest::prelude::*;

use super::super::{
    ClassicGroupValue, ClassicMemberValue, ClassicProtocol, CommittedOffset, ConsumerGroupValue,
    ConsumerMemberValue, CurrentAssignmentValue, ResolvedRegexValue, TargetEpochValue,
};
use super::*;

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

/// Checks both encoding and decoding.
fn assert_bytes(record: &GroupRecord, key: &str, value: Option<&str>) {
    let (key, value) = (hex(key), value.map(hex));
    let (encoded_key, encoded_value) = encode(record);
    assert_eq!(encoded_key, key);
    assert_eq!(encoded_value.as_deref(), value.as_deref());
    assert_eq!(decode(&key, value.as_deref()), Ok(Some(record.clone())));
}

const ID: TopicId = TopicId(*b"0123456789abcdef");
const ID_HEX: &str = "30313233343536373839616263646566";

fn offset_record(value: Option<CommittedOffset>) -> GroupRecord {
    GroupRecord::Offset { group: "g".into(), topic: topic("t"), partition: PartitionId(0), value }
}

fn committed(offset: i64) -> CommittedOffset {
    CommittedOffset {
        offset: Offset(offset),
        leader_epoch: None,
        metadata: "".into(),
        commit_time: Timestamp(3),
        expire_time: None,
        topic_id: ID,
    }
}

#[test]
fn offsets_have_the_bytes_of_kafka() {
    let key = "0001 0001 67 0001 74 00000000";
    let value = CommittedOffset { leader_epoch: Some(LeaderEpoch(2)), ..committed(1) };
    let bytes = format!("0004 0000000000000001 00000002 01 0000000000000003 01 00 10 {ID_HEX}");
    assert_bytes(&offset_record(Some(value)), key, Some(&bytes));

    let value = CommittedOffset { topic_id: TopicId::ZERO, metadata: "m".into(), ..committed(1) };
    assert_bytes(
        &offset_record(Some(value.clone())),
        key,
        Some("0004 0000000000000001 ffffffff 02 6d 0000000000000003 00"),
    );
    let value = CommittedOffset { expire_time: Some(Timestamp(4)), ..value };
    assert_bytes(
        &offset_record(Some(value)),
        key,
        Some("0001 0000000000000001 0001 6d 0000000000000003 0000000000000004"),
    );
    assert_bytes(&offset_record(None), key, None);
}

#[test]
fn old_offsets_are_read() {
    let expected = offset_record(Some(CommittedOffset { topic_id: TopicId::ZERO, ..committed(1) }));
    for (key_type, value) in [
        ("0000", "0000 0000000000000001 0000 0000000000000003"),
        ("0001", "0001 0000000000000001 0000 0000000000000003 ffffffffffffffff"),
        ("0001", "0002 0000000000000001 0000 0000000000000003"),
        ("0001", "0003 0000000000000001 ffffffff 0000 0000000000000003"),
    ] {
        let key = hex(&format!("{key_type} 0001 67 0001 74 00000000"));
        assert_eq!(decode(&key, Some(&hex(value))), Ok(Some(expected.clone())), "{value}");
    }
}

fn classic_value() -> ClassicGroupValue {
    ClassicGroupValue {
        protocol_type: "consumer".into(),
        generation: 7,
        protocol: Some("range".into()),
        leader: Some("m".into()),
        state_time: 9,
        members: vec![ClassicMemberValue {
            member: "m".into(),
            instance: Some("i".into()),
            client_id: "c".into(),
            client_host: "/h".into(),
            rebalance_timeout_ms: 5,
            session_timeout_ms: 6,
            subscription: Bytes::from_static(b"s"),
            assignment: Bytes::from_static(b"a"),
        }],
    }
}

#[test]
fn classic_groups_have_the_bytes_of_kafka() {
    let record = GroupRecord::ClassicGroup { group: "g".into(), value: Some(Arc::new(classic_value())) };
    let value = "0003 0008 636f6e73756d6572 00000007 0005 72616e6765 0001 6d 0000000000000009 00000001
        0001 6d 0001 69 0001 63 0002 2f68 00000005 00000006 00000001 73 00000001 61";
    assert_bytes(&record, "0002 0001 67", Some(value));
    assert_bytes(&GroupRecord::ClassicGroup { group: "g".into(), value: None }, "0002 0001 67", None);
}

#[test]
fn every_version_of_classic_groups_is_read() {
    let head = "0008 636f6e73756d6572 00000007 0005 72616e6765 0001 6d";
    let tail = "00000001 73 00000001 61";
    let read = |value: &str| {
        let Ok(Some(GroupRecord::ClassicGroup { value: Some(value), .. })) =
            decode(&hex("0002 0001 67"), Some(&hex(value)))
        else {
            panic!("{value} is no classic group")
        };
        value.as_ref().clone()
    };
    let mut expected = classic_value();
    let flexible = "0004 09 636f6e73756d6572 00000007 06 72616e6765 02 6d 0000000000000009 02
        02 6d 02 69 02 63 03 2f68 00000005 00000006 02 73 02 61 00 00";
    assert_eq!(read(flexible), expected);

    expected.members[0].instance = None;
    let v2 =
        format!("0002 {head} 0000000000000009 00000001 0001 6d 0001 63 0002 2f68 00000005 00000006 {tail}");
    assert_eq!(read(&v2), expected);
    expected.state_time = -1;
    let v1 = format!("0001 {head} 00000001 0001 6d 0001 63 0002 2f68 00000005 00000006 {tail}");
    assert_eq!(read(&v1), expected);
    expected.members[0].rebalance_timeout_ms = 6;
    let v0 = format!("0000 {head} 00000001 0001 6d 0001 63 0002 2f68 00000006 {tail}");
    assert_eq!(read(&v0), expected);
}

#[test]
fn consumer_groups_have_the_bytes_of_kafka() {
    let group = || Arc::from("g");
    let value = |metadata_hash| Some(ConsumerGroupValue { epoch: 2, metadata_hash });
    let record = GroupRecord::ConsumerGroup { group: group(), value: value(0) };
    assert_bytes(&record, "0003 0001 67", Some("0000 00000002 00"));
    let record = GroupRecord::ConsumerGroup { group: group(), value: value(5) };
    assert_bytes(&record, "0003 0001 67", Some("0000 00000002 01 00 08 0000000000000005"));
    assert_bytes(&GroupRecord::ConsumerGroupTopics { group: group() }, "0004 0001 67", None);

    let value = Some(TargetEpochValue { epoch: 2, time: 5 });
    let record = GroupRecord::TargetEpoch { group: group(), value };
    assert_bytes(&record, "0006 0001 67", Some("0000 00000002 01 00 08 0000000000000005"));

    let value = Some([(ID, vec![PartitionId(0), PartitionId(1)])].into());
    let record = GroupRecord::TargetAssignment { group: group(), member: "m".into(), value };
    let bytes = format!("0000 02 {ID_HEX} 03 00000000 00000001 00 00");
    assert_bytes(&record, "0007 0001 67 0001 6d", Some(&bytes));

    let value = Some(ResolvedRegexValue { topics: vec!["t".into()], version: 1, time: 2 });
    let record = GroupRecord::ResolvedRegex { group: group(), regex: "r".into(), value };
    let bytes = "0000 02 02 74 0000000000000001 0000000000000002 00";
    assert_bytes(&record, "0010 0001 67 0001 72", Some(bytes));
}

#[test]
fn members_of_consumer_groups_have_the_bytes_of_kafka() {
    let value = ConsumerMemberValue {
        instance: None,
        rack: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: vec!["t".into()],
        regex: None,
        rebalance_timeout_ms: 5,
        assignor: None,
        classic: None,
    };
    let record = |value| GroupRecord::ConsumerMember { group: "g".into(), member: "m".into(), value };
    let key = "0005 0001 67 0001 6d";
    let head = "0000 00 00 02 63 03 2f68 02 02 74 01 00000005 00";
    assert_bytes(&record(Some(value.clone())), key, Some(&format!("{head} 01 00 01 00")));

    let classic = ClassicProtocol { session_timeout_ms: 6, protocols: vec![("r".into(), "s".into())] };
    let value = ConsumerMemberValue { classic: Some(classic), ..value };
    assert_bytes(
        &record(Some(value)),
        key,
        Some(&format!("{head} 01 00 0c 01 00000006 02 02 72 02 73 00 00")),
    );
}

#[test]
fn current_assignments_have_the_bytes_of_kafka() {
    let value = CurrentAssignmentValue {
        epoch: 4,
        previous_epoch: 3,
        state: 1,
        assigned: [((ID, PartitionId(0)), 2)].into(),
        revoking: BTreeMap::new(),
    };
    let record =
        GroupRecord::CurrentAssignment { group: "g".into(), member: "m".into(), value: Some(value.clone()) };
    let key = "0008 0001 67 0001 6d";
    let head = "0000 00000004 00000003 01";
    let bytes = format!("{head} 02 {ID_HEX} 02 00000000 01 00 05 02 00000002 01 00");
    assert_bytes(&record, key, Some(&bytes));

    // Older records have no epochs for partitions.
    let bytes = format!("{head} 02 {ID_HEX} 02 00000000 00 01 00");
    let Ok(Some(GroupRecord::CurrentAssignment { value: Some(read), .. })) =
        decode(&hex(key), Some(&hex(&bytes)))
    else {
        panic!("the record cannot be read")
    };
    assert_eq!(read, CurrentAssignmentValue { assigned: [((ID, PartitionId(0)), 4)].into(), ..value });
}

#[test]
fn other_types_are_skipped_and_newer_values_refused() {
    assert_eq!(decode(&hex("0009 0001 67"), Some(&hex("0000"))), Ok(None));
    assert_eq!(decode(&hex("0012 0001 67"), None), Ok(None));
    for (key, value) in [
        ("0001 0001 67 0001 74 00000000", "0005 0000000000000001 ffffffff 01 0000000000000003 00"),
        ("0002 0001 67", "0005"),
        ("0003 0001 67", "0001 00000002 00"),
    ] {
        let rejected = decode(&hex(key), Some(&hex(value))).unwrap_err();
        assert!(rejected.reason.contains("version"), "{rejected}");
    }
    assert!(decode(&hex("00"), None).is_err());
    assert!(decode(&hex("0002 0005 67"), None).is_err());
    assert!(decode(&hex("0001 0001 67 0001 2f 00000000"), None).is_err());
}

fn text() -> impl Strategy<Value = String> {
    "[a-z/é]{0,12}"
}

fn shared() -> impl Strategy<Value = Arc<str>> {
    text().prop_map(Arc::from)
}

fn blob() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from)
}

fn topic_id() -> impl Strategy<Value = TopicId> {
    prop_oneof![Just(TopicId::ZERO), any::<[u8; 16]>().prop_map(TopicId)]
}

fn offset_value() -> impl Strategy<Value = CommittedOffset> {
    let expiry = option::weighted(0.2, (0..i64::MAX).prop_map(Timestamp));
    (any::<i64>(), option::of(0..i32::MAX), shared(), any::<i64>(), expiry, topic_id()).prop_map(
        |(offset, epoch, metadata, commit_time, expire_time, topic_id)| {
            // The version with an expiry time has neither a leader epoch nor a topic id.
            let has_more = expire_time.is_none();
            CommittedOffset {
                offset: Offset(offset),
                leader_epoch: epoch.map(LeaderEpoch).filter(|_| has_more),
                metadata,
                commit_time: Timestamp(commit_time),
                expire_time,
                topic_id: if has_more { topic_id } else { TopicId::ZERO },
            }
        },
    )
}

fn classic_member() -> impl Strategy<Value = ClassicMemberValue> {
    let names = (shared(), option::of(shared()), shared(), shared());
    (names, 0..i32::MAX, any::<i32>(), blob(), blob()).prop_map(
        |((member, instance, client_id, client_host), rebalance, session, subscription, assignment)| {
            ClassicMemberValue {
                member,
                instance,
                client_id,
                client_host,
                rebalance_timeout_ms: rebalance,
                session_timeout_ms: session,
                subscription,
                assignment,
            }
        },
    )
}

fn classic_group() -> impl Strategy<Value = ClassicGroupValue> {
    let members = prop::collection::vec(classic_member(), 0..4);
    (text(), any::<i32>(), option::of(text()), option::of(shared()), any::<i64>(), members).prop_map(
        |(protocol_type, generation, protocol, leader, state_time, members)| ClassicGroupValue {
            protocol_type,
            generation,
            protocol,
            leader,
            state_time,
            members,
        },
    )
}

fn consumer_member() -> impl Strategy<Value = ConsumerMemberValue> {
    let protocols = prop::collection::vec((text(), blob()), 0..3);
    let classic = (any::<i32>(), protocols)
        .prop_map(|(session_timeout_ms, protocols)| ClassicProtocol { session_timeout_ms, protocols });
    let names = (option::of(shared()), option::of(text()), text(), text());
    let regex = option::of("[a-z]{1,5}".prop_map(Arc::from));
    let topics = prop::collection::vec(text(), 0..4);
    (names, topics, regex, any::<i32>(), option::of(text()), option::of(classic)).prop_map(
        |((instance, rack, client_id, client_host), topics, regex, timeout, assignor, classic)| {
            ConsumerMemberValue {
                instance,
                rack,
                client_id,
                client_host,
                topics,
                regex,
                rebalance_timeout_ms: timeout,
                assignor,
                classic,
            }
        },
    )
}

fn current_assignment() -> impl Strategy<Value = CurrentAssignmentValue> {
    let partitions = || {
        let partition = (topic_id(), any::<i32>().prop_map(PartitionId));
        prop::collection::btree_map(partition, any::<i32>(), 0..6)
    };
    (any::<i32>(), any::<i32>(), 0..3i8, partitions(), partitions()).prop_map(
        |(epoch, previous_epoch, state, assigned, revoking)| CurrentAssignmentValue {
            epoch,
            previous_epoch,
            state,
            assigned,
            revoking,
        },
    )
}

fn record() -> impl Strategy<Value = GroupRecord> {
    let group = || shared();
    let partitions = prop::collection::btree_set(any::<i32>().prop_map(PartitionId), 0..5)
        .prop_map(|partitions| partitions.into_iter().collect::<Vec<_>>());
    let target = prop::collection::btree_map(topic_id(), partitions, 0..4);
    let regex = (prop::collection::vec(text(), 0..3), any::<i64>(), any::<i64>())
        .prop_map(|(topics, version, time)| ResolvedRegexValue { topics, version, time });
    let numbers = || (any::<i32>(), any::<i64>());
    prop_oneof![
        (group(), "[a-z]{1,5}", any::<i32>(), option::of(offset_value())).prop_map(
            |(group, name, partition, value)| GroupRecord::Offset {
                group,
                topic: topic(&name),
                partition: PartitionId(partition),
                value
            }
        ),
        (group(), option::of(classic_group().prop_map(Arc::new)))
            .prop_map(|(group, value)| GroupRecord::ClassicGroup { group, value }),
        (group(), option::of(numbers())).prop_map(|(group, value)| GroupRecord::ConsumerGroup {
            group,
            value: value.map(|(epoch, metadata_hash)| ConsumerGroupValue { epoch, metadata_hash })
        }),
        group().prop_map(|group| GroupRecord::ConsumerGroupTopics { group }),
        (group(), shared(), option::of(consumer_member()))
            .prop_map(|(group, member, value)| GroupRecord::ConsumerMember { group, member, value }),
        (group(), option::of(numbers())).prop_map(|(group, value)| GroupRecord::TargetEpoch {
            group,
            value: value.map(|(epoch, time)| TargetEpochValue { epoch, time })
        }),
        (group(), shared(), option::of(target))
            .prop_map(|(group, member, value)| GroupRecord::TargetAssignment { group, member, value }),
        (group(), shared(), option::of(current_assignment()))
            .prop_map(|(group, member, value)| GroupRecord::CurrentAssignment { group, member, value }),
        (group(), shared(), option::of(regex)).prop_map(|(group, regex, value)| GroupRecord::ResolvedRegex {
            group,
            regex,
            value
        }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_record_is_read_as_it_was_written(record in record()) {
        let (key, value) = encode(&record);
        prop_assert_eq!(decode(&key, value.as_deref()), Ok(Some(record)));
    }

    #[test]
    fn no_bytes_make_the_decoder_panic(
        key_type in 0..18i16,
        key in prop::collection::vec(0..4u8, 0..16),
        value in option::of(prop::collection::vec(prop_oneof![0..4u8, any::<u8>()], 0..60)),
    ) {
        let key = [&key_type.to_be_bytes()[..], &key].concat();
        let _ = decode(&key, value.as_deref());
    }
}
