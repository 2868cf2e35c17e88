//! The broker's session with the controller, as partitions see it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use arc_swap::ArcSwapOption;
use foldhash::HashMap;
use klamm_replica::{CONFIRMED_LEASE_MS, Confirmation, Witnesses};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};
use parking_lot::Mutex;

/// Until when this broker may assume that no other broker has taken over its leaderships. Every successful
/// heartbeat extends it, and partitions check it for every append. Clones share it. All times are of the
/// broker's [`Clock`](crate::Clock).
#[derive(Clone, Debug)]
pub struct SessionLease(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    session_until: AtomicI64,
    /// See [`SessionLease::limit`].
    limit: AtomicI64,
    /// Heartbeats that were sent before this time do not extend the session.
    interrupted_at: Mutex<Timestamp>,
    /// See [`SessionLease::renew_once_applied`].
    waiting: Mutex<Option<WaitingRenewal>>,
    /// See [`SessionLease::renewed_at`].
    renewed_at: AtomicI64,
    is_in_doubt: AtomicBool,
    /// See [`SessionLease::set_settled`].
    unsettled_from: AtomicI64,
    /// The last answers of the other brokers; `None` unless leaders may serve when their followers confirm
    /// them.
    confirmations: ArcSwapOption<BTreeMap<BrokerId, PeerEpochs>>,
}

#[derive(Clone, Copy, Debug)]
struct WaitingRenewal {
    metadata_offset: Offset,
    sent: Timestamp,
    until: Timestamp,
}

/// The leader epochs that another broker knew when it was asked.
#[derive(Clone, Debug)]
pub(crate) struct PeerEpochs {
    pub(crate) asked_at: Timestamp,
    pub(crate) broker_epoch: BrokerEpoch,
    /// The last offset of the metadata that the epochs are from.
    pub(crate) metadata_offset: i64,
    pub(crate) leader_epochs: Arc<HashMap<(TopicId, PartitionId), LeaderEpoch>>,
}

impl Default for SessionLease {
    fn default() -> Self {
        Self::expired()
    }
}

impl SessionLease {
    /// Returns a lease without a session, under which nothing is appended or served.
    pub fn expired() -> Self {
        Self(Arc::new(Shared {
            session_until: AtomicI64::new(i64::MIN),
            limit: AtomicI64::new(i64::MAX),
            interrupted_at: Mutex::new(Timestamp(i64::MIN)),
            waiting: Mutex::default(),
            renewed_at: AtomicI64::new(i64::MIN),
            is_in_doubt: AtomicBool::new(false),
            unsettled_from: AtomicI64::new(i64::MAX),
            confirmations: ArcSwapOption::empty(),
        }))
    }

    /// Extends the session to `until`, unless it lasts longer already.
    pub fn extend(&self, until: Timestamp) {
        self.0.session_until.fetch_max(until.0, Ordering::AcqRel);
    }

    /// Extends the session because of the response to a heartbeat that was sent at `sent`.
    pub(crate) fn renew(&self, sent: Timestamp, until: Timestamp) {
        let interrupted_at = self.0.interrupted_at.lock();
        if sent >= *interrupted_at {
            self.extend(until);
            self.0.renewed_at.fetch_max(sent.0, Ordering::AcqRel);
        }
    }

    /// Like [`renew`](Self::renew), but a session that has ended begins again only when `metadata_offset` is
    /// [applied](Self::on_applied).
    pub(crate) fn renew_once_applied(
        &self,
        metadata_offset: Offset,
        sent: Timestamp,
        until: Timestamp,
        now: Timestamp,
    ) {
        // No interruption may come between the check and the renewal.
        let _interruptions = self.0.interrupted_at.lock();
        if self.session_until() > now {
            self.extend(until);
            self.0.renewed_at.fetch_max(sent.0, Ordering::AcqRel);
        } else {
            // Keep the oldest, or steady changes of the metadata would postpone the renewal forever.
            self.0.waiting.lock().get_or_insert(WaitingRenewal { metadata_offset, sent, until });
        }
    }

    pub(crate) fn on_applied(&self, applied: Offset) {
        let due = self.0.waiting.lock().take_if(|renewal| renewal.metadata_offset <= applied);
        if let Some(renewal) = due {
            self.renew(renewal.sent, renewal.until);
        }
    }

    /// The time at which the last heartbeat that extended the session was sent.
    pub(crate) fn renewed_at(&self) -> Timestamp {
        Timestamp(self.0.renewed_at.load(Ordering::Acquire))
    }

    /// When the session expires, whatever the [`limit`](Self::limit).
    pub(crate) fn session_until(&self) -> Timestamp {
        Timestamp(self.0.session_until.load(Ordering::Acquire))
    }

    pub(crate) fn set_confirmations(&self, answers: Option<BTreeMap<BrokerId, PeerEpochs>>) {
        self.0.confirmations.store(answers.map(Arc::new));
    }

    /// Until when the leader of a partition may serve without a session, because its followers have confirmed
    /// it.
    pub(super) fn confirmed_until(
        &self,
        partition: (TopicId, PartitionId),
        witnesses: &Witnesses,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let limit = Timestamp(self.0.limit.load(Ordering::Acquire));
        let answers = self.0.confirmations.load();
        let answers = answers.as_ref()?;
        let answer_of = |broker| {
            let PeerEpochs { asked_at, broker_epoch, ref leader_epochs, .. } = *answers.get(&broker)?;
            Some(Confirmation { asked_at, broker_epoch, leader_epoch: *leader_epochs.get(&partition)? })
        };
        Some(witnesses.confirmed_at(now, answer_of)?.plus_millis(CONFIRMED_LEASE_MS).min(limit))
    }

