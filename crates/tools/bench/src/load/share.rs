//! Share consumers that send the requests of Java's default consumer, but decode no records. So two cores are enough for
//! a hundred of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Context, ensure};
use klamm_client::{Cluster as Client, ConfigOperation, ConfigResource, Connection};
use klamm_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use klamm_protocol::messages::{ShareFetchRequest, ShareGroupHeartbeatRequest};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_tests::cluster::wait_for;
use klamm_tests::light_group::coordinator;
use klamm_types::BrokerId;

use crate::bed::Side;
use crate::bed::nodes::PATIENCE;

/// The defaults of `max.poll.records`, `fetch.max.bytes` and `fetch.max.wait.ms`.
const RECORDS_MAX: i32 = 500;
const BYTES_MAX: i32 = 50 << 20;
const WAIT_MS: i32 = 500;
const ACCEPT: i8 = 1;

/// The share session of one member with one leader. Its connection is closed when it is dropped.
pub(crate) struct ShareSession {
    connection: Connection,
    group: String,
    member: String,
    topic_id: Uuid,
    epoch: i32,
    /// The partitions that the next request names, with the offsets that it accepts.
    held: BTreeMap<i32, Vec<RangeInclusive<i64>>>,
}

struct Member {
    heartbeat: ShareGroupHeartbeatRequest,
    assigned: Vec<i32>,
}

/// Forms a group that begins at the first record of `topic`, and returns the sessions of its members. They send no further
/// heartbeats.
pub(crate) async fn form_group(
    side: &Side,
    group: &str,
    topic: &str,
    members: usize,
    settings: &[(&str, &str)],
) -> anyhow::Result<Vec<ShareSession>> {
    let settings = settings.iter().chain(&[("share.auto.offset.reset", "earliest")]);
    let changes: Vec<_> = settings
        .map(|(name, value)| ((*name).to_owned(), ConfigOperation::Set((*value).to_owned())))
        .collect();
    side.admin.alter_configs(&ConfigResource::Group(group.to_owned()), &changes).await?;
    let client = side.admin.cluster();
    let view = client.topic(topic).await?;
    let member = |number| Member {
        heartbeat: ShareGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: format!("member-{number}"),
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            ..ShareGroupHeartbeatRequest::default()
        },
        assigned: Vec::new(),
    };
    let mut members: Vec<_> = (0..members).map(member).collect();
    let assigned = wait_for("a stable share group", PATIENCE, async || {
        assign(client, group, &mut members, view.partitions.len()).await.map_err(|error| error.to_string())
    });
    assigned.await?;
    let mut sessions = Vec::new();
    for member in members {
        let mut by_leader: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
        for partition in view.partitions.iter().filter(|it| member.assigned.contains(&it.partition.0)) {
            by_leader.entry(partition.leader.context("no leader")?).or_default().push(partition.partition.0);
        }
        for (leader, partitions) in by_leader {
            let address = client.broker(leader).await?.endpoint().clone();
            sessions.push(ShareSession {
                connection: Connection::open(address, client.options()).await?,
                group: group.to_owned(),
                member: member.heartbeat.member_id.clone(),
                topic_id: view.topic_id,
                epoch: 0,
                held: partitions.into_iter().map(|index| (index, Vec::new())).collect(),
            });
        }
    }
    Ok(sessions)
}

/// Sends a heartbeat for each member. Fails unless all have partitions of the same assignment, which has all partitions.
async fn assign(
    client: &Client,
    group: &str,
    members: &mut [Member],
    partitions: usize,
) -> anyhow::Result<()> {
    let connection = coordinator(client, group).await?;
    for member in &mut *members {
        let response = connection.call(&member.heartbeat).await?;
        ensure!(response.error_code == 0, "{response:?}");
        member.heartbeat.member_epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            member.assigned = assignment.topic_partitions.into_iter().flat_map(|it| it.partitions).collect();
        }
    }
    let epochs: BTreeSet<_> = members.iter().map(|member| member.heartbeat.member_epoch).collect();
    let covered: BTreeSet<_> = members.iter().flat_map(|member| &member.assigned).collect();
    let is_stable = epochs.len() == 1 && members.iter().all(|member| !member.assigned.is_empty());
    ensure!(is_stable && covered.len() == partitions, "epochs {epochs:?}, partitions {covered:?}");
    Ok(())
}

impl ShareSession {
    /// The offsets that the last fetch has acquired.
    pub(crate) fn held(&self) -> impl Iterator<Item = RangeInclusive<i64>> {
        self.held.values().flatten().cloned()
    }

    /// Accepts the [held](Self::held) records, and waits for further ones. Returns the number of confirmed accepts.
    pub(crate) async fn accept_and_fetch(&mut self) -> anyhow::Result<u64> {
        let accepted = self.held().map(|range| range.end().abs_diff(*range.start()) + 1).sum();
        let batch = |range: RangeInclusive<i64>| AcknowledgementBatch {
            first_offset: *range.start(),
            last_offset: *range.end(),
            acknowledge_types: vec![ACCEPT],
        };
        let partitions =
            std::mem::take(&mut self.held).into_iter().map(|(partition_index, ranges)| FetchPartition {
                partition_index,
                acknowledgement_batches: ranges.into_iter().map(batch).collect(),
            });
        let topic = FetchTopic { topic_id: self.topic_id, partitions: partitions.collect() };
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: WAIT_MS,
            min_bytes: 1,
            max_bytes: BYTES_MAX,
            max_records: RECORDS_MAX,
            batch_size: RECORDS_MAX,
            topics: vec![topic],
            ..ShareFetchRequest::default()
        };
        self.epoch += 1;
        let response = self.connection.call(&request).await?;
        check(response.error_code)?;
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            check(data.error_code)?;
            check(data.acknowledge_error_code)?;
            for range in &data.acquired_records {
                ensure!(range.delivery_count == 1, "delivered again: {range:?}");
                self.held
                    .entry(data.partition_index)
                    .or_default()
                    .push(range.first_offset..=range.last_offset);
            }
        }
        Ok(accepted)
    }
}

fn check(code: i16) -> anyhow::Result<()> {
    ensure!(code == 0, "ShareFetch failed with {:?}", ErrorCode::from_code(code));
    Ok(())
}
