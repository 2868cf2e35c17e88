//! Suspends a replica while one of its steps is stuck on a hung disk, and resumes it afterwards.
//!
//! A *step* is the handling of one event by the replica's state machine. It holds the partition's lock while
//! it writes to the log, and other callers do not wait for a hung disk. When one of them gives up, the
//! replica can no longer learn that it has lost its leadership, so it must stop serving. [`Suspension`] keeps
//! the inputs that arrive meanwhile. The broker's `partition/lock.rs` and the simulation run it.

use std::collections::{BTreeSet, VecDeque};

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, Timestamp};

use crate::event::{FetchId, FetchResponse, FollowerFetch, IsrResponse, ProposalId};
use crate::registration::{BrokerStates, Registration, ReplicaConfig};

/// An input that a partition must not lose, because its sender neither gets an error nor repeats it.
///
/// The caller turns an input into [`Event`](crate::Event)s only when it holds the partition's lock, since
/// these depend on the state of the log at that time. `R` holds the records of a fetch response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input<R> {
    /// The partition or one of its brokers changed in a new metadata image. All fields are from that image.
    ImageApplied { config: ReplicaConfig, registration: Registration, brokers: BrokerStates },
    /// The broker has registered again, so the replica starts again without a role.
    BrokerEpochChanged(BrokerEpoch),
    /// The broker cannot reach exactly these active brokers.
    ReachabilityChanged(BTreeSet<BrokerId>),
    /// More of the log is on disk. The log knows how much.
    Flushed,
    /// A follower repeated its fetch with a higher flushed offset.
    FollowerFlushed(FollowerFetch),
    /// The log or its directory is out of service.
    LogFailed,
    /// A fetch of this replica got a result.
    FetchCompleted { fetch: FetchId, answer: FetchResponse, records: R },
    /// A proposal of this replica got a result.
    IsrProposalCompleted { proposal: ProposalId, answer: IsrResponse },
    /// The remote records before `offset` have expired. Only the leader of `leader_epoch` raises its log
    /// start.
    RemoteRecordsExpired { leader_epoch: LeaderEpoch, offset: Offset },
    /// The timer that was set for this time has expired.
    TimerExpired(Timestamp),
    /// The partition is no longer assigned to this broker. The registration is `None` if it was deleted.
    Closed(Option<Registration>),
}

impl<R> Input<R> {
    /// Whether `earlier` may be dropped, because this input is a newer value of the same state.
    ///
    /// Exactly the inputs that can arrive any number of times replace each other. The others occur once, or
    /// answer a request of the replica, which makes no requests while it is stuck.
    fn replaces(&self, earlier: &Self) -> bool {
        match self {
            Self::FollowerFlushed(new) => {
                matches!(earlier, Self::FollowerFlushed(old) if old.broker == new.broker)
            }
            Self::ImageApplied { .. }
            | Self::BrokerEpochChanged(_)
            | Self::ReachabilityChanged(_)
            | Self::Flushed
            | Self::LogFailed => std::mem::discriminant(self) == std::mem::discriminant(earlier),
            Self::FetchCompleted { .. }
            | Self::IsrProposalCompleted { .. }
            | Self::RemoteRecordsExpired { .. }
            | Self::TimerExpired(_)
            | Self::Closed(_) => false,
        }
    }
}

/// Why a caller gave up waiting for the partition, or that it holds the partition's lock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SuspensionEvent<R> {
    /// A caller gave up because the disk is hung, and returns an error for its request.
    RequestFailed,
    /// A caller gave up because the disk is hung, and leaves its input for later.
    InputBlocked(Input<R>),
    /// A caller holds the lock, and no step is under way.
    LockHeld,
}

/// What the caller must do after a [`SuspensionEvent`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub enum SuspensionEffect<R> {
    /// Publish that the partition has no leader, and fail the appends that wait for an acknowledgement.
    StopServing,
    /// Handle this deferred input, then report [`SuspensionEvent::LockHeld`] again.
    Handle(Input<R>),
    /// Publish the replica's role again. The caller may then run its own step.
    Serve,
}

