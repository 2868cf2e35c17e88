//! The inputs that a partition must not lose, such as new metadata, flushes and timers, and their handling.
//!
//! Each entry point only submits an [`Input`]. The partition handles it under its lock: at once, or after a
//! hung disk has responded again (see `lock.rs`).

use std::collections::BTreeSet;

use klamm_replica::{
    BrokerStates, DeletionRequest, Event, FetchResponse, Input, Registration, Replica, ReplicaConfig,
};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Timestamp};

use super::step_io::StepIo;
use super::{PartitionHandle, State, position_of};

impl PartitionHandle {
    /// Applies a new image in which the partition or one of its brokers changed. `config` is from that image.
    pub(crate) fn on_image(&self, config: ReplicaConfig, registration: Registration, brokers: BrokerStates) {
        self.submit(Input::ImageApplied { config, registration, brokers });
    }

    /// Starts the replica again after the broker has registered under `epoch`. The old role is void, so
    /// waiting requests fail as after a lost leadership.
    pub(crate) fn reset_for_epoch(&self, epoch: BrokerEpoch) {
        self.submit(Input::BrokerEpochChanged(epoch));
    }

    /// Sets the active brokers that this one cannot reach.
    pub(crate) fn set_unreachable(&self, unreachable: &BTreeSet<BrokerId>) {
        self.submit(Input::ReachabilityChanged(unreachable.clone()));
    }

    /// Closes the partition, which is no longer assigned to this broker. `registration` is `None` if the
    /// partition was deleted.
    pub(crate) fn close(&self, registration: Option<Registration>) {
        self.submit(Input::Closed(registration));
    }

    /// Takes the replica out of service until the broker restarts, because its log directory has failed.
    /// Waiting requests fail.
    pub(crate) fn on_log_failed(&self) {
        self.submit(Input::LogFailed);
    }

    /// Raises the log start after remote records have expired or a mirror's source has deleted records, if this
    /// replica still leads in `leader_epoch`.
    pub(crate) fn advance_log_start(&self, leader_epoch: LeaderEpoch, offset: Offset) {
        self.submit(Input::RemoteRecordsExpired { leader_epoch, offset });
    }

    pub(super) fn handle(&self, state: &mut State, input: Input<StepIo>) {
        match input {
            Input::ImageApplied { config, registration, brokers } => {
                self.apply_image(state, config, registration, brokers);
            }
            Input::BrokerEpochChanged(epoch) => self.restart_replica(state, epoch),
            Input::ReachabilityChanged(unreachable) => {
                if *state.replica.unreachable() != unreachable {
                    self.run_event(state, Event::ReachabilityChanged { unreachable });
                }
            }
            Input::Flushed => self.report_flushed(state),
            Input::FollowerFlushed(fetch) => self.run_event(state, Event::FollowerFlushed(fetch)),
            Input::LogFailed => self.run_event(state, Event::LogFailed),
            Input::FetchCompleted { fetch, mut answer, mut records } => {
                if let FetchResponse::Records(fetched) = &answer
                    && !self.admit_records(state, fetched, &mut records)
                {
                    answer = FetchResponse::Unreachable;
                }
                self.run(state, Event::FetchCompleted { fetch, answer }, &mut records);
            }
            Input::IsrProposalCompleted { proposal, answer } => {
                self.run_event(state, Event::IsrProposalCompleted { proposal, answer });
            }
            Input::RemoteRecordsExpired { leader_epoch, offset } => {
                if state.replica.is_leader() && state.replica.leader_epoch() == leader_epoch {
                    let request = DeletionRequest { id: None, offset, deadline: self.now() };
                    self.run_event(state, Event::DeletionRequested(request));
                }
            }
            Input::TimerExpired(at) => self.tick(state, at),
            Input::Closed(registration) => {
                state.closed = true;
                self.give_up_role(state, registration);
            }
        }
    }

    fn apply_image(
        &self,
        state: &mut State,
        config: ReplicaConfig,
        registration: Registration,
        brokers: BrokerStates,
    ) {
        if state.closed {
            return;
        }
        let config = (state.config != config).then_some(config);
        state.config = config.unwrap_or(state.config);
        self.maybe_discard_copy(state, registration.leader_epoch);
        self.update_lack(state);
        self.apply_registration(state, Event::RegistrationChanged { config, registration, brokers });
        self.shared.log.set_retention(state.replica.is_leader());
        self.adopt_log_start(state);
    }

    fn restart_replica(&self, state: &mut State, epoch: BrokerEpoch) {
        if state.replica.is_failed() || state.replica.broker_epoch() == epoch {
            return;
        }
        self.give_up_role(state, None);
        match position_of(&self.shared.log) {
            Ok(position) => {
                state.replica = Replica::new(self.context.node, epoch, state.config, position);
                self.publish_role(state);
            }
            Err(error) => {
                tracing::error!(
                    partition = %self.partition, %error,
                    "log offsets are inconsistent; the replica goes offline"
                );
                self.run_event(state, Event::LogFailed);
            }
        }
    }

    fn report_flushed(&self, state: &mut State) {
        // The offset is read under the lock, since the end that the flusher saw may have been truncated
        // since.
        let mut token = state.replica.flush_token();
        token.end_offset = self.shared.log.flushed_end_offset();
        self.run_event(state, Event::Flushed(token));
        self.adopt_log_start(state);
        let start = self.shared.log.flushed_start_offset();
        if start > state.replica.log().flushed_start_offset() {
            self.run_event(state, Event::LogStartFlushed(start));
        }
    }

    fn tick(&self, state: &mut State, at: Timestamp) {
        if state.wakeup == Some(at) {
            state.wakeup = None;
        }
        state.ticked_at = self.now();
        self.run_event(state, Event::Tick);
    }

    /// Ends the replica's role, and responds to all waiting requests.
    pub(super) fn give_up_role(&self, state: &mut State, registration: Option<Registration>) {
        let Some(known) = state.replica.registration() else { return };
        let node = self.context.node;
        let registration = registration.filter(|new| !new.replicas.contains(&node)).unwrap_or_else(|| {
            let mut gone = known.clone();
            gone.replicas.retain(|replica| *replica != node);
            gone.in_sync_replicas.remove(&node);
            gone.leader = None;
            gone
        });
        let brokers = BrokerStates::new();
        self.run_event(state, Event::RegistrationChanged { config: None, registration, brokers });
    }
}
