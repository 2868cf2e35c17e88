//! Measures the states and lags of the groups that a broker coordinates, for its metrics and for
//! DescribeShareGroupOffsets.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use klamm_broker::replication::service::measure_lags;
use klamm_coordinator::group::{Caller, GroupQuery, GroupResponse};
use klamm_pb::replication::v1 as pb;
use klamm_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{Deadline, TrafficClass};
use klamm_types::{BrokerId, Offset, PartitionId, TopicId, TopicName, TopicPartition};

use super::{GroupCoordinator, Groups as _, ShareOffsets};

/// How long another broker may take to respond. Its partitions are left out after that.
const REMOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// The groups of a broker at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupOverview {
    /// How many groups there are, by their state as ListGroups names it.
    pub by_state: BTreeMap<String, usize>,
    /// The lags of a limited number of partitions. Groups with members take precedence.
    pub lags: Vec<GroupLag>,
}

/// How far a group is behind in one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GroupLag {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    /// The number of records between the group's committed offset and the partition's high watermark.
    pub records: u64,
    /// The age of the next unread batch; 0 if there is none, `None` if it is not known.
    pub millis: Option<u64>,
}

/// An offset that a group has committed.
struct Position {
    group: String,
    at: TopicPartition,
    offset: Offset,
}

/// The replica whose high watermark a lag is measured against.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// This broker's replica if it has one, even though a follower may be behind. Otherwise the leader's.
    AnyReplica,
    Leader,
}

impl Position {
    fn with_lag(&self, (records, millis): (u64, Option<u64>)) -> GroupLag {
        let (topic, partition) = (self.at.topic.to_string(), self.at.partition.0);
        GroupLag { group: self.group.clone(), topic, partition, records, millis }
    }
}

impl GroupCoordinator {
    /// Counts the groups, and determines the lag in up to `lags_max` of their partitions. For a partition
    /// without a replica on this broker, its leader is asked.
    pub async fn overview(&self, lags_max: usize) -> GroupOverview {
        // Groups of a partition that is loading are left out.
        let all = GroupQuery::List { states: Vec::new(), types: Vec::new() };
        let groups = self.list(all).await.unwrap_or_default();
        let mut overview = GroupOverview::default();
        for group in &groups {
            *overview.by_state.entry(group.group_state.clone()).or_default() += 1;
        }
        let (empty, active): (Vec<_>, Vec<_>) =
            groups.into_iter().partition(|group| group.group_state == "Empty");
        let mut positions = Vec::new();
        for group in active.into_iter().chain(empty) {
            if positions.len() >= lags_max {
                break;
            }
            if group.group_type == "share" {
                let offsets = self.stored_share_offsets(&group.group_id.as_str().into(), None).await;
                positions.extend(self.share_positions(&group.group_id, &offsets.unwrap_or_default()));
            } else {
                positions.extend(self.positions_of(group.group_id).await);
            }
        }
        positions.truncate(lags_max);
        overview.lags = self.lags_of(positions, Source::AnyReplica).await;
        overview
    }

    /// Sets the lags in the offsets of a share group, except where the leader does not respond.
    pub(super) async fn add_share_lags(&self, group: &str, offsets: &mut ShareOffsets) {
        let image = self.replicas().image();
        for lag in self.lags_of(self.share_positions(group, offsets), Source::Leader).await {
            let topic = TopicName::new(&lag.topic).ok().and_then(|name| image.topics.topic_by_name(&name));
            if let Some(offset) =
                topic.and_then(|topic| offsets.get_mut(&(topic.id, PartitionId(lag.partition))))
            {
                offset.lag = Some(lag.records);
            }
        }
    }

    fn share_positions(&self, group: &str, offsets: &ShareOffsets) -> Vec<Position> {
        let image = self.replicas().image();
        let positions = offsets.iter().filter_map(|((topic, partition), offset)| {
            let at = TopicPartition::new(image.topics.topic(*topic)?.name.clone(), *partition);
            Some(Position { group: group.to_owned(), at, offset: offset.progress? })
        });
        positions.collect()
    }

    async fn lags_of(&self, positions: Vec<Position>, source: Source) -> Vec<GroupLag> {
        let image = self.replicas().image();
        let (mut local, mut replicas) = (Vec::new(), Vec::new());
        let mut remote: BTreeMap<BrokerId, Vec<(TopicId, Position)>> = BTreeMap::new();
        for position in positions {
            let Some(topic) = image.topics.topic_by_name(&position.at.topic) else { continue };
            let leader = topic.partition(position.at.partition).and_then(|found| found.leader);
            if (source == Source::AnyReplica || leader == Some(self.replicas().node_id()))
                && let Ok(replica) = self.replicas().partition(topic.id, position.at.partition)
            {
                replicas.push((replica, position.offset));
                local.push(position);
            } else if let Some(leader) = leader {
                remote.entry(leader).or_default().push((topic.id, position));
            }
        }
        let asked = join_all(remote.into_iter().map(|(leader, positions)| self.lags_at(leader, positions)));
        let (measured, answers) = join(measure_lags(replicas), asked).await;
        let local = local.iter().zip(measured).map(|(position, lag)| position.with_lag(lag));
        local.chain(answers.into_iter().flatten().flatten()).collect()
    }

    async fn lags_at(&self, leader: BrokerId, positions: Vec<(TopicId, Position)>) -> Option<Vec<GroupLag>> {
        let address = self.peers.address(leader)?;
        let channel = self.peers.channels.channel(&address, TrafficClass::Control).ok()?;
        let offset = |(topic, position): &(TopicId, Position)| pb::ConsumedOffset {
            topic_id: Bytes::copy_from_slice(&topic.0),
            partition: position.at.partition.0,
            offset: position.offset.0,
        };
        let request = pb::MeasureLagsRequest {
            cluster_id: self.peers.identity.cluster_id().to_owned(),
            from_broker: self.peers.identity.node_id().0,
            offsets: positions.iter().map(offset).collect(),
        };
        let (mut client, deadline) = (ReplicationClient::new(channel), Deadline::after(REMOTE_TIMEOUT));
        let answer = deadline.run(client.measure_lags(deadline.request(request))).await;
        let answer = answer.inspect_err(|error| tracing::debug!(%leader, %error, "cannot get lags")).ok()?;
        let lags = answer.lags.iter().filter_map(|lag| {
            let (_, position) = positions.get(usize::try_from(lag.index).ok()?)?;
            Some(position.with_lag((lag.records, lag.millis)))
        });
        Some(lags.collect())
    }

    async fn positions_of(&self, group: String) -> Vec<Position> {
        let all = OffsetFetchRequestGroup { group_id: group.clone(), topics: None, ..Default::default() };
        let fetched = self.query(&group, GroupQuery::FetchOffsets(Caller::default(), all)).await;
        let Ok(GroupResponse::FetchOffsets(fetched)) = fetched else { return Vec::new() };
        let mut positions = Vec::new();
        for topic in fetched.topics {
            let Ok(name) = TopicName::new(&topic.name) else { continue };
            positions.extend(topic.partitions.iter().map(|partition| Position {
                group: group.clone(),
                at: TopicPartition::new(name.clone(), PartitionId(partition.partition_index)),
                offset: Offset(partition.committed_offset),
            }));
        }
        positions
    }
}
