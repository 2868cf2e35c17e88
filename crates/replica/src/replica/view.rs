//! The methods that show a replica's state to its caller, and change nothing.

use std::collections::BTreeSet;

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Timestamp};

use crate::effect::ReadBounds;
use crate::errors::ReadDenied;
use crate::event::FlushToken;
use crate::follower::FetchState;
use crate::isr::IsrState;
use crate::leader::{FollowerProgress, Witnesses};
use crate::log_position::LogPosition;
use crate::registration::{BrokerState, Registration};
use crate::replica::{Replica, Role};

impl Replica {
    /// When the next [`Event::Tick`](crate::Event::Tick) is due if nothing else happens; `None` if time alone
    /// changes nothing. A late tick only delays, an early one does nothing. `ticked_at` is the time of the
    /// last tick: what it could not change is not due again. A result in the past means that the tick is due
    /// at once.
    pub fn next_wakeup(&self, ticked_at: Timestamp) -> Option<Timestamp> {
        match &self.role {
            Role::Leader(leader) => leader.next_wakeup(&self.partition, ticked_at),
            Role::Follower(follower) => follower.next_wakeup(),
            Role::Unassigned | Role::Failed => None,
        }
    }

    /// What a consumer may read here at `now`. The broker's session with the controller expires at
    /// `lease_until`.
    pub fn read_bounds(&self, now: Timestamp, lease_until: Timestamp) -> Result<ReadBounds, ReadDenied> {
        let log = &self.partition.log;
        let is_latest_known = match &self.role {
            Role::Failed => return Err(ReadDenied::LogFailed),
            Role::Unassigned => return Err(ReadDenied::NotServing),
            Role::Follower(follower) if follower.leader.is_none() => return Err(ReadDenied::NotServing),
            Role::Follower(_) => false,
            Role::Leader(leader) => log.high_watermark >= leader.epoch_start_offset,
        };
        if now >= lease_until {
            return Err(ReadDenied::LeaseExpired);
        }
        let (log_start_offset, high_watermark) = (log.log_start_offset, log.high_watermark);
        Ok(ReadBounds { log_start_offset, high_watermark, is_latest_known })
    }

    /// A token for a flush that begins now, for a caller that flushes on its own schedule
    /// (`write.caching=true`).
    pub fn flush_token(&self) -> FlushToken {
        self.partition.flush_token()
    }

    /// Whether a truncation at `offset` may drop records that were committed before an unclean election. The
    /// records above the high watermark count too: a follower's high watermark lags behind the leader's, and
    /// a checkpointed one may be seconds old.
    pub fn loses_committed_from(&self, offset: Offset) -> bool {
        offset < self.partition.log.log_end_offset && self.partition.may_lose_committed()
    }

    pub fn log(&self) -> &LogPosition {
        &self.partition.log
    }

    /// The settings that came with the newest metadata.
    pub fn config(&self) -> &crate::ReplicaConfig {
        &self.partition.config
    }

    /// The newest registration that this replica knows, including accepted proposals.
    pub fn registration(&self) -> Option<&Registration> {
        self.partition.registration.as_ref()
    }

    /// The leader epoch, [`LeaderEpoch::NONE`] before the first registration.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.partition.leader_epoch()
    }

    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.partition.broker_epoch
    }

    /// Whether this replica accepts writes.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this replica leads, and may acknowledge records that no other has.
    pub fn may_acknowledge_early(&self) -> bool {
        self.partition.transfer().is_none()
            && matches!(&self.role, Role::Leader(leader) if !leader.has_elr(&self.partition))
    }

    /// Whether this replica leads, and `successor` has all records that were acknowledged with `acks=1`.
    pub fn is_drained_to(&self, successor: BrokerId) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.is_drained_to(successor, &self.partition))
    }

    /// Whether this replica leads, and neither it nor `follower` may stop yet (`planned-change-loses-nothing`).
    pub fn waits_for(&self, follower: BrokerId) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.waits_for(follower, &self.partition))
    }

    /// Whether the log is out of service.
    pub fn is_failed(&self) -> bool {
        matches!(self.role, Role::Failed)
    }

    /// Whether this follower has stopped because its leader lacks committed records that it has.
    pub fn is_halted(&self) -> bool {
        matches!(&self.role, Role::Follower(follower) if follower.fetch == FetchState::Halted)
    }

    /// The in-sync set and its pending change, if this replica is leader.
    pub fn isr(&self) -> Option<&IsrState> {
        match &self.role {
            Role::Leader(leader) => Some(&leader.isr),
            Role::Unassigned | Role::Follower(_) | Role::Failed => None,
        }
    }

    /// The replicas whose confirmations can replace the session with the controller; `None` if none can.
    pub fn witnesses(&self) -> Option<Witnesses> {
        match &self.role {
            Role::Leader(leader) => leader.witnesses(&self.partition),
            Role::Unassigned | Role::Follower(_) | Role::Failed => None,
        }
    }

    /// The registration of a broker with a replica; `None` if it has none.
    pub fn broker_state(&self, broker: BrokerId) -> Option<BrokerState> {
        self.partition.brokers.get(broker).copied()
    }

    /// The brokers of the last [`Event::ReachabilityChanged`](crate::Event::ReachabilityChanged).
    pub fn unreachable(&self) -> &BTreeSet<BrokerId> {
        &self.partition.unreachable
    }

    /// A follower's progress, if this replica is leader.
    pub fn follower(&self, broker: BrokerId) -> Option<&FollowerProgress> {
        match &self.role {
            Role::Leader(leader) => leader.followers.get(broker),
            Role::Unassigned | Role::Follower(_) | Role::Failed => None,
        }
    }

    /// Whether this replica leads, and each in-sync follower has fetched in its epoch. None then has records that it lacks.
    pub fn are_followers_matched(&self) -> bool {
        let is_matched = |broker: &BrokerId| {
            *broker == self.partition.broker
                || self.follower(*broker).is_some_and(|it| it.fetched().is_some())
        };
        self.isr().is_some_and(|isr| isr.maximal().iter().all(is_matched))
    }

    /// The number of pending `acks=all` appends.
    pub fn pending_append_count(&self) -> usize {
        match &self.role {
            Role::Leader(leader) => leader.acks.len(),
            Role::Unassigned | Role::Follower(_) | Role::Failed => 0,
        }
    }
}
