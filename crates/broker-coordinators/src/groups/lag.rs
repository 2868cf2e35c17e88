//! Measures the lags of the groups that a broker coordinates, for its metrics and for DescribeShareGroupOffsets.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use klamm_broker::replication::service::{MeasuredLag, measure_lags};
use klamm_coordinator::group::{GroupId, GroupSummary};
use klamm_metadata::{MetadataImage, TopicImage};
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, Offset, PartitionId, TopicId, TopicName};
use tokio::time::Instant;

use super::{GroupCoordinator, ShareOffsets};

/// How long another broker may take to respond. Its partitions are unmeasured after that.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(1);
/// How many partitions are measured together. This bounds the memory, and the size of a message.
const CHUNK_LEN: usize = 20_000;
/// After this time, further chunks get their lag in records only.
const AGES_TIME_MAX: Duration = Duration::from_secs(2);

/// How far a group is behind in a topic in which it has an offset, or to which it subscribes.
#[derive(Clone, Debug)]
pub struct TopicLag {
    pub group: GroupId,
    pub topic: TopicName,
    /// Those with an offset, and the others too if the group has members.
    pub partitions: Vec<PartitionLag>,
    topic_id: TopicId,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionLag {
    pub partition: PartitionId,
    /// Without a committed offset, the lag counts from the log start.
    pub committed: Option<Offset>,
    /// `None` if no replica has responded.
    pub measured: Option<MeasuredLag>,
}

type Position = (TopicId, PartitionId, Offset);

/// The replica whose high watermark a lag is measured against.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// This broker's replica if it is in sync, and otherwise the leader's.
    InSyncReplica,
    Leader,
}

impl TopicLag {
    /// `offsets` must be in order.
    fn new(group: &GroupSummary, topic: &TopicImage, offsets: &[(PartitionId, Offset)]) -> Self {
        let unmeasured = |partition, committed| PartitionLag { partition, committed, measured: None };
        let mut partitions: Vec<_> =
            offsets.iter().map(|(id, offset)| unmeasured(*id, Some(*offset))).collect();
        partitions.retain(|one| topic.partition(one.partition).is_some());
        if group.has_members && !group.is_share {
            let lacks_offset = |id: &PartitionId| offsets.binary_search_by_key(id, |(id, _)| *id).is_err();
            partitions.extend(
                topic.partitions().map(|(id, _)| id).filter(lacks_offset).map(|id| unmeasured(id, None)),
            );
        }
        Self { group: Arc::clone(&group.id), topic: topic.name.clone(), partitions, topic_id: topic.id }
    }
}

#[derive(Default)]
struct Chunk {
    lags: Vec<TopicLag>,
    /// The number of their partitions.
    len: usize,
}

impl Chunk {
    /// Takes the offsets out of `group`.
    fn add(&mut self, image: &MetadataImage, group: &mut GroupSummary) {
        for (name, offsets) in std::mem::take(&mut group.offsets) {
            let Some(topic) = image.topics.topic_by_name(&name) else { continue };
            let lag = TopicLag::new(group, topic, &offsets);
            self.len += lag.partitions.len();
            self.lags.push(lag);
        }
    }
}

impl GroupCoordinator {
    /// Passes the lags of all groups to `on_lags`, some at a time, and returns the groups without their offsets. Those of
    /// a partition that is loading are left out. This computes for long, so it belongs on a blocking thread.
    pub async fn measure_groups(&self, mut on_lags: impl FnMut(&[TopicLag])) -> Vec<GroupSummary> {
        let image = self.replicas().image();
        let started = Instant::now();
        let shards = self.runtime.committed_shards().await;
        let mut share_groups = Vec::new();
        let others = shards.iter().flat_map(|(_, shard)| shard.summaries(&image));
        let mut groups = Vec::new();
        let mut chunk = Chunk::default();
        for mut group in others {
            if group.is_share {
                share_groups.push(group);
                continue;
            }
            chunk.add(&image, &mut group);
            groups.push(group);
            if chunk.len >= CHUNK_LEN {
                on_lags(&self.measure_chunk(std::mem::take(&mut chunk), started).await);
            }
        }
        join_all(share_groups.iter_mut().map(|group| self.add_share_offsets(&image, group))).await;
        for mut group in share_groups {
            chunk.add(&image, &mut group);
            groups.push(group);
        }
        on_lags(&self.measure_chunk(chunk, started).await);
        groups
    }

    async fn measure_chunk(&self, Chunk { mut lags, .. }: Chunk, started: Instant) -> Vec<TopicLag> {
        let positions = lags.iter().flat_map(|lag| {
            let position =
                |one: &PartitionLag| (lag.topic_id, one.partition, one.committed.unwrap_or(Offset::ZERO));
            lag.partitions.iter().map(position)
        });
        let skips_ages = started.elapsed() > AGES_TIME_MAX;
        let measured = self.measure(positions.collect(), Source::InSyncReplica, skips_ages).await;
        for (partition, measured) in lags.iter_mut().flat_map(|lag| &mut lag.partitions).zip(measured) {
            partition.measured = measured;
        }
        lags
    }