/// Whether a replica serves, and the inputs that wait while it does not.
///
/// | event \ state | serving | suspended, inputs wait | suspended, no input waits |
/// |---|---|---|---|
/// | `RequestFailed` | `StopServing`, suspended | `StopServing` | `StopServing` |
/// | `InputBlocked` | defers, `StopServing`, suspended | defers, `StopServing` | defers, `StopServing` |
/// | `LockHeld` | `Serve` | `Handle` the oldest | `Serve`, serving |
///
/// `StopServing` is repeated because a step that was stuck may have published a role in between.
///
/// # Invariants
/// - `suspended-until-current`: a replica serves again, and handles new requests, only after it has handled
///   all deferred inputs. A deposed leader therefore never resumes as leader.
/// - `deferred-in-order`: deferred inputs are handled once, in the order of their arrival. An input is
///   dropped only for a later one that replaces it, and the later one keeps its own place.
/// - `deferred-is-bounded`: no waiting input replaces another, so their number does not grow with the length
///   of the hang.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Suspension<R> {
    /// The inputs that wait, oldest first; `None` while the replica serves.
    deferred: Option<VecDeque<Input<R>>>,
}

impl<R> Default for Suspension<R> {
    fn default() -> Self {
        Self { deferred: None }
    }
}

impl<R> Suspension<R> {
    pub const fn is_suspended(&self) -> bool {
        self.deferred.is_some()
    }

