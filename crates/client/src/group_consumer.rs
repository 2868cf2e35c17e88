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
use crate::consumer::{ConsumedRecord, Consumer, ConsumerOptions, Position, Stall};
use crate::error::{ApiError, ClientError};
use crate::options::ClientOptions;

/// How long a poll retries a request to the coordinator before it reads records again.
const COORDINATOR_PATIENCE: Duration = Duration::from_millis(200);
/// The delay until a later poll tries again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The member epochs for joining and leaving.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// A static member keeps its partitions when it leaves, until its session times out.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The group and topics of a [`GroupConsumer`].
#[derive(Clone, Debug)]
pub struct Subscription {
    pub group: String,
    pub topics: Vec<TopicName>,
    /// The start position in partitions without a committed offset. With `None`, such a partition is an error.
    pub start: Option<Position>,
    pub member: MemberOptions,
}

/// Settings of a group's member.
#[derive(Clone, Debug)]
pub struct MemberOptions {
    /// The time between offset commits; default 5 s. With `None`, the member never commits.
    pub commit_interval: Option<Duration>,
    /// The id of a static member (KIP-345).
    pub instance_id: Option<String>,
    /// The coordinator's assignor; by default its first.
    pub assignor: Option<String>,
    /// How long the member may take to revoke partitions; default 60 s.
    pub rebalance_timeout: Duration,
}

impl Default for MemberOptions {
    fn default() -> Self {
        Self {
            commit_interval: Some(Duration::from_secs(5)),
            instance_id: None,
            assignor: None,
            rebalance_timeout: Duration::from_secs(60),
        }
    }
}

/// A member of a consumer group. It must be polled regularly, or the coordinator reassigns its partitions.
pub struct GroupConsumer {
    cluster: Cluster,
    /// Retries only briefly, so that records are read while the coordinator is away.
    admin: Admin,
    consumer: Consumer,
    subscription: Subscription,
    /// The member id from the coordinator; empty before the first heartbeat.
    member: String,
    epoch: i32,
    owned: BTreeSet<TopicPartition>,
    /// The subscribed topics that existed at the last heartbeat.
    topics: HashMap<Uuid, TopicName>,
    /// The coordinator's last assignment. It may have topics that the metadata does not have yet.
    target: Option<Assignment>,
    next_heartbeat: Instant,
    /// The first and last offset of the records that were returned and are not processed yet.
    unprocessed: BTreeMap<TopicPartition, (Offset, Offset)>,
    /// The owned partitions that are not fetched any more, and the offsets at which their reading has stopped.
    paused: BTreeMap<TopicPartition, Offset>,
    /// The group's offsets of owned partitions.
    committed: BTreeMap<TopicPartition, Offset>,
    next_commit: Instant,
    stall: Option<Stall>,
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
    pub fn new(cluster: &Cluster, options: ConsumerOptions, subscription: Subscription) -> Self {
        let now = Instant::now();
        let impatient =
            ClientOptions { operation_timeout: COORDINATOR_PATIENCE, ..cluster.options().clone() };
        Self {
            cluster: cluster.clone(),
            admin: Admin::new(cluster.apart_with(impatient)),
            consumer: Consumer::new(cluster, options),
            subscription,
            member: String::new(),
            epoch: JOIN_EPOCH,
            owned: BTreeSet::new(),
            topics: HashMap::new(),
            target: None,
            next_heartbeat: now,
            unprocessed: BTreeMap::new(),
            paused: BTreeMap::new(),
            committed: BTreeMap::new(),
            next_commit: now,
            stall: None,
        }
    }

    pub fn assignment(&self) -> &BTreeSet<TopicPartition> {
        &self.owned
    }

    /// Replaces the subscribed topics.
    pub fn subscribe(&mut self, topics: Vec<TopicName>) {
        if topics != self.subscription.topics {
            self.subscription.topics = topics;
            self.next_heartbeat = Instant::now();
        }
    }

    /// Why the coordinator cannot be reached at the moment.
    pub fn coordinator_stall(&self) -> Option<&Stall> {
        self.stall.as_ref()
    }

    /// The owned partitions that cannot be read at the moment.
    pub fn stalls(&self) -> impl Iterator<Item = (&TopicPartition, &Stall)> {
        self.consumer.stalls()
    }

    /// Returns the next records, or none if there are none within `limit`. Call [`processed`](Self::processed) for
    /// each record after handling it. Temporary errors are retried without a limit.
    ///
    /// # Errors
    /// Permanent errors of the coordinator, and those of [`Consumer::poll`].
    pub async fn poll(&mut self, limit: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        match self.coordinate().await {
            Ok(()) => {}
            Err(error) if error.is_retryable() || is_outdated_member(&error) => {
                Stall::extend(&mut self.stall, error);
                // The coordinator may have a new address. If no broker responds, the next attempt reports that.
                let _ = self.admin.cluster().metadata(Some(&[])).await;
                self.next_heartbeat = Instant::now() + RETRY_DELAY;
            }
            Err(error) => return Err(error),
        }
        let limit = limit.min(self.next_heartbeat.saturating_duration_since(Instant::now()));
        if self.owned.is_empty() {
            sleep(limit).await;
            return Ok(Vec::new());
        }
        let records = self.consumer.poll(limit).await?;
        for run in records.chunk_by(|one, next| one.partition == next.partition) {
            if let (Some(first), Some(last)) = (run.first(), run.last()) {
                let range = self.unprocessed.entry(first.partition.clone());
                range.or_insert((first.offset, last.offset)).1 = last.offset;
            }
        }
        Ok(records)
    }

