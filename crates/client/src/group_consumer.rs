//! A consumer that is a member of a group. The coordinator assigns the partitions (KIP-848), which needs brokers from
//! Kafka 4.0 on.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use klamm_protocol::messages::ConsumerGroupHeartbeatRequest;
use klamm_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use klamm_protocol::messages::consumer_group_heartbeat_response::Assignment;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::consumer::{ConsumedRecord, Consumer, ConsumerOptions, Position};
use crate::error::{ApiError, ClientError};

/// How long the member may take to revoke partitions, in milliseconds.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// The interval between offset commits, like `auto.commit.interval.ms` of Kafka's consumers.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);
/// The member epochs for joining and leaving.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

/// The group and topics of a [`GroupConsumer`].
#[derive(Clone, Debug)]
pub struct Subscription {
    pub group: String,
    pub topics: Vec<TopicName>,
    /// The start position in partitions without a committed offset.
    pub start: Position,
}

/// A member of a consumer group. It must be polled regularly, or the coordinator reassigns its partitions.
pub struct GroupConsumer {
    admin: Admin,
    consumer: Consumer,
    subscription: Subscription,
    /// The member id from the coordinator; empty before the first heartbeat.
    member: String,
    epoch: i32,
    owned: BTreeSet<TopicPartition>,
    /// An assignment with a topic that the metadata did not have yet. The coordinator does not send it again.
    unresolved: Option<Assignment>,
    /// Whether the next heartbeat must report the owned partitions.
    must_report: bool,
    next_heartbeat: Instant,
    /// The next offsets after the records that were processed since the last commit.
    processed: BTreeMap<TopicPartition, Offset>,
    next_commit: Instant,
}

impl std::fmt::Debug for GroupConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupConsumer")
            .field("subscription", &self.subscription)
            .field("owned", &self.owned)
            .finish_non_exhaustive()
    }
}

impl GroupConsumer {
    /// Creates a member. It joins the group with the first [`poll`](Self::poll).
    #[must_use]
    pub fn new(cluster: &Cluster, options: ConsumerOptions, subscription: Subscription) -> Self {
        let now = Instant::now();
        Self {
            admin: Admin::new(cluster.clone()),
            consumer: Consumer::new(cluster, options),
            subscription,
            member: String::new(),
            epoch: JOIN_EPOCH,
            owned: BTreeSet::new(),
            unresolved: None,
            must_report: false,
            next_heartbeat: now,
            processed: BTreeMap::new(),
            next_commit: now + COMMIT_INTERVAL,
        }
    }

    #[must_use]
    pub fn assignment(&self) -> &BTreeSet<TopicPartition> {
        &self.owned
    }

    /// Returns the next records, or none if there are none within `limit`. Call [`processed`](Self::processed) for
    /// each record after handling it.
    ///
    /// # Errors
    /// [`ClientError`], after retries of temporary errors.
    pub async fn poll(&mut self, limit: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        let now = Instant::now();
        // Send the heartbeat first: the coordinator rejects commits of a member that was silent for too long.
        if now >= self.next_heartbeat {
            self.heartbeat().await?;
        }
        if now >= self.next_commit {
            self.commit().await?;
        }
        let limit = limit.min(self.next_heartbeat.saturating_duration_since(Instant::now()));
        if self.owned.is_empty() {
            sleep(limit).await;
            return Ok(Vec::new());
        }
        self.consumer.poll(limit).await
    }

    /// Marks a record as processed, so that the next commit includes it.
    pub fn processed(&mut self, record: &ConsumedRecord) {
        if self.owned.contains(&record.partition) {
            self.processed.insert(record.partition.clone(), record.offset.next());
        }
    }

    /// Commits the offsets of processed records.
    ///
    /// # Errors
    /// [`ClientError`] if the coordinator does not respond or returns an error.
    pub async fn commit(&mut self) -> Result<(), ClientError> {
        self.next_commit = Instant::now() + COMMIT_INTERVAL;
        if self.processed.is_empty() {
            return Ok(());
        }
        let (group, member) = (&self.subscription.group, (self.member.as_str(), self.epoch));
        self.admin.commit_as_member(group, member, &self.processed).await?;
        self.processed.clear();
        Ok(())
    }

