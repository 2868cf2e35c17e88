//! Reads the earlier commits of groups from `__consumer_offsets`, which has them until it is compacted. Once a
//! consumer has reset its offset and committed, nothing else shows where it was.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::{
    ApiError, ClientError, Cluster, ConsumedRecord, Consumer, ConsumerOptions, Isolation, OffsetSpec,
    Position, Reset,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::records::GroupCoordinatorRecord;
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition, partition_for_key};
use tokio::time::Instant;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const POLL_TIME: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Commit {
    pub(super) offset: Offset,
    pub(super) time: Timestamp,
}

/// The commits that have changed an offset, oldest first, by group and partition.
pub(super) type Commits = BTreeMap<(String, PartitionId), Vec<Commit>>;

pub(super) async fn read(
    cluster: &Cluster,
    topic: &TopicName,
    groups: &[&str],
) -> Result<Commits, ClientError> {
    let mut commits = Commits::new();
    if groups.is_empty() {
        return Ok(commits);
    }
    let name = TopicName::new(OFFSETS_TOPIC).expect("the name is valid");
    let count = cluster.topic(OFFSETS_TOPIC).await?.partitions.len();
    let numbers: BTreeSet<_> = groups.iter().filter_map(|group| partition_for_key(group, count)).collect();
    let queries: Vec<_> =
        numbers.into_iter().map(|it| (TopicPartition::new(name.clone(), it), OffsetSpec::Latest)).collect();
    for (at, end) in cluster.offsets(&queries, Isolation::ReadCommitted).await {
        let end = end?.offset;
        let options = ConsumerOptions {
            isolation: Isolation::ReadCommitted,
            reset: Reset::Earliest,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(cluster, options);
        consumer.assign(at.clone(), Position::Beginning);
        let mut advanced_at = Instant::now();
        while consumer.position(&at) < end {
            let before = consumer.position(&at);
            for record in consumer.poll(POLL_TIME).await? {
                add(&mut commits, topic, &record);
            }
            if consumer.position(&at) > before {
                advanced_at = Instant::now();
            } else if advanced_at.elapsed() > cluster.options().operation_timeout {
                let message = Some(format!("{at} does not respond"));
                return Err(ApiError { code: ErrorCode::RequestTimedOut, message }.into());
            }
        }
    }
    Ok(commits)
}

fn add(commits: &mut Commits, topic: &TopicName, record: &ConsumedRecord) {
    let decoded = record.key.as_ref().map(|key| GroupCoordinatorRecord::decode(key, record.value.as_ref()));
    let Some(Ok(Some(GroupCoordinatorRecord::OffsetCommit(key, value)))) = decoded else { return };
    if key.topic != topic.as_str() {
        return;
    }
    let known = commits.entry((key.group, PartitionId(key.partition))).or_default();
    match value {
        None => known.clear(),
        Some(value) if known.last().is_some_and(|last| last.offset.0 == value.offset) => {}
        Some(value) => {
            known.push(Commit { offset: Offset(value.offset), time: Timestamp(value.commit_timestamp) });
        }
    }
}