    /// Marks these records and those before them as processed, so that the next commit includes them.
    pub fn processed(&mut self, records: &[ConsumedRecord]) {
        for record in records {
            match self.unprocessed.get_mut(&record.partition) {
                Some((first, last)) if record.offset < *last => *first = record.offset.next(),
                Some(_) => _ = self.unprocessed.remove(&record.partition),
                None => {}
            }
        }
    }

    /// Stops fetching the partitions that have been read up to their offset in `ends`. They stay assigned to this
    /// member. Returns how many partitions are still being read.
    pub fn pause_at(&mut self, ends: &BTreeMap<TopicPartition, Offset>) -> usize {
        for at in &self.owned {
            if let Some(position) = self.consumer.position(at)
                && ends.get(at).is_some_and(|end| position >= *end)
            {
                self.consumer.unassign(at);
                self.paused.insert(at.clone(), position);
            }
        }
        self.owned.len() - self.paused.len()
    }

    /// Whether this member has all the partitions that the coordinator means it to have. A heartbeat does not say so,
    /// since it leaves out those that another member has not given up yet.
    ///
    /// # Errors
    /// The group could not be described within the operation timeout.
    pub async fn has_whole_share(&self) -> Result<bool, ClientError> {
        if self.epoch == JOIN_EPOCH {
            return Ok(false);
        }
        let group = Admin::new(self.cluster.clone()).describe_group(&self.subscription.group).await?;
        let own = group.members.iter().find(|member| member.member == self.member);
        let target = own.and_then(|member| member.target_partitions.as_ref());
        Ok(group.epoch == group.target_epoch && target.is_some_and(|target| target.is_subset(&self.owned)))
    }

    /// Commits offsets and leaves the group, so that its partitions are reassigned at once.
    ///
    /// # Errors
    /// The offsets could not be committed within the operation timeout.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let impatient = std::mem::replace(&mut self.admin, Admin::new(self.cluster.clone()));
        let mut committed = self.refresh_and_commit().await;
        // The response with the current epoch is lost if a poll was cancelled.
        if committed.as_ref().is_err_and(is_outdated_member) && self.send_heartbeat().await.is_ok() {
            committed = self.commit().await;
        }
        if !self.member.is_empty() {
            let is_static = self.subscription.member.instance_id.is_some();
            self.epoch = if is_static { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
            // If this fails, the coordinator removes the member after the session timeout.
            let _ = impatient.group_heartbeat(&self.request()).await;
        }
        committed
    }

    /// Sends the heartbeat and the commit that are due.
    async fn coordinate(&mut self) -> Result<(), ClientError> {
        // Send the heartbeat first: the coordinator rejects commits of a member that was silent for too long.
        if Instant::now() >= self.next_heartbeat {
            self.heartbeat().await?;
            self.stall = None;
        }
        // Commit a start position at once. Otherwise the next member would start at a later end, and skip records.
        let is_start = |at: &TopicPartition| !self.committed.contains_key(at) && self.position(at).is_some();
        if self.stall.is_none() && (Instant::now() >= self.next_commit || self.owned.iter().any(is_start)) {
            self.refresh_and_commit().await?;
        }
        Ok(())
    }

    /// Looks up the topics, and then commits. A commit names its topics, so without the look-up the offset of
    /// a deleted topic would apply to a new one of the same name.
    async fn refresh_and_commit(&mut self) -> Result<(), ClientError> {
        if !self.owned.is_empty() && self.subscription.member.commit_interval.is_some() {
            // The commit retries if no broker responds, and reports the error.
            let _ = self.refresh_topics().await;
        }
        self.commit().await
    }

    /// Commits, for each owned partition, the first offset that is not processed.
    async fn commit(&mut self) -> Result<(), ClientError> {
        let Some(interval) = self.subscription.member.commit_interval else { return Ok(()) };
        let changed = |at: &TopicPartition| {
            let next = self.unprocessed.get(at).map(|(first, _)| *first).or(self.position(at))?;
            (self.committed.get(at) != Some(&next)).then(|| (at.clone(), next))
        };
        let offsets: BTreeMap<_, _> = self.owned.iter().filter_map(changed).collect();
        if !offsets.is_empty() {
            let member = (self.member.as_str(), self.epoch);
            self.admin.commit_as_member(&self.subscription.group, member, &offsets).await?;
            self.committed.extend(offsets);
        }
        self.next_commit = Instant::now() + interval;
        Ok(())
    }

    /// The offset after the records that were returned.
    fn position(&self, at: &TopicPartition) -> Option<Offset> {
        self.consumer.position(at).or_else(|| self.paused.get(at).copied())
    }

