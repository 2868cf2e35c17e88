//! One replica of one partition: its role, and the dispatch of events.

mod tiered;
mod view;

use std::collections::BTreeSet;

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpochCache, Offset, Timestamp};

use crate::broker_map::BrokerMap;
use crate::effect::{Effect, Effects, FetchBounds};
use crate::errors::{Alarm, AppendError, DeletionError, FetchError};
use crate::event::{AppendId, AppendRequest, DeletionRequest, Event, FollowerFetchId};
use crate::event::{FlushToken, FollowerFetch};
use crate::follower::Follower;
use crate::leader::{self, Leader};
use crate::log_position::LogPosition;
use crate::partition::{LogOperation, Partition, Sequence, Step};
use crate::registration::{BrokerStates, Registration, ReplicaConfig};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    /// The metadata assigns no role to it, yet or any more.
    Unassigned,
    /// Accepts writes in one leader epoch.
    Leader(Box<Leader>),
    /// Copies the leader's log.
    Follower(Follower),
    /// Its log is out of service.
    Failed,
}

/// One replica of one partition. See the crate's documentation for the contract of [`step`](Self::step).
///
/// | event \ role | unassigned | follower | leader | failed |
/// |---|---|---|---|---|
/// | `RegistrationChanged`, higher leader epoch | takes its role | cancels its fetch, takes its role | answers `LeadershipLost` unless it leads again | stays |
/// | `RegistrationChanged`, same leader epoch | takes its role | asks again if it backed off | settles or keeps its proposal | stays |
/// | `AppendRequested` | refuses | refuses | `Append`, holds or refuses | refuses |
/// | `FollowerFetched` | refuses | refuses | answers or refuses | refuses |
/// | `FollowerFlushed` | ignores | ignores | notes, may advance | ignores |
/// | `FollowerDisconnected` | ignores | ignores | notes, may advance | ignores |
/// | `FetchCompleted` | ignores | appends, truncates or waits | ignores | ignores |
/// | `IsrProposalCompleted` | ignores | ignores | settles, keeps or resends | ignores |
/// | `Flushed` | notes | notes, fetches or reports | notes, may advance | ignores |
/// | `LogStartFlushed` | notes | notes, fetches again | notes, may answer deletions | notes |
/// | `Tick` | - | asks again | expires, resends, shrinks | - |
/// | `LogFailed` | failed | failed | answers `LogFailed`, failed | - |
///
/// The hash leaves out ids of fetches and proposals and the back-off, which affect only the timing of
/// retries. This makes the number of states finite for the exhaustive search in the tests.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Replica {
    pub(crate) partition: Partition,
    pub(crate) role: Role,
}

impl Replica {
    pub const fn broker(&self) -> BrokerId {
        self.partition.broker
    }

    /// A replica on this broker with its recovered log. It has no role before its first
    /// [`Event::RegistrationChanged`].
    pub fn new(broker: BrokerId, broker_epoch: BrokerEpoch, config: ReplicaConfig, log: LogPosition) -> Self {
        let partition = Partition {
            broker,
            broker_epoch,
            config,
            log,
            registration: None,
            brokers: BrokerMap::new(),
            unreachable: BTreeSet::new(),
            operation: None,
            accepted_minimum: None,
            continues_tiered: true,
            awaited_epoch: None,
            lacks_until: Offset::ZERO,
            sequence: Sequence::default(),
        };
        Self { partition, role: Role::Unassigned }
    }

    /// Begins again without a role, after the log was emptied. The ids of requests go on, so that a late
    /// response matches no new request.
    pub fn begin_again(&mut self, config: ReplicaConfig, log: LogPosition) {
        let fresh = Self::new(self.broker(), self.broker_epoch(), config, log);
        let old = std::mem::replace(self, fresh);
        self.partition.sequence = old.partition.sequence;
        self.partition.unreachable = old.partition.unreachable;
    }

