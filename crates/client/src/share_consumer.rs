//! A member of a share group (KIP-932).
//!
//! Each delivery counts towards the limit at which the group gives a record up. So this member acquires nothing in
//! advance: it fetches from one leader at a time, and no fetch continues after [`ShareConsumer::poll`] has returned.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::messages::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use klamm_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use klamm_protocol::{ErrorCode, Uuid};
use klamm_types::{BrokerId, TopicName, TopicPartition};
use tokio::time::{Instant, sleep_until};

use self::acquired::Acquired;
use self::membership::Membership;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::consumer::{ConsumedRecord, ConsumerOptions, Stall};
use crate::error::{ApiError, ClientError};

mod acquired;
mod membership;

/// How long a poll waits for records, at all leaders together.
const WAIT: Duration = Duration::from_millis(300);
/// The mode in which a leader acquires no more records than requested (KIP-1206).
const RECORD_LIMIT_MODE: i8 = 1;
const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;

/// A share session with one leader.
#[derive(Debug)]
struct Session {
    connection: Connection,
    /// With their topic ids, in order.
    partitions: Vec<(TopicPartition, Uuid)>,
    /// The epoch of the next request.
    epoch: i32,
}

/// A consumer in a share group. It sends heartbeats only while it is polled. After a long pause the
/// coordinator removes it, and it joins again when it is polled.
#[derive(Debug)]
pub struct ShareConsumer {
    cluster: Cluster,
    membership: Membership,
    sessions: BTreeMap<BrokerId, Session>,
    /// Counts the fetches, so that the leaders take turns.
    turn: usize,
    /// The records of the last poll, and their leader.
    held: Option<(BrokerId, Vec<Acquired>)>,
    stalls: BTreeMap<TopicPartition, Option<Stall>>,
}

impl ShareConsumer {
    /// Creates a member. It joins the group with the first [`poll`](Self::poll).
    ///
    /// # Errors
    /// The system has no random numbers for the member id.
    pub fn new(cluster: &Cluster, group: String, topics: Vec<TopicName>) -> Result<Self, ClientError> {
        Ok(Self {
            cluster: cluster.apart(),
            membership: Membership::new(cluster, group, topics)?,
            sessions: BTreeMap::new(),
            turn: 0,
            held: None,
            stalls: BTreeMap::new(),
        })
    }

    pub fn has_assignment(&self) -> bool {
        !self.membership.assigned.is_empty()
    }

    /// Why the coordinator cannot be reached at the moment.
    pub fn coordinator_stall(&self) -> Option<&Stall> {
        self.membership.stall.as_ref()
    }

    /// The assigned partitions that cannot be read at the moment.
    pub fn stalls(&self) -> impl Iterator<Item = (&TopicPartition, &Stall)> {
        self.stalls.iter().filter_map(|(at, stall)| Some((at, stall.as_ref()?)))
    }

    /// Acquires up to `records_max` records, or none after a short wait. Kafka 4.1 rounds the number up to whole batches.
    /// Call [`accept`](Self::accept) before the next poll. Temporary errors are retried without a limit.
    pub async fn poll(&mut self, records_max: i32) -> Result<Vec<ConsumedRecord>, ClientError> {
        self.membership.maintain().await?;
        self.update_sessions().await?;
        let deadline = Instant::now() + WAIT;
        let leaders: Vec<_> = self.sessions.keys().copied().collect();
        let wait_each = WAIT / u32::try_from(leaders.len().max(1)).unwrap_or(u32::MAX);
        // An idle leader must not delay the records of another, so the first round does not wait.
        for wait in [Duration::ZERO, wait_each] {
            for leader in leaders.iter().cycle().skip(self.turn % leaders.len().max(1)).take(leaders.len()) {
                self.turn = self.turn.wrapping_add(1);
                let records = self.fetch(*leader, wait, records_max).await?;
                if !records.is_empty() {
                    return Ok(records);
                }
                // The fetch may have acquired offsets without a record, which are acknowledged as gaps here.
                // If that fails, the leader delivers them again.
                let _ = self.accept(0).await;
            }
        }
        sleep_until(deadline).await;
        Ok(Vec::new())
    }

    /// Accepts the first `count` records of the last poll. The others stay locked until [`close`](Self::close).
    ///
    /// # Errors
    /// The records may be delivered again, for example because their locks have expired.
    pub async fn accept(&mut self, mut count: usize) -> Result<(), ClientError> {
        let Some((leader, held)) = self.held.take() else { return Ok(()) };
        let mut topics: BTreeMap<TopicName, AcknowledgeTopic> = BTreeMap::new();
        for acquired in held {
            let acknowledgement_batches = acquired.accept(count);
            count = count.saturating_sub(acquired.offsets.len());
            if !acknowledgement_batches.is_empty() {
                let partition_index = acquired.partition.partition.0;
                let topic = topics.entry(acquired.partition.topic).or_default();
                topic.topic_id = acquired.topic_id;
                topic.partitions.push(AcknowledgePartition { partition_index, acknowledgement_batches });
            }
        }
        let session = self
            .sessions
            .get_mut(&leader)
            .ok_or(ApiError { code: ErrorCode::ShareSessionNotFound, message: None })?;
        let request = acknowledge_request(&self.membership, session.epoch, topics.into_values().collect());
        // After a failure, the next fetch opens a new session.
        session.epoch = OPEN_EPOCH;
        let response = session.connection.call(&request).await?;
        ApiError::check(response.error_code, response.error_message.as_deref())?;
        session.epoch = next_epoch(request.share_session_epoch);
        for partition in response.responses.iter().flat_map(|topic| &topic.partitions) {
            ApiError::check(partition.error_code, partition.error_message.as_deref())?;
        }
        Ok(())
    }

