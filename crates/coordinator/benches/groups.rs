//! What a step costs in a small and in a large shard of groups, with the copy that the runtime makes before
//! each.

use std::sync::Arc;

use divan::{Bencher, black_box};
use klamm_coordinator::group::{
    Caller, ClassicGroupValue, ClassicMemberValue, CommittedOffset, GroupConfig, GroupRecord, GroupRequest,
    GroupShard,
};
use klamm_coordinator::{Context, Effects, RecordPosition, RequestId, Shard};
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::{HeartbeatRequest, OffsetCommitRequest};
use klamm_types::{Offset, PartitionId, Timestamp, TopicId, TopicName};

fn main() {
    divan::main();
}

const PARTITIONS_PER_TOPIC: usize = 100;

fn context() -> Context {
    Context {
        now: Timestamp(0),
        wall: Timestamp(0),
        agreed: Some(Timestamp(0)),
        random: 1,
        next_offset: Offset(1 << 40),
        image: Arc::default(),
    }
}

fn topic(number: usize) -> TopicName {
    TopicName::new(&format!("topic-{number}")).expect("the name is valid")
}

fn offset_record(number: usize) -> GroupRecord {
    let partition = i32::try_from(number % PARTITIONS_PER_TOPIC).expect("it is small");
    let value = CommittedOffset {
        offset: Offset(7),
        leader_epoch: None,
        metadata: Arc::default(),
        commit_time: Timestamp(0),
        expire_time: None,
        topic_id: TopicId([1; 16]),
    };
    GroupRecord::Offset {
        group: "group".into(),
        topic: topic(number / PARTITIONS_PER_TOPIC),
        partition: PartitionId(partition),
        value: Some(value),
    }
}

fn member_id(number: usize) -> String {
    format!("consumer-{number:05}")
}

fn group_record(members: usize) -> GroupRecord {
    let member = |number| ClassicMemberValue {
        member: member_id(number).into(),
        instance: None,
        client_id: "consumer".into(),
        client_host: "/10.0.0.1".into(),
        rebalance_timeout_ms: 60_000,
        session_timeout_ms: 10_000,
        subscription: vec![0; 60].into(),
        assignment: vec![0; 60].into(),
    };
    let value = ClassicGroupValue {
        protocol_type: "consumer".into(),
        generation: 1,
        protocol: Some("range".into()),
        leader: Some(member_id(0).into()),
        state_time: 0,
        members: (0..members).map(member).collect(),
    };
    GroupRecord::ClassicGroup { group: "group".into(), value: Some(Arc::new(value)) }
}

fn loaded(records: impl Iterator<Item = GroupRecord>) -> GroupShard {
    let mut shard = GroupShard::new(Arc::new(GroupConfig::default()));
    for (offset, record) in records.enumerate() {
        let offset = Offset(i64::try_from(offset).expect("it is small"));
        shard.replay(RecordPosition { offset, producer: None }, &record);
    }
    shard.on_loaded(&context(), &mut Effects::default());
    shard
}

/// One step as the runtime takes it: the copy is the way back if the append fails.
fn step(shard: &mut GroupShard, context: &Context, request: GroupRequest) -> GroupShard {
    let copy = shard.clone();
    let mut effects = Effects::default();
    shard.on_request(context, RequestId(1), request, &mut effects);
    black_box(&effects);
    copy
}

#[divan::bench(args = [1_000, 100_000, 1_000_000])]
fn commit_among_offsets(bencher: Bencher<'_, '_>, offsets: usize) {
    let mut shard = loaded((0..offsets).map(offset_record));
    let context = context();
    let request = |number: usize| {
        let partition = OffsetCommitRequestPartition {
            partition_index: i32::try_from(number % PARTITIONS_PER_TOPIC).expect("it is small"),
            committed_offset: 8,
            ..OffsetCommitRequestPartition::default()
        };
        let topic = OffsetCommitRequestTopic {
            name: topic(number / PARTITIONS_PER_TOPIC).to_string(),
            topic_id: TopicId([1; 16]).into(),
            partitions: vec![partition],
        };
        let request =
            OffsetCommitRequest { group_id: "group".into(), topics: vec![topic], ..Default::default() };
        GroupRequest::CommitOffsets(Caller { version: 9, ..Caller::default() }, request)
    };
    let mut number = 0;
    bencher.bench_local(|| {
        number = (number + 7_919) % offsets;
        step(&mut shard, &context, request(number))
    });
}

#[divan::bench(args = [10, 1_000, 10_000])]
fn heartbeat_among_members(bencher: Bencher<'_, '_>, members: usize) {
    let mut shard = loaded([group_record(members)].into_iter());
    let context = context();
    let mut number = 0;
    bencher.bench_local(|| {
        number = (number + 7_919) % members;
        let request = HeartbeatRequest {
            group_id: "group".into(),
            generation_id: 1,
            member_id: member_id(number),
            group_instance_id: None,
        };
        step(&mut shard, &context, GroupRequest::Heartbeat(Caller::default(), request))
    });
}

#[divan::bench(args = [1_000_000], sample_count = 5, sample_size = 1)]
fn load_offsets(bencher: Bencher<'_, '_>, offsets: usize) {
    let records: Vec<_> = (0..offsets).map(|number| GroupShard::encode(&offset_record(number))).collect();
    bencher.bench_local(|| {
        loaded(records.iter().map(|(key, value)| {
            let record = GroupShard::decode(key, value.as_deref()).expect("the bytes were just written");
            record.expect("the type is known")
        }))
    });
}