    /// Handles `event` at `now` (milliseconds of a monotonic clock) and adds the resulting effects to
    /// `effects`, in order.
    ///
    /// # Panics
    /// If an invariant of the protocol is violated, or the caller violates the order that [`Event`] requires.
    /// Continuing could lose acknowledged records.
    pub fn step(&mut self, now: Timestamp, event: Event, effects: &mut Effects) {
        let high_watermark_min = self.high_watermark_min(&event);
        let step = &mut Step { now, effects };
        match event {
            Event::RegistrationChanged { config, registration, brokers } => {
                if let Some(config) = config {
                    self.adopt_config(config, step);
                }
                self.on_registration_changed(registration, brokers, step);
            }
            Event::ReachabilityChanged { unreachable } => {
                self.partition.unreachable = unreachable;
                self.on_brokers_changed(step);
            }
            Event::AppendRequested(request) => self.on_append_requested(request, step),
            Event::Appended { id, base_offset, end_offset } => {
                self.on_appended(id, base_offset..end_offset, step);
            }
            Event::AppendDropped { id } => {
                self.take_append(id);
            }
            Event::AcknowledgedEarly(end_offset) => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.on_acknowledged_early(end_offset);
                }
            }
            Event::AppendedAsFollower { log_end_offset } => {
                self.on_appended_as_follower(log_end_offset, step);
            }
            Event::FollowerAppendDropped => self.on_follower_append_dropped(step),
            Event::Truncated { log_end_offset } => self.on_truncated(log_end_offset, step),
            Event::EpochsRebuilt(epochs) => self.on_epochs_rebuilt(epochs, step),
            Event::TieredCompared { continues } => self.on_tiered_compared(continues, step),
            Event::LackChanged { until } => self.on_lack_changed(until, step),
            Event::LogReplaced(log) => self.on_log_replaced(log),
            Event::Flushed(token) => self.on_flushed(token, step),
            Event::LogStartFlushed(offset) => self.on_log_start_flushed(offset, step),
            Event::FollowerFetched { id, fetch } => self.on_follower_fetched(id, &fetch, step),
            Event::FollowerFlushed(fetch) => self.on_follower_flushed(&fetch, step),
            Event::FollowerDisconnected(broker) => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.on_follower_disconnected(broker, &mut self.partition, step);
                }
            }
            Event::FetchCompleted { fetch, answer } => {
                if let Role::Follower(follower) = &mut self.role {
                    follower.on_fetch_answered(fetch, answer, &mut self.partition, step);
                }
            }
            Event::IsrProposalCompleted { proposal, answer } => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.on_proposal_answered(proposal, answer, &mut self.partition, step);
                }
            }
            Event::DeletionRequested(request) => self.on_deletion_requested(request, step),
            Event::Tick => match &mut self.role {
                Role::Leader(leader) => leader.on_tick(&mut self.partition, step),
                Role::Follower(follower) => follower.on_tick(&mut self.partition, step),
                Role::Unassigned | Role::Failed => {}
            },
            Event::LogFailed => self.on_log_failed(step),
        }
        self.check_invariants(high_watermark_min);
    }

    /// The lowest high watermark that is allowed after this step without an unclean election. It is below the
    /// current one only if the step replaces the log.
    fn high_watermark_min(&self, event: &Event) -> Offset {
        let high_watermark = self.partition.log.high_watermark;
        match (&self.partition.operation, event) {
            (Some(LogOperation::Discard(offset)), _) => high_watermark.min(*offset),
            (Some(LogOperation::RestartWithState(start)), _) => high_watermark.min(start.log_start_offset),
            (_, Event::LogReplaced(log)) => high_watermark.min(log.high_watermark),
            _ => high_watermark,
        }
    }

    fn on_epochs_rebuilt(&mut self, mut epochs: LeaderEpochCache, step: &mut Step<'_>) {
        let log = &mut self.partition.log;
        epochs.truncate_from_end(log.log_end_offset);
        epochs.truncate_from_start(log.log_start_offset);
        // A leader knows where its own epoch begins, also if that has no batches.
        if let (Role::Leader(_), Some(own)) = (&self.role, log.epochs.latest()) {
            epochs.truncate_from_end(own.start_offset);
            if !epochs.assign(own.epoch, own.start_offset) {
                return;
            }
        }
        log.epochs = epochs;
        if let Role::Follower(follower) = &mut self.role {
            follower.on_epochs_rebuilt(&mut self.partition, step);
        }
    }

    fn on_registration_changed(
        &mut self,
        registration: Registration,
        brokers: BrokerStates,
        step: &mut Step<'_>,
    ) {
        self.expect_no_operation();
        if matches!(self.role, Role::Failed) {
            return;
        }
        // Images arrive in order, so `brokers` is always current. `registration` may be older than the known
        // one, which a response of the controller can have advanced.
        self.partition.brokers = brokers.into();
        let known = self.partition.registration.as_ref();
        let (mut epoch_is_new, mut is_new) = (true, true);
        if let Some(known) = known {
            if registration.partition_epoch < known.partition_epoch {
                return self.on_brokers_changed(step);
            }
            if registration.leader_epoch < known.leader_epoch {
                let (known, received) = (known.leader_epoch, registration.leader_epoch);
                step.push(Effect::RaiseAlarm(Alarm::LeaderEpochWentBack { known, received }));
                return self.on_brokers_changed(step);
            }
            epoch_is_new = registration.leader_epoch > known.leader_epoch;
            is_new = registration.partition_epoch > known.partition_epoch;
        }
        if self.partition.accepted_minimum.is_some_and(|(epoch, _)| epoch <= registration.partition_epoch) {
            self.partition.accepted_minimum = None;
        }
        self.partition.registration = Some(registration.clone());
        if !registration.replicas.contains(&self.partition.broker) {
            return self.leave_role(Role::Unassigned, step);
        }
        if epoch_is_new || matches!(self.role, Role::Unassigned) {
            return self.take_role(&registration, step);
        }
        match &mut self.role {
            Role::Leader(leader) => {
                leader.on_registration_changed(&registration, is_new, &mut self.partition, step);
            }
            Role::Follower(follower) => follower.on_metadata(&mut self.partition, step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    fn on_brokers_changed(&mut self, step: &mut Step<'_>) {
        match &mut self.role {
            Role::Leader(leader) => leader.on_brokers_changed(&mut self.partition, step),
            Role::Follower(follower) => follower.on_metadata(&mut self.partition, step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    fn take_role(&mut self, registration: &Registration, step: &mut Step<'_>) {
        let me = self.partition.broker;
        let is_elected = self.may_lead(registration, step);
        let must_wait = is_elected && !self.partition.continues_tiered;
        self.partition.awaited_epoch = must_wait.then_some(registration.leader_epoch);
        if is_elected && !must_wait {
            self.lead(registration, step);
        } else {
            self.leave_role(Role::Unassigned, step);
            let leader = registration.leader.filter(|&leader| leader != me);
            let follower = Follower::following(leader, registration, &mut self.partition, step);
            self.role = Role::Follower(follower);
        }
    }

    fn lead(&mut self, registration: &Registration, step: &mut Step<'_>) {
        let (previous, source) = match std::mem::replace(&mut self.role, Role::Unassigned) {
            Role::Leader(leader) => (Some(*leader), None),
            Role::Follower(follower) => {
                let source = follower.leader;
                follower.stop(step);
                (None, source)
            }
            Role::Unassigned | Role::Failed => (None, None),
        };
        let leader = Leader::elected(registration, previous, source, &mut self.partition, step);
        self.role = Role::Leader(Box::new(leader));
    }

    /// Whether the metadata elects this process. An image from before its registration may still name the
    /// broker as leader of an epoch in which its log may have lost records that followers already have.
    fn may_lead(&self, registration: &Registration, step: &mut Step<'_>) -> bool {
        let partition = &self.partition;
        let me = partition.broker;
        let is_known = partition.brokers.get(me).is_some_and(|state| state.epoch == partition.broker_epoch);
        if registration.leader != Some(me) || !is_known {
            return false;
        }
        let epoch = registration.leader_epoch;
        let unused = partition.log.epochs.latest().is_none_or(|latest| latest.epoch < epoch);
        if !unused {
            step.push(Effect::RaiseAlarm(Alarm::EpochReused { epoch }));
        }
        unused
    }

    fn leave_role(&mut self, next: Role, step: &mut Step<'_>) {
        let leader_epoch = self.partition.leader_epoch();
        let append = AppendError::LeadershipLost { leader: self.partition.leader(), leader_epoch };
        match std::mem::replace(&mut self.role, next) {
            Role::Leader(leader) => leader.resign(append, DeletionError::NotLeader, step),
            Role::Follower(follower) => follower.stop(step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    /// Adopts the settings. Their effect on the high watermark and on pending requests is computed with the
    /// registration of the same image.
    fn adopt_config(&mut self, config: ReplicaConfig, step: &mut Step<'_>) {
        let is_new_mode = config.durability != self.partition.config.durability;
        self.partition.config = config;
        if is_new_mode && !matches!(self.role, Role::Failed) {
            self.partition.request_flush(step);
        }
    }

    fn on_append_requested(&mut self, request: AppendRequest, step: &mut Step<'_>) {
        self.expect_no_operation();
        let request = match &mut self.role {
            Role::Leader(leader) => leader.unless_held(request, step.now),
            Role::Unassigned | Role::Follower(_) | Role::Failed => Some(request),
        };
        let Some(request) = request else { return };
        match self.try_admit(&request, step.now) {
            Ok(()) => leader::begin_append(request, &mut self.partition, step),
            Err(rejection) => {
                step.push(Effect::CompleteAppend { id: request.id, outcome: Err(rejection) });
            }
        }
    }

    fn try_admit(&self, request: &AppendRequest, now: Timestamp) -> Result<(), AppendError> {
        let current = self.partition.leader_epoch();
        if let Role::Failed = self.role {
            return Err(AppendError::LogFailed { appended: false });
        }
        match request.leader_epoch {
            Some(requested) if requested < current => {
                return Err(AppendError::FencedLeaderEpoch { requested, current });
            }
            Some(requested) if requested > current => {
                return Err(AppendError::UnknownLeaderEpoch { requested, current });
            }
            _ => {}
        }
        match &self.role {
            Role::Leader(leader) => leader.admit(request, &self.partition, now),
            Role::Unassigned | Role::Follower(_) | Role::Failed => {
                Err(AppendError::NotLeader { leader: self.partition.leader(), leader_epoch: current })
            }
        }
    }

    fn take_append(&mut self, id: AppendId) -> AppendRequest {
        match self.partition.operation.take() {
            Some(LogOperation::Append(request)) if request.id == id => request,
            other => panic!("append {id:?} ends while {other:?} is under way"),
        }
    }

    fn on_appended(&mut self, id: AppendId, records: std::ops::Range<Offset>, step: &mut Step<'_>) {
        let request = self.take_append(id);
        let Role::Leader(leader) = &mut self.role else {
            panic!("one-leader-per-epoch: append {id:?} ends on a replica that does not lead");
        };
        leader.on_appended(request, records, &mut self.partition, step);
    }

    fn on_appended_as_follower(&mut self, log_end_offset: Offset, step: &mut Step<'_>) {
        let operation = self.partition.operation.take();
        let (Some(LogOperation::AppendAsFollower(records)), Role::Follower(follower)) =
            (&operation, &mut self.role)
        else {
            panic!("a follower's append ends while {operation:?} is under way");
        };
        assert_eq!(records.end_offset, log_end_offset, "the log took other records than the leader sent");
        follower.on_appended(records, &mut self.partition, step);
    }

    fn on_follower_append_dropped(&mut self, step: &mut Step<'_>) {
        let operation = self.partition.operation.take();
        let (
            Some(LogOperation::AppendAsFollower(_) | LogOperation::RestartWithState(_)),
            Role::Follower(follower),
        ) = (&operation, &mut self.role)
        else {
            panic!("a follower's append is dropped while {operation:?} is under way");
        };
        follower.back_off(step);
    }

    fn on_truncated(&mut self, log_end_offset: Offset, step: &mut Step<'_>) {
        let log = &mut self.partition.log;
        let old_high_watermark = log.high_watermark;
        match self.partition.operation.take() {
            Some(LogOperation::Truncate(target)) => {
                assert!(log_end_offset <= target, "truncated to {log_end_offset}, not to {target}");
                log.truncate_to(log_end_offset);
            }
            Some(LogOperation::Restart(offset) | LogOperation::Discard(offset)) => {
                assert_eq!(log_end_offset, offset, "the log restarts at another offset");
                log.restart_at(offset);
            }
            Some(LogOperation::RestartWithState(start)) if log_end_offset == start.offset => {
                log.restart_with_state(start);
            }
            Some(LogOperation::RestartWithState(start)) => {
                assert_eq!(log_end_offset, start.log_start_offset, "the log restarts at another offset");
                log.restart_at(log_end_offset);
                if let Role::Follower(follower) = &mut self.role {
                    follower.back_off(step);
                }
            }
            other => panic!("a truncation ends while {other:?} is under way"),
        }
        step.push(Effect::AdvanceLogEnd(log_end_offset));
        if let Role::Follower(follower) = &mut self.role {
            follower.on_truncated(old_high_watermark, &mut self.partition, step);
        }
    }

    fn on_flushed(&mut self, token: FlushToken, step: &mut Step<'_>) {
        let log = &mut self.partition.log;
        if token.generation != log.generation {
            // The flush began before a truncation: what it covered may have been dropped and written again.
            return;
        }
        assert!(
            token.end_offset <= log.log_end_offset,
            "offsets-in-order: flushed up to {token:?}, past {log:?}"
        );
        if !log.flushed_end_offset.advance_to(token.end_offset) {
            return;
        }
        match &mut self.role {
            Role::Leader(leader) => leader.on_flushed(&mut self.partition, step),
            Role::Follower(follower) => follower.on_flushed(&mut self.partition, step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    fn on_log_start_flushed(&mut self, offset: Offset, step: &mut Step<'_>) {
        let log = &mut self.partition.log;
        if !log.flushed_start_offset.advance_to(offset.min(log.log_start_offset)) {
            return;
        }
        match &mut self.role {
            Role::Leader(leader) => leader.complete_deletions(&self.partition, step),
            Role::Follower(follower) => follower.fetch_again(&mut self.partition, step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    fn on_follower_fetched(&mut self, id: FollowerFetchId, fetch: &FollowerFetch, step: &mut Step<'_>) {
        let checked = self.check_fetch(fetch);
        if let Role::Leader(leader) = &mut self.role {
            // KAFKA-8400: a fetch that fails a check does not show what the follower has.
            if checked.is_ok() {
                leader.on_follower_fetched(fetch, &mut self.partition, step);
            }
        }
        match checked {
            Ok(_) => leader::answer_fetch(id, fetch.offset, &self.partition, step),
            Err(rejection) => step.push(Effect::RejectFetch { id, rejection }),
        }
    }

    fn on_follower_flushed(&mut self, fetch: &FollowerFetch, step: &mut Step<'_>) {
        if self.check_fetch(fetch).is_ok()
            && let Role::Leader(leader) = &mut self.role
            && leader.followers.get(fetch.broker).is_some_and(|progress| progress.is_advanced_by(fetch))
        {
            leader.on_follower_fetched(fetch, &mut self.partition, step);
        }
    }

    /// Checks a follower's fetch again without recording it, for a response that was held until there is
    /// something to read.
    ///
    /// # Errors
    /// The first check that fails.
    pub fn check_fetch(&self, fetch: &FollowerFetch) -> Result<FetchBounds, FetchError> {
        let partition = &self.partition;
        let current = partition.leader_epoch();
        if fetch.leader_epoch < current {
            return Err(FetchError::FencedLeaderEpoch { current });
        }
        if fetch.leader_epoch > current {
            return Err(FetchError::UnknownLeaderEpoch { current });
        }
        match &self.role {
            Role::Failed => return Err(FetchError::LogFailed),
            Role::Unassigned | Role::Follower(_) => return Err(FetchError::NotLeader),
            Role::Leader(leader) if !leader.followers.contains(fetch.broker) => {
                return Err(FetchError::NotReplica);
            }
            Role::Leader(_) => {}
        }
        // `stale-fetch-ignored`: a broker epoch newer than the known metadata may read, but may not join the
        // in-sync set yet.
        if let Some(state) = partition.brokers.get(fetch.broker)
            && fetch.broker_epoch < state.epoch
        {
            return Err(FetchError::StaleBrokerEpoch { current: state.epoch });
        }
        leader::check_offset(fetch, partition)?;
        Ok(partition.fetch_bounds(fetch.offset))
    }

    fn on_deletion_requested(&mut self, request: DeletionRequest, step: &mut Step<'_>) {
        self.expect_no_operation();
        let rejection = match &mut self.role {
            Role::Leader(leader) => {
                return leader.on_deletion_requested(request, &mut self.partition, step);
            }
            Role::Failed => DeletionError::LogFailed,
            Role::Unassigned | Role::Follower(_) => DeletionError::NotLeader,
        };
        if let Some(id) = request.id {
            step.push(Effect::CompleteDeletion { id, outcome: Err(rejection) });
        }
    }

    fn on_log_failed(&mut self, step: &mut Step<'_>) {
        if let Some(LogOperation::Append(request)) = self.partition.operation.take() {
            let outcome = Err(AppendError::LogFailed { appended: true });
            step.push(Effect::CompleteAppend { id: request.id, outcome });
        }
        match std::mem::replace(&mut self.role, Role::Failed) {
            Role::Leader(leader) => {
                leader.resign(AppendError::LogFailed { appended: true }, DeletionError::LogFailed, step);
            }
            Role::Follower(follower) => follower.stop(step),
            Role::Unassigned | Role::Failed => {}
        }
    }

    fn expect_no_operation(&self) {
        let operation = &self.partition.operation;
        assert!(operation.is_none(), "the caller has not finished {operation:?}");
    }
}
