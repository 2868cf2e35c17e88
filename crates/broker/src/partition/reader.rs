//! The part of a partition that is readable without its lock, and the checks whether it may serve a client.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use klamm_log::LogReader;
use klamm_replica::Acks;
use klamm_types::{LeaderEpoch, TierPointer, Timestamp, TopicId, TopicPartition};

use super::remote_records::RemoteRecords;
use super::waiters::{Interest, PartitionWakeUp, Waiters, WakeTarget, Watch};
use super::{NotServing, PartitionContext, ReadFrom, Role};
use crate::metrics::Counter;

/// The published state of one replica: its role and the log as far as it is written. Nothing here changes the
/// replica.
pub struct PartitionReader {
    pub(super) topic: TopicId,
    pub(super) partition: TopicPartition,
    pub(super) log: Arc<LogReader>,
    pub(super) role: ArcSwap<Role>,
    pub(super) tier_pointer: ArcSwapOption<TierPointer>,
    pub(crate) remote_records: RemoteRecords,
    pub(super) waiters: Arc<Waiters>,
    pub(super) context: Arc<PartitionContext>,
    pub(super) traffic: PartitionTraffic,
}

/// What clients wrote to this replica and read from it since the start of the broker.
#[derive(Debug, Default)]
pub struct PartitionTraffic {
    pub records_in: Counter,
    pub bytes_in: Counter,
    pub bytes_out: Counter,
}

impl PartitionReader {
    pub fn topic_id(&self) -> TopicId {
        self.topic
    }

    pub fn traffic(&self) -> &PartitionTraffic {
        &self.traffic
    }

    /// The topic's name and the partition's number.
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The leader and its epoch after the last step.
    pub fn role(&self) -> Arc<Role> {
        self.role.load_full()
    }

    /// The partition's records in the object store, according to the last image; `None` if it was never
    /// tiered.
    pub fn tier_pointer(&self) -> Option<TierPointer> {
        self.tier_pointer.load().as_deref().copied()
    }

    pub(crate) fn set_tier_pointer(&self, pointer: Option<TierPointer>) {
        let old = self.tier_pointer();
        if old != pointer {
            self.tier_pointer.store(pointer.map(Arc::new));
        }
        // After tiering is turned off, consumers of old offsets wait until the leader has raised the log start.
        if old.zip(pointer).is_some_and(|(old, new)| new.discarded_end > old.discarded_end) {
            self.remote_records.needs_poll.notify_one();
        }
    }

    /// Wakes `wake_up` at each change that `interest` names, until the returned [`Watch`] is dropped.
    /// Register before checking the condition, or a wake-up may be missed.
    pub fn watch(&self, interest: Interest, wake_up: &PartitionWakeUp) -> Watch {
        self.watch_with(interest, wake_up.as_target())
    }

    /// Like [`watch`](Self::watch), for a caller that waits for many partitions and must know which one
    /// changed.
    pub fn watch_with(&self, interest: Interest, target: Arc<dyn WakeTarget>) -> Watch {
        self.waiters.watch(interest, target)
    }

    /// Fails unless this replica may serve a consumer, with the same checks as [`read`](Self::read).
    pub fn check_serving(&self, leader_epoch: Option<LeaderEpoch>, from: ReadFrom) -> Result<(), NotServing> {
        self.role.load().check(leader_epoch, from)?;
        self.check_lease(self.now())
    }

    /// Fails unless this replica is still leader in `epoch`, and no other one can have taken over.
    pub fn check_leads(&self, epoch: LeaderEpoch) -> Result<(), NotServing> {
        self.role.load().check(Some(epoch), ReadFrom::Leader)?;
        self.check_lease(self.now())
    }

    /// Fails if the broker's session with the controller has expired, unless this is a leader that its
    /// followers confirm.
    pub(super) fn check_lease(&self, now: Timestamp) -> Result<(), NotServing> {
        match now < self.context.lease.until() || self.confirmed_until(now).is_some_and(|until| now < until) {
            true => Ok(()),
            false => Err(NotServing::LeaseExpired),
        }
    }

    /// Returns when an append is acknowledged, and until when it may be accepted.
    ///
    /// The followers' confirmation is about the past, so without a session a successor may lead already. An
    /// append with `acks=1` then waits for the followers too, so that it cannot be lost.
    pub(super) fn lease_for(&self, acks: Acks) -> (Acks, Timestamp) {
        let now = self.now();
        let session = self.context.lease.until();
        let is_sure = now < session && !self.context.lease.is_in_doubt(now);
        let acks = if acks == Acks::Leader && !is_sure { Acks::All } else { acks };
        (acks, if now < session { session } else { self.confirmed_until(now).unwrap_or(session) })
    }

    /// Until when this leader may serve without a session.
    fn confirmed_until(&self, now: Timestamp) -> Option<Timestamp> {
        let partition = (self.topic, self.partition.partition);
        self.context.lease.confirmed_until(partition, self.role.load().witnesses.as_ref()?, now)
    }

    /// Whether a follower may lag, as far as can be checked without the partition's lock. None does if all
    /// replicas are in sync and the whole log is committed.
    pub(crate) fn may_have_lag(&self) -> bool {
        let role = self.role.load();
        let log = &self.log;
        role.is_leader
            && role.replicas > 1
            && (role.in_sync_replicas.len() < role.replicas || log.high_watermark() < log.log_end_offset())
    }

    pub(super) fn now(&self) -> Timestamp {
        self.context.clock.now()
    }
}