    /// Ends the session, which is known to have ended before its timeout.
    pub fn end(&self) {
        self.0.session_until.store(i64::MIN, Ordering::Release);
        *self.0.waiting.lock() = None;
        self.set_confirmations(None);
    }

    /// Ends the session because the broker may have been fenced at `at`. Only a later heartbeat renews it.
    pub(crate) fn interrupt(&self, at: Timestamp) {
        let mut interrupted_at = self.0.interrupted_at.lock();
        *interrupted_at = at.max(*interrupted_at);
        self.end();
    }

    /// Lets the lease expire at `limit` at the latest, unless this is called again. A broker that other
    /// brokers may report as unresponsive calls it regularly, so that it accepts nothing when it continues
    /// after a pause.
    pub(crate) fn limit(&self, limit: Option<Timestamp>) {
        self.0.limit.store(limit.map_or(i64::MAX, |limit| limit.0), Ordering::Release);
    }

    /// Whether this broker may soon give up its leaderships, or a member of an ISR may have stopped. `acks=1` then waits
    /// like `acks=all`, so that the next leaders have all acknowledged records.
    pub(crate) fn is_in_doubt(&self, now: Timestamp) -> bool {
        self.0.is_in_doubt.load(Ordering::Relaxed) || now.0 >= self.0.unsettled_from.load(Ordering::Acquire)
    }

    /// Must precede each renewal. The time that is added while the controller is not settled is in doubt.
    pub(crate) fn set_settled(&self, is_settled: bool) {
        if is_settled {
            self.0.unsettled_from.store(i64::MAX, Ordering::Release);
        } else {
            self.0.unsettled_from.fetch_min(self.session_until().0, Ordering::AcqRel);
        }
    }

    pub fn set_in_doubt(&self, value: bool) {
        self.0.is_in_doubt.store(value, Ordering::Relaxed);
    }

    /// When the lease expires.
    pub fn until(&self) -> Timestamp {
        // The limit is read first, because after a pause the session is interrupted before the limit is
        // raised.
        let limit = self.0.limit.load(Ordering::Acquire);
        Timestamp(limit.min(self.0.session_until.load(Ordering::Acquire)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_heartbeat_from_after_an_interruption_renews_the_lease() {
        let lease = SessionLease::expired();
        lease.renew(Timestamp(0), Timestamp(3_000));
        lease.limit(Some(Timestamp(600)));
        assert_eq!(lease.until(), Timestamp(600));
        lease.interrupt(Timestamp(600));
        lease.limit(None);
        lease.renew(Timestamp(500), Timestamp(3_500));
        assert_eq!(lease.until(), Timestamp(i64::MIN));
        lease.renew(Timestamp(1_000), Timestamp(4_000));
        assert_eq!(lease.until(), Timestamp(4_000));
    }

    #[test]
    fn only_the_time_that_an_unsettled_controller_adds_is_in_doubt() {
        let lease = SessionLease::expired();
        let first_doubt = |sent, is_settled| {
            lease.set_settled(is_settled);
            lease.renew(Timestamp(sent), Timestamp(sent + 3_000));
            (sent..lease.until().0).find(|now| lease.is_in_doubt(Timestamp(*now)))
        };
        assert_eq!(first_doubt(0, false), Some(0));
        assert_eq!(first_doubt(500, true), None);
        assert_eq!(first_doubt(1_000, false), Some(3_500));
        assert_eq!(first_doubt(1_500, false), Some(3_500));
        assert_eq!(first_doubt(4_000, true), None);
    }

    /// Handles the response to a heartbeat at `now`, and returns whether the broker may lead.
    fn respond(lease: &SessionLease, now: i64, metadata_offset: i64, applied: i64) -> bool {
        let now = Timestamp(now);
        lease.renew_once_applied(Offset(metadata_offset), now, now.plus_millis(3_000), now);
        lease.on_applied(Offset(applied));
        lease.until() > now
    }

    #[test]
    fn an_ended_lease_begins_again_only_with_the_controllers_metadata() {
        let ends: [fn(&SessionLease); 3] =
            [|_| (), |lease| lease.interrupt(Timestamp(900)), SessionLease::end];
        for (end, now) in ends.into_iter().zip([5_000, 1_000, 1_000]) {
            let lease = SessionLease::expired();
            assert!(respond(&lease, 0, 10, 10));
            assert!(respond(&lease, 500, 11, 10), "a running lease does not wait");
            end(&lease);
            assert!(!respond(&lease, now, 13, 11));
            assert!(!respond(&lease, now + 20, 14, 12));
            assert!(respond(&lease, now + 40, 15, 13));
        }
    }

    #[test]
    fn a_response_from_before_a_fencing_grants_no_lease_after_it() {
        let lease = SessionLease::expired();
        assert!(!respond(&lease, 0, 10, 9));
        lease.end();
        assert!(!respond(&lease, 1_000, 13, 10));
        lease.on_applied(Offset(13));
        assert_eq!(lease.until(), Timestamp(4_000));
    }
}