    /// Releases the records that were not accepted, and leaves the group.
    ///
    /// # Errors
    /// The coordinator did not confirm. It then removes the member after the session timeout.
    pub async fn close(self) -> Result<(), ClientError> {
        for session in self.sessions.into_values() {
            session.close(&self.membership).await;
        }
        self.membership.leave().await
    }

    /// Keeps a session for each leader of assigned partitions, and replaces those whose partitions changed.
    async fn update_sessions(&mut self) -> Result<(), ClientError> {
        self.stalls.retain(|at, _| self.membership.assigned.contains_key(at));
        let mut wanted: BTreeMap<BrokerId, Session> = BTreeMap::new();
        for (at, topic_id) in self.membership.assigned.clone() {
            match self.cluster.leader(&at).await {
                Ok(leader) => {
                    let new =
                        Session { connection: leader.connection, partitions: Vec::new(), epoch: OPEN_EPOCH };
                    wanted.entry(leader.broker).or_insert(new).partitions.push((at, topic_id));
                }
                Err(error) => self.on_error(&at, error)?,
            }
        }
        for (leader, old) in std::mem::replace(&mut self.sessions, wanted) {
            match self.sessions.get_mut(&leader) {
                Some(new) if new.partitions == old.partitions && !old.connection.is_closed() => *new = old,
                _ => old.close(&self.membership).await,
            }
        }
        Ok(())
    }

    async fn fetch(
        &mut self,
        leader: BrokerId,
        wait: Duration,
        records_max: i32,
    ) -> Result<Vec<ConsumedRecord>, ClientError> {
        let mut records = Vec::new();
        let Some(session) = self.sessions.get_mut(&leader) else { return Ok(records) };
        let partitions = session.partitions.clone();
        let mut response = match session.fetch(&self.membership, wait, records_max).await {
            Ok(response) => response,
            Err(error) => {
                partitions.iter().try_for_each(|(at, _)| self.on_error(at, error.clone()))?;
                return Ok(records);
            }
        };
        let mut held = Vec::new();
        for (at, topic_id) in partitions {
            let topics = response.responses.iter_mut().filter(|topic| topic.topic_id == topic_id);
            let mut all = topics.flat_map(|topic| &mut topic.partitions);
            // A response leaves out partitions that have nothing new.
            let data = all.find(|data| data.partition_index == at.partition.0).map(std::mem::take);
            let data = data.unwrap_or_default();
            if let Err(error) = ApiError::check(data.error_code, data.error_message.as_deref()) {
                self.on_error(&at, error.into())?;
                continue;
            }
            self.stalls.remove(&at);
            if !data.acquired_records.is_empty() {
                held.push(Acquired::decode(at, topic_id, data, &mut records)?);
            }
        }
        self.held = (!held.is_empty()).then_some((leader, held));
        Ok(records)
    }

    /// Notes a temporary error, and returns a permanent one.
    fn on_error(&mut self, at: &TopicPartition, error: ClientError) -> Result<(), ClientError> {
        if !error.is_retryable() {
            return Err(error);
        }
        if error.is_stale_view() {
            self.cluster.mark_stale(at);
        }
        Stall::extend(self.stalls.entry(at.clone()).or_default(), error);
        Ok(())
    }
}

impl Session {
    async fn fetch(
        &mut self,
        membership: &Membership,
        wait: Duration,
        records_max: i32,
    ) -> Result<ShareFetchResponse, ClientError> {
        let mut topics: BTreeMap<&TopicName, FetchTopic> = BTreeMap::new();
        for (at, topic_id) in &self.partitions {
            let topic = topics.entry(&at.topic).or_default();
            topic.topic_id = *topic_id;
            topic.partitions.push(FetchPartition { partition_index: at.partition.0, ..Default::default() });
        }
        let request = ShareFetchRequest {
            group_id: Some(membership.group.clone()),
            member_id: Some(membership.member.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: ConsumerOptions::default().bytes_max,
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: RECORD_LIMIT_MODE,
            topics: topics.into_values().collect(),
            ..ShareFetchRequest::default()
        };
        // After a failure, the next fetch opens a new session.
        self.epoch = OPEN_EPOCH;
        let response = self.connection.call(&request).await?;
        ApiError::check(response.error_code, response.error_message.as_deref())?;
        self.epoch = next_epoch(request.share_session_epoch);
        Ok(response)
    }

    /// Closes the session. If this fails, the leader ends the session when the connection closes.
    async fn close(self, membership: &Membership) {
        if self.epoch != OPEN_EPOCH {
            let _ = self.connection.call(&acknowledge_request(membership, CLOSE_EPOCH, Vec::new())).await;
        }
    }
}

fn acknowledge_request(
    membership: &Membership,
    share_session_epoch: i32,
    topics: Vec<AcknowledgeTopic>,
) -> ShareAcknowledgeRequest {
    ShareAcknowledgeRequest {
        group_id: Some(membership.group.clone()),
        member_id: Some(membership.member.clone()),
        share_session_epoch,
        topics,
        ..ShareAcknowledgeRequest::default()
    }
}

fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}