    async fn add_share_offsets(&self, image: &MetadataImage, group: &mut GroupSummary) {
        let stored = tokio::time::timeout(REMOTE_TIMEOUT, self.stored_share_offsets(&group.id, None)).await;
        let positions = share_positions(&stored.ok().and_then(Result::ok).unwrap_or_default());
        for of_topic in positions.chunk_by(|one, next| one.0 == next.0) {
            let offsets = of_topic.iter().map(|(_, partition, offset)| (*partition, *offset)).collect();
            group
                .offsets
                .extend(image.topics.topic(of_topic[0].0).map(|topic| (topic.name.clone(), offsets)));
        }
    }

    /// Sets the lags in the offsets of a share group, except where the leader does not respond.
    pub(super) async fn add_share_lags(&self, offsets: &mut ShareOffsets) {
        let positions = share_positions(offsets);
        let measured = self.measure(positions.clone(), Source::Leader, true).await;
        for ((topic, partition, _), lag) in positions.into_iter().zip(measured) {
            if let Some(offset) = offsets.get_mut(&(topic, partition)) {
                offset.lag = lag.map(|lag| lag.records);
            }
        }
    }

    /// The lag of each position. Groups that have caught up share their positions, which are measured once.
    async fn measure(
        &self,
        positions: Vec<Position>,
        source: Source,
        skips_ages: bool,
    ) -> Vec<Option<MeasuredLag>> {
        let image = self.replicas().image();
        let me = self.replicas().node_id();
        let mut indexes = HashMap::with_hasher(foldhash::fast::RandomState::default());
        let (mut local, mut replicas) = (Vec::new(), Vec::new());
        let mut remote: BTreeMap<BrokerId, Vec<(usize, Position)>> = BTreeMap::new();
        let mut assign = |index: usize, position @ (topic, partition, offset): Position| {
            let Some(known) = image.topics.partition(topic, partition) else { return };
            if (known.leader == Some(me) || (source == Source::InSyncReplica && known.isr.contains(&me)))
                && let Ok(replica) = self.replicas().partition(topic, partition)
            {
                local.push(index);
                replicas.push((replica, offset));
            } else if let Some(leader) = known.leader {
                remote.entry(leader).or_default().push((index, position));
            }
        };
        let mut first = Vec::with_capacity(positions.len());
        for (index, position) in positions.into_iter().enumerate() {
            first.push(*indexes.entry(position).or_insert_with(|| {
                assign(index, position);
                index
            }));
        }
        let calls = remote.iter().flat_map(|(leader, positions)| {
            positions.chunks(CHUNK_LEN).map(|positions| self.measure_at(*leader, positions, skips_ages))
        });
        let (measured, responses) =
            join(measure_lags(replicas, skips_ages), join_all(Vec::from_iter(calls))).await;
        let mut lags = vec![None; first.len()];
        for (index, lag) in local.into_iter().zip(measured).chain(responses.into_iter().flatten().flatten()) {
            lags[index] = Some(lag);
        }
        first.into_iter().map(|index| lags[index]).collect()
    }

    async fn measure_at(
        &self,
        leader: BrokerId,
        positions: &[(usize, Position)],
        skips_ages: bool,
    ) -> Option<Vec<(usize, MeasuredLag)>> {
        let address = self.peers.address(leader)?;
        let channel = self.peers.channels.channel(&address, TrafficClass::Control).ok()?;
        let offset = |(_, (topic, partition, offset)): &(usize, Position)| pb::ConsumedOffset {
            topic_id: Bytes::copy_from_slice(&topic.0),
            partition: partition.0,
            offset: offset.0,
        };
        let request = pb::MeasureLagsRequest {
            cluster_id: self.peers.identity.cluster_id().to_owned(),
            from_broker: self.peers.identity.node_id().0,
            offsets: positions.iter().map(offset).collect(),
            skips_ages,
        };
        let (mut client, deadline) = (ReplicationClient::new(channel), Deadline::after(REMOTE_TIMEOUT));
        let response = deadline.run(client.measure_lags(deadline.request(request))).await;
        let response =
            response.inspect_err(|error| tracing::debug!(%leader, %error, "cannot get lags")).ok()?;
        let lags = response.lags.into_iter().filter_map(
            |pb::MeasuredLag { index, records, millis, deleted_records }| {
                let (index, _) = positions.get(usize::try_from(index).ok()?)?;
                Some((*index, MeasuredLag { records, deleted_records, millis }))
            },
        );
        Some(lags.collect())
    }
}

fn share_positions(offsets: &ShareOffsets) -> Vec<Position> {
    let positions = offsets
        .iter()
        .filter_map(|((topic, partition), offset)| Some((*topic, *partition, offset.progress?)));
    positions.collect()
}
