//! A member of a share group without a client library, for tests that decide on each request.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Cluster as Client, Connection};
use klamm_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use klamm_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::share_fetch_response::PartitionData;
use klamm_protocol::messages::{
    FindCoordinatorRequest, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest,
};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_record::Batches;
use klamm_types::BrokerId;

/// How long a response may take.
const TIMEOUT: Duration = Duration::from_secs(3);
const CLOSING_EPOCH: i32 = -1;
/// The key types of FindCoordinator.
pub(crate) const GROUP_KEY: i8 = 0;
pub(crate) const SHARE_KEY: i8 = 2;

/// A partition and an offset.
pub(crate) type Place = (i32, i64);

/// The types of acknowledgements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
}

#[derive(Clone, Debug)]
pub(crate) struct Acquired {
    pub(crate) place: Place,
    pub(crate) count: i16,
    /// `None` if the response has no record with this offset.
    pub(crate) value: Option<Bytes>,
}

pub(crate) async fn find_coordinator(client: &Client, key_type: i8, key: &str) -> Result<BrokerId, String> {
    let request =
        FindCoordinatorRequest { key_type, coordinator_keys: vec![key.to_owned()], ..Default::default() };
    let response = client.ask_any(&request, TIMEOUT).await.map_err(|error| error.to_string())?;
    match response.coordinators.first() {
        Some(found) if found.error_code == 0 => Ok(BrokerId(found.node_id)),
        found => Err(format!("{found:?}")),
    }
}

/// A member that subscribes to one topic.
#[derive(Debug)]
pub(crate) struct Member {
    group: String,
    id: String,
    topic: String,
    epoch: i32,
    pub(crate) assigned: Vec<i32>,
}

impl Member {
    pub(crate) fn new(group: &str, id: &str, topic: &str) -> Self {
        Self {
            group: group.to_owned(),
            id: id.to_owned(),
            topic: topic.to_owned(),
            epoch: 0,
            assigned: Vec::new(),
        }
    }

    /// Joins the group or stays in it, and takes its assignment.
    pub(crate) async fn heartbeat(&mut self, client: &Client) -> Result<(), String> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec![self.topic.clone()]),
        };
        let coordinator = find_coordinator(client, GROUP_KEY, &self.group).await?;
        let connection = client.broker(coordinator).await.map_err(|error| error.to_string())?;
        let response = connection.call_within(&request, TIMEOUT).await.map_err(|error| error.to_string())?;
        match code(response.error_code) {
            ErrorCode::None => self.epoch = response.member_epoch,
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch => self.epoch = 0,
            other => return Err(other.name().to_owned()),
        }
        if let Some(assignment) = response.assignment {
            self.assigned =
                assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions).collect();
        }
        Ok(())
    }

    /// A share session for `partitions`, all of which the broker of `connection` must lead.
    pub(crate) fn session(&self, connection: Connection, topic_id: Uuid, partitions: Vec<i32>) -> Session {
        Session {
            has_lost_response: false,
            connection,
            group: self.group.clone(),
            member: self.id.clone(),
            topic_id,
            partitions,
            epoch: 0,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Session {
    connection: Connection,
    group: String,
    member: String,
    topic_id: Uuid,
    pub(crate) partitions: Vec<i32>,
    epoch: i32,
    /// Whether the last fetch has got no response. The broker may then have acquired records for it.
    pub(crate) has_lost_response: bool,
}

impl Session {
    /// Acquires at most `records_max` records. Fails if the session or all partitions of the response have an error.
    pub(crate) async fn fetch(&mut self, records_max: i32) -> Result<Vec<Acquired>, String> {
        let partition = |index: &i32| FetchPartition { partition_index: *index, ..Default::default() };
        let topic = FetchTopic {
            topic_id: self.topic_id,
            partitions: self.partitions.iter().map(partition).collect(),
        };
        let request = ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: 100,
            min_bytes: 1,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: 1,
            topics: vec![topic],
            ..ShareFetchRequest::default()
        };
        let response = self.connection.call_within(&request, TIMEOUT).await;
        self.has_lost_response = response.is_err();
        let response = response.map_err(|error| error.to_string())?;
        let partitions: Vec<_> = response.responses.iter().flat_map(|topic| &topic.partitions).collect();
        let acquired: Vec<_> = partitions.iter().copied().flat_map(acquired).collect();
        let mut codes = partitions.iter().map(|partition| partition.error_code).chain([response.error_code]);
        match codes.find(|code| *code != 0) {
            Some(error) if acquired.is_empty() => Err(code(error).name().to_owned()),
            _ => Ok(acquired),
        }
    }

    /// Returns the code of each partition.
    pub(crate) async fn acknowledge(
        &mut self,
        verdicts: &BTreeMap<Place, Verdict>,
    ) -> Result<BTreeMap<i32, ErrorCode>, String> {
        let mut partitions: Vec<AcknowledgePartition> = Vec::new();
        for (&(partition_index, offset), verdict) in verdicts {
            if partitions.last().is_none_or(|last| last.partition_index != partition_index) {
                partitions.push(AcknowledgePartition { partition_index, ..Default::default() });
            }
            let acknowledge_types = vec![*verdict as i8];
            let batch = AcknowledgementBatch { first_offset: offset, last_offset: offset, acknowledge_types };
            partitions.last_mut().unwrap().acknowledgement_batches.push(batch);
        }
        let epoch = self.next_epoch();
        self.send_acknowledgements(epoch, vec![AcknowledgeTopic { topic_id: self.topic_id, partitions }])
            .await
    }

    /// Closes the session, which releases its records.
    pub(crate) async fn close(self) -> Result<(), String> {
        self.send_acknowledgements(CLOSING_EPOCH, Vec::new()).await.map(drop)
    }

    async fn send_acknowledgements(
        &self,
        share_session_epoch: i32,
        topics: Vec<AcknowledgeTopic>,
    ) -> Result<BTreeMap<i32, ErrorCode>, String> {
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch,
            is_renew_ack: false,
            topics,
        };
        let response =
            self.connection.call_within(&request, TIMEOUT).await.map_err(|error| error.to_string())?;
        if response.error_code != 0 {
            return Err(code(response.error_code).name().to_owned());
        }
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.map(|partition| (partition.partition_index, code(partition.error_code))).collect())
    }

    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }
}

fn acquired(partition: &PartitionData) -> Vec<Acquired> {
    let bytes = partition.records.as_bytes().cloned().unwrap_or_default();
    let mut values = BTreeMap::new();
    for batch in Batches::new(&bytes).map(Result::unwrap).filter(|batch| !batch.attributes().is_control()) {
        batch.verify_crc().unwrap();
        let mut records = batch.records(u64::MAX).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            values.insert(record.offset.0, Bytes::copy_from_slice(record.value.unwrap_or_default()));
        }
    }
    let ranges = partition.acquired_records.iter();
    let offsets = ranges.flat_map(|range| {
        (range.first_offset..=range.last_offset).map(|offset| (offset, range.delivery_count))
    });
    let one = |(offset, count)| Acquired {
        place: (partition.partition_index, offset),
        count,
        value: values.remove(&offset),
    };
    offsets.map(one).collect()
}

fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number).unwrap()
}
