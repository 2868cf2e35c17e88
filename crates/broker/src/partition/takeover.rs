//! Makes a log continue after records that only the object store has.
//!
//! A follower restarts its log with the epochs and producers that its leader sends. An elected replica that
//! lacks tiered records waits until `storage/repair/takeover.rs` has changed its log through a [`Takeover`].

use klamm_log::{CutState, Log, LogError, TakeoverError};
use klamm_replica::{Event, FetchResponse, TieredStart};
use klamm_types::{LeaderEpoch, Offset, TierPointer, Timestamp};

use super::step_io::StepIo;
use super::{PartitionHandle, State, position_of};

/// The election in which a replica waits for tiered records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Takeover {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) tiered: TierPointer,
}

/// Whether a replica may lead after a change of its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    Partial,
    Complete,
}

impl Takeover {
    /// Returns `None` unless the replica is elected and waits for tiered records.
    pub(crate) fn of(partition: &PartitionHandle) -> Option<Self> {
        let role = partition.role.load();
        let tiered = partition.tier_pointer().filter(|_| role.awaits_tiered_records)?;
        Some(Self { epoch: role.leader_epoch, tiered })
    }

    /// Runs `change` on the log, under the partition's lock. Returns false, without running it, if the
    /// election or the pointer has changed. Waits for the disk.
    pub(crate) fn change_log(
        self,
        partition: &PartitionHandle,
        change: impl FnOnce(&Log, Timestamp) -> Result<Progress, TakeoverError> + Send + 'static,
    ) -> Result<bool, TakeoverError> {
        let changed = partition.write(move |this, state| {
            if !state.replica.awaits_tiered_records() || Self::of(this) != Some(self) {
                return Ok(false);
            }
            let log = &this.shared.log;
            let progress = change(log, this.wall());
            // The replica must learn the new offsets even after an error, which may have left the log empty.
            let event = match position_of(log) {
                Ok(position) if log.log_dir().check().is_ok() => Event::LogReplaced(position),
                _ => Event::LogFailed,
            };
            this.run_event(state, event);
            if progress? == Progress::Complete {
                this.run_event(state, Event::TieredCompared { continues: true });
                log.set_retention(state.replica.is_leader());
            }
            Ok(true)
        });
        changed.unwrap_or(Ok(false))
    }
}

impl PartitionHandle {
    /// Parses the state that a leader has sent, before the lock is taken. It counts as no response if it
    /// is damaged, or if this follower has not seen the records before it in the store.
    pub(super) fn tiered_answer(&self, state: &[u8], log_start_offset: Offset) -> (FetchResponse, StepIo) {
        match CutState::from_bytes(state) {
            Ok(state) if !self.may_restart_at(state.offset(), log_start_offset) => {
                (FetchResponse::Unreachable, StepIo::default())
            }
            Ok(state) => {
                let start =
                    TieredStart { log_start_offset, offset: state.offset(), epochs: state.epochs().clone() };
                (FetchResponse::Tiered(start), StepIo::restarting(state))
            }
            Err(error) => {
                self.context.metrics.alarms.add(1);
                tracing::warn!(partition = %self.partition, %error, "leader sent a corrupt state");
                (FetchResponse::Unreachable, StepIo::default())
            }
        }
    }

    pub(super) fn restart_with_state(&self, log_start: Offset, io: &mut StepIo) -> Event {
        let Some(state) = io.state.take() else { return Event::FollowerAppendDropped };
        let log = &self.shared.log;
        let before = (log.log_start_offset(), log.log_end_offset());
        let dropped = log.local_start_offset()..log.log_end_offset();
        let dropped_bytes = log.size_bytes();
        match log.restart_with_state(log_start, &state, self.wall()) {
            Ok(()) => {
                tracing::info!(
                    partition = %self.partition, offset = %state.offset(), %log_start, ?dropped, dropped_bytes,
                    "log restarts after records that are in the object store"
                );
                Event::Truncated { log_end_offset: state.offset() }
            }
            Err(LogError::Storage(error)) if error.is_full() && log.log_dir().check().is_ok() => {
                if !self.mark_disk_full() {
                    tracing::warn!(partition = %self.partition, %error, "cannot store the leader's state");
                }
                let after = (log.log_start_offset(), log.log_end_offset());
                match after == before && after != (log_start, log_start) {
                    true => Event::FollowerAppendDropped,
                    false => Event::Truncated { log_end_offset: log_start },
                }
            }
            Err(error) => self.fail("restart the log with the leader's state", &error),
        }
    }

    /// Runs `event`, a new registration. If it elects this replica, the log is compared with the object store
    /// first.
    pub(super) fn apply_registration(&self, state: &mut State, event: Event) {
        let replica = &state.replica;
        let awaits = replica.awaits_tiered_records();
        let may_elect = matches!(&event, Event::RegistrationChanged { registration, .. }
            if registration.leader == Some(self.context.node)
                && (!replica.is_leader() || registration.leader_epoch > replica.leader_epoch()));
        let continues = || self.tier_pointer().is_none_or(|tiered| self.shared.log.continues_tiered(&tiered));
        let Some(continues) =
            may_elect.then(continues).filter(|continues| *continues != replica.continues_tiered())
        else {
            return self.run_event(state, event);
        };
        let compared = Event::TieredCompared { continues };
        // A replica that waits must not begin to lead in an epoch that this registration ends.
        let events = if awaits { [event, compared] } else { [compared, event] };
        for event in events {
            self.run_event(state, event);
        }
    }
}