    /// Commits offsets and leaves the group, so that its partitions are reassigned at once.
    ///
    /// # Errors
    /// The same as for [`commit`](Self::commit).
    pub async fn close(mut self) -> Result<(), ClientError> {
        let committed = self.commit().await;
        if !self.member.is_empty() {
            self.epoch = LEAVE_EPOCH;
            self.admin.group_heartbeat(&self.request()).await?;
        }
        committed
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        let joins = self.epoch == JOIN_EPOCH;
        let names = || self.subscription.topics.iter().map(ToString::to_string).collect();
        ConsumerGroupHeartbeatRequest {
            group_id: self.subscription.group.clone(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { REBALANCE_TIMEOUT_MS } else { -1 },
            subscribed_topic_names: joins.then(names),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let mut request = self.request();
        let ids = self.topic_ids().await?;
        if self.must_report || self.epoch == JOIN_EPOCH {
            request.topic_partitions = Some(owned_by_id(&self.owned, &ids));
        }
        let answer = match self.admin.group_heartbeat(&request).await {
            Ok(answer) => answer,
            Err(ClientError::Api(ApiError {
                code: ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId,
                ..
            })) => {
                // The coordinator has reassigned the partitions. Rejoin with the next poll.
                self.give_up(&BTreeSet::new());
                self.unresolved = None;
                self.epoch = JOIN_EPOCH;
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.must_report = false;
        self.epoch = answer.member_epoch;
        if let Some(member) = answer.member_id {
            self.member = member;
        }
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        self.next_heartbeat = Instant::now() + Duration::from_millis(interval);
        if let Some(assignment) = answer.assignment.or(self.unresolved.take()) {
            self.take(&assignment, &ids).await?;
            if assignment.topic_partitions.iter().any(|topic| !ids.contains_key(&topic.topic_id)) {
                self.unresolved = Some(assignment);
            }
        }
        Ok(())
    }

    /// Applies a new assignment, and schedules a heartbeat to confirm it at once.
    async fn take(
        &mut self,
        assignment: &Assignment,
        ids: &HashMap<Uuid, TopicName>,
    ) -> Result<(), ClientError> {
        let topics = assignment.topic_partitions.iter();
        let assigned: BTreeSet<_> = topics
            .filter_map(|topic| Some((ids.get(&topic.topic_id)?, &topic.partitions)))
            .flat_map(|(name, partitions)| {
                partitions.iter().map(|number| TopicPartition::new(name.clone(), PartitionId(*number)))
            })
            .collect();
        if assigned == self.owned {
            return Ok(());
        }
        if !self.owned.is_subset(&assigned) {
            self.commit().await?;
        }
        self.give_up(&assigned);
        let committed = self.admin.committed_offsets(&self.subscription.group).await?;
        for at in assigned.difference(&self.owned) {
            let offset = committed.get(at).map(|committed| Position::Offset(committed.offset));
            self.consumer.assign(at.clone(), offset.unwrap_or(self.subscription.start));
        }
        self.owned = assigned;
        self.must_report = true;
        self.next_heartbeat = Instant::now();
        Ok(())
    }

    /// Stops reading all partitions that are not in `kept`.
    fn give_up(&mut self, kept: &BTreeSet<TopicPartition>) {
        for at in self.owned.difference(kept) {
            self.consumer.unassign(at);
            self.processed.remove(at);
        }
        self.owned.retain(|at| kept.contains(at));
    }

    /// The existing subscribed topics by topic id.
    async fn topic_ids(&self) -> Result<HashMap<Uuid, TopicName>, ClientError> {
        let mut ids = HashMap::new();
        for name in &self.subscription.topics {
            match self.admin.cluster().topic(name.as_str()).await {
                Ok(topic) => _ = ids.insert(topic.topic_id, name.clone()),
                // The topic may be created later.
                Err(ClientError::Api(ApiError { code: ErrorCode::UnknownTopicOrPartition, .. })) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ids)
    }
}

fn owned_by_id(owned: &BTreeSet<TopicPartition>, ids: &HashMap<Uuid, TopicName>) -> Vec<TopicPartitions> {
    let of = |name: &TopicName| -> Vec<i32> {
        owned.iter().filter(|at| at.topic == *name).map(|at| at.partition.0).collect()
    };
    let topics = ids.iter().map(|(id, name)| TopicPartitions { topic_id: *id, partitions: of(name) });
    topics.filter(|topic| !topic.partitions.is_empty()).collect()
}