    fn request(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.subscription.group.clone(),
            member_id: self.member.clone(),
            member_epoch: self.epoch,
            instance_id: self.subscription.member.instance_id.clone(),
            ..ConsumerGroupHeartbeatRequest::default()
        }
    }

    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        if self.epoch == JOIN_EPOCH && self.subscription.topics.is_empty() {
            self.next_heartbeat = Instant::now() + RETRY_DELAY;
            return Ok(());
        }
        match self.send_heartbeat().await {
            Ok(()) => self.reconcile().await,
            Err(error) if is_outdated_member(&error) => {
                // The coordinator has reassigned the partitions. Rejoin with the next poll.
                self.give_up(&BTreeSet::new());
                self.target = None;
                self.epoch = JOIN_EPOCH;
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Sends all fields each time, as KIP-848 demands after a lost response.
    async fn send_heartbeat(&mut self) -> Result<(), ClientError> {
        self.refresh_topics().await?;
        let options = &self.subscription.member;
        let request = ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: i32::try_from(options.rebalance_timeout.as_millis()).unwrap_or(i32::MAX),
            subscribed_topic_names: Some(self.subscription.topics.iter().map(ToString::to_string).collect()),
            server_assignor: options.assignor.clone(),
            topic_partitions: Some(owned_by_id(&self.owned, &self.topics)),
            ..self.request()
        };
        let answer = self.admin.group_heartbeat(&request).await?;
        self.epoch = answer.member_epoch;
        if let Some(member) = answer.member_id {
            self.member = member;
        }
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        self.next_heartbeat = Instant::now() + Duration::from_millis(interval);
        self.target = answer.assignment.or(self.target.take());
        Ok(())
    }

    /// Applies a new assignment, and schedules a heartbeat to confirm it at once.
    async fn reconcile(&mut self) -> Result<(), ClientError> {
        let topics = self.target.iter().flat_map(|target| &target.topic_partitions);
        let assigned: BTreeSet<_> = topics
            .filter_map(|topic| Some((self.topics.get(&topic.topic_id)?, &topic.partitions)))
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
            let offset = committed.get(at).map(|committed| committed.offset);
            let start = offset.map(Position::Offset).or(self.subscription.start);
            self.consumer.assign(at.clone(), start.ok_or_else(|| no_offset(at))?);
            self.committed.extend(offset.map(|offset| (at.clone(), offset)));
        }
        self.owned = assigned;
        self.next_heartbeat = Instant::now();
        Ok(())
    }

    /// Stops reading all partitions that are not in `kept`.
    fn give_up(&mut self, kept: &BTreeSet<TopicPartition>) {
        for at in self.owned.difference(kept) {
            self.consumer.unassign(at);
            self.unprocessed.remove(at);
            self.paused.remove(at);
            self.committed.remove(at);
        }
        self.owned.retain(|at| kept.contains(at));
    }

    /// Looks up the subscribed topics, and gives up the partitions of those that were deleted: they have no offsets to
    /// commit, and a new topic of the same name is read from its own start position.
    async fn refresh_topics(&mut self) -> Result<(), ClientError> {
        let names: Vec<_> = self.subscription.topics.iter().map(ToString::to_string).collect();
        // If no broker responds, the known ids apply.
        let _ = self.cluster.metadata(Some(&names)).await;
        let mut ids = HashMap::new();
        for name in &self.subscription.topics {
            match self.cluster.topic(name.as_str()).await {
                Ok(topic) => _ = ids.insert(topic.topic_id, name.clone()),
                // The topic may be created later.
                Err(ClientError::Api(ApiError { code: ErrorCode::UnknownTopicOrPartition, .. })) => {}
                Err(error) => return Err(error),
            }
        }
        let lasting: BTreeSet<_> = self.topics.keys().filter_map(|id| ids.get(id)).collect();
        let kept = self.owned.iter().filter(|at| lasting.contains(&at.topic)).cloned().collect();
        self.give_up(&kept);
        self.topics = ids;
        Ok(())
    }
}

/// Whether the coordinator does not know the member, or knows it with another epoch.
fn is_outdated_member(error: &ClientError) -> bool {
    use ErrorCode::{FencedMemberEpoch, StaleMemberEpoch, UnknownMemberId};
    matches!(
        error,
        ClientError::Api(ApiError { code: FencedMemberEpoch | StaleMemberEpoch | UnknownMemberId, .. })
    )
}

fn no_offset(at: &TopicPartition) -> ApiError {
    let message = format!("the group has no offset for partition {at}, and there is no reset policy");
    ApiError { code: ErrorCode::OffsetOutOfRange, message: Some(message) }
}

fn owned_by_id(owned: &BTreeSet<TopicPartition>, ids: &HashMap<Uuid, TopicName>) -> Vec<TopicPartitions> {
    let of = |name: &TopicName| -> Vec<i32> {
        owned.iter().filter(|at| at.topic == *name).map(|at| at.partition.0).collect()
    };
    let topics = ids.iter().map(|(id, name)| TopicPartitions { topic_id: *id, partitions: of(name) });
    topics.filter(|topic| !topic.partitions.is_empty()).collect()
}