    /// Handles `event`. The caller must publish the role that an effect asks for before the next event, or an
    /// old `Serve` could overwrite a newer `StopServing`.
    pub fn step(&mut self, event: SuspensionEvent<R>) -> SuspensionEffect<R> {
        match event {
            SuspensionEvent::RequestFailed => {
                self.deferred.get_or_insert_default();
                SuspensionEffect::StopServing
            }
            SuspensionEvent::InputBlocked(input) => {
                let deferred = self.deferred.get_or_insert_default();
                deferred.retain(|earlier| !input.replaces(earlier));
                deferred.push_back(input);
                SuspensionEffect::StopServing
            }
            SuspensionEvent::LockHeld => match self.deferred.as_mut().and_then(VecDeque::pop_front) {
                Some(input) => SuspensionEffect::Handle(input),
                None => {
                    self.deferred = None;
                    SuspensionEffect::Serve
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::PartitionEpoch;

    use super::SuspensionEffect::{Handle, Serve, StopServing};
    use super::SuspensionEvent::{InputBlocked, LockHeld, RequestFailed};
    use super::*;
    use crate::registration::LeaderRecovery;

    fn timer(at: i64) -> Input<()> {
        Input::TimerExpired(Timestamp(at))
    }

    fn image(epoch: i32) -> Input<()> {
        let registration = Registration {
            replicas: vec![BrokerId(1)],
            leader: None,
            in_sync_replicas: BTreeSet::new(),
            has_elr: false,
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: PartitionEpoch(epoch),
            recovery: LeaderRecovery::Recovered,
            last_unclean_epoch: None,
            transfer: None,
        };
        Input::ImageApplied { config: ReplicaConfig::default(), registration, brokers: BrokerStates::new() }
    }

    fn follower_flushed(broker: i32, offset: i32) -> Input<()> {
        Input::FollowerFlushed(FollowerFetch {
            broker: BrokerId(broker),
            broker_epoch: BrokerEpoch(1),
            leader_epoch: LeaderEpoch(1),
            offset: Offset(1_000),
            flushed_offset: Offset(offset.into()),
            last_epoch: LeaderEpoch(1),
            log_start_offset: Offset::ZERO,
            flushed_start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            lacks_until: Offset::ZERO,
        })
    }

    /// Defers `inputs`, and returns those that are handled before the replica serves again.
    fn handled(inputs: impl IntoIterator<Item = Input<()>>) -> Vec<Input<()>> {
        let mut suspension = Suspension::default();
        for input in inputs {
            assert_eq!(suspension.step(InputBlocked(input)), StopServing);
        }
        let mut handled = Vec::new();
        while let Handle(input) = suspension.step(LockHeld) {
            handled.push(input);
        }
        assert!(!suspension.is_suspended());
        handled
    }

    #[test]
    fn each_event_has_its_effect_in_each_state() {
        let state = |timers: Option<&[i64]>| Suspension {
            deferred: timers.map(|timers| timers.iter().copied().map(timer).collect()),
        };
        let serving = || state(None);
        let suspended = |timers: &[i64]| state(Some(timers));
        for (mut suspension, event, effect, after) in [
            (serving(), RequestFailed, StopServing, suspended(&[])),
            (serving(), InputBlocked(timer(2)), StopServing, suspended(&[2])),
            (serving(), LockHeld, Serve, serving()),
            (suspended(&[1]), RequestFailed, StopServing, suspended(&[1])),
            (suspended(&[1]), InputBlocked(timer(2)), StopServing, suspended(&[1, 2])),
            (suspended(&[1, 2]), LockHeld, Handle(timer(1)), suspended(&[2])),
            // The replica stays suspended while it handles the last input, whose write may hang too.
            (suspended(&[1]), LockHeld, Handle(timer(1)), suspended(&[])),
            (suspended(&[]), RequestFailed, StopServing, suspended(&[])),
            (suspended(&[]), InputBlocked(timer(2)), StopServing, suspended(&[2])),
            (suspended(&[]), LockHeld, Serve, serving()),
        ] {
            let case = format!("{event:?} in {suspension:?}");
            assert_eq!(suspension.step(event), effect, "{case}");
            assert_eq!(suspension, after, "{case}");
        }
    }

    #[test]
    fn only_a_newer_value_of_the_same_state_replaces_an_input() {
        let fetched = |id| Input::FetchCompleted {
            fetch: FetchId(id),
            answer: FetchResponse::Unreachable,
            records: (),
        };
        let proposed =
            |id| Input::IsrProposalCompleted { proposal: ProposalId(id), answer: IsrResponse::Lost };
        let expired = |at| Input::RemoteRecordsExpired { leader_epoch: LeaderEpoch(1), offset: Offset(at) };
        let unreachable = |broker| Input::ReachabilityChanged([BrokerId(broker)].into());
        let table = [
            (image(1), image(2), true),
            (Input::BrokerEpochChanged(BrokerEpoch(1)), Input::BrokerEpochChanged(BrokerEpoch(2)), true),
            (unreachable(2), unreachable(3), true),
            (Input::Flushed, Input::Flushed, true),
            (Input::LogFailed, Input::LogFailed, true),
            (follower_flushed(2, 1), follower_flushed(2, 2), true),
            (follower_flushed(3, 1), follower_flushed(4, 1), false),
            (fetched(1), fetched(2), false),
            (proposed(1), proposed(2), false),
            (expired(1), expired(2), false),
            (timer(1), timer(2), false),
            (Input::Closed(None), Input::Closed(None), false),
        ];
        for (row, (earlier, _, is_replaced)) in table.iter().enumerate() {
            for (other_row, (_, later, _)) in table.iter().enumerate() {
                let both = [earlier.clone(), later.clone()];
                let dropped = usize::from(*is_replaced && row == other_row);
                assert_eq!(handled(both.clone()), both[dropped..]);
            }
        }
    }

    #[test]
    fn a_long_hang_keeps_the_last_of_repeated_inputs_in_its_own_place() {
        let repeated = (0..1_000).flat_map(|round| [follower_flushed(2 + round % 2, round), image(round)]);
        assert_eq!(
            handled([timer(1)].into_iter().chain(repeated).chain([timer(2)])),
            [timer(1), follower_flushed(2, 998), follower_flushed(3, 999), image(999), timer(2)]
        );
    }
}
