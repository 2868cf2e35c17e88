//! Converts operations on the state of share partitions, and their results, to gRPC messages and back.

use bytes::Bytes;
use klamm_coordinator::share::state::{StateOperation, StateOutcome, pack_batches, unpack_batches};
use klamm_coordinator::share::{ShareKey, ShareState, StateError, StateSummary, StateWrite};
use klamm_pb::share::v1 as pb;
use klamm_pb::share::v1::state_operation::Kind;
use klamm_pb::share::v1::state_result::Outcome;
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

pub(super) fn operation_to_pb(key: &ShareKey, operation: &StateOperation) -> pb::StateOperation {
    let mut state = pb::State::default();
    let mut issued = None;
    let kind = match operation {
        StateOperation::Initialize { state_epoch, start_offset, issued_at } => {
            issued = *issued_at;
            state.state_epoch = *state_epoch;
            state.start_offset = start_offset.map(|offset| offset.0);
            Kind::Initialize
        }
        StateOperation::Read(leader_epoch) => {
            state.leader_epoch = leader_epoch.0;
            Kind::Read
        }
        StateOperation::Write(write) => {
            state = pb::State {
                state_epoch: write.state_epoch,
                initialized_at: write.initialized_at.map(|time| time.0),
                leader_epoch: write.leader_epoch.0,
                start_offset: Some(write.start_offset.0),
                complete_count: write.complete_count,
                batches: pack_batches(&write.batches).into(),
            };
            Kind::Write
        }
        StateOperation::Delete { issued_at } => {
            issued = *issued_at;
            Kind::Delete
        }
        StateOperation::Summarize => Kind::Summarize,
    };
    pb::StateOperation {
        kind: kind.into(),
        group: key.group.to_string(),
        topic_id: Bytes::copy_from_slice(&key.topic_id.0),
        partition: key.partition.0,
        state: Some(state),
        issued_at: issued.map(|time| time.0),
    }
}

/// Returns `None` if the message is malformed, or of an unknown kind.
pub(in crate::share) fn operation_from_pb(message: pb::StateOperation) -> Option<(ShareKey, StateOperation)> {
    let key = ShareKey {
        group: message.group.into(),
        topic_id: TopicId(message.topic_id[..].try_into().ok()?),
        partition: PartitionId(message.partition),
    };
    let state = message.state?;
    let start_offset = state.start_offset.map(Offset);
    let leader_epoch = LeaderEpoch(state.leader_epoch);
    let issued_at = message.issued_at.map(Timestamp);
    let operation = match Kind::try_from(message.kind).ok()? {
        Kind::Initialize => {
            StateOperation::Initialize { state_epoch: state.state_epoch, start_offset, issued_at }
        }
        Kind::Read => StateOperation::Read(leader_epoch),
        Kind::Write => StateOperation::Write(StateWrite {
            state_epoch: state.state_epoch,
            initialized_at: state.initialized_at.map(Timestamp),
            leader_epoch,
            start_offset: start_offset?,
            complete_count: state.complete_count,
            batches: unpack_batches(&state.batches)?,
        }),
        Kind::Delete => StateOperation::Delete { issued_at },
        Kind::Summarize => StateOperation::Summarize,
    };
    Some((key, operation))
}

pub(in crate::share) fn result_to_pb(result: Result<StateOutcome, StateError>) -> pb::StateResult {
    let mut state = None;
    let outcome = match result {
        Ok(StateOutcome::Done) => Outcome::Done,
        Ok(StateOutcome::State(stored)) => {
            state = Some(pb::State {
                state_epoch: stored.state_epoch,
                initialized_at: Some(stored.initialized_at.0),
                start_offset: stored.start_offset.map(|offset| offset.0),
                batches: pack_batches(&stored.batches).into(),
                ..pb::State::default()
            });
            Outcome::State
        }
        Ok(StateOutcome::Summary(summary)) => {
            state = summary.map(|summary| pb::State {
                state_epoch: summary.state_epoch,
                leader_epoch: summary.leader_epoch.0,
                start_offset: summary.start_offset.map(|offset| offset.0),
                complete_count: summary.complete_count,
                ..pb::State::default()
            });
            Outcome::Summary
        }
        Err(StateError::FencedLeaderEpoch) => Outcome::FencedLeaderEpoch,
        Err(StateError::FencedStateEpoch) => Outcome::FencedStateEpoch,
        Err(StateError::NotInitialized) => Outcome::NotInitialized,
        Err(StateError::UnknownPartition) => Outcome::UnknownPartition,
        Err(StateError::Invalid) => Outcome::Invalid,
        Err(StateError::Unavailable) => Outcome::Retry,
    };
    pb::StateResult { outcome: outcome.into(), state }
}

pub(super) fn result_from_pb(message: pb::StateResult) -> Result<StateOutcome, StateError> {
    match message.outcome() {
        Outcome::Done => Ok(StateOutcome::Done),
        Outcome::State => message
            .state
            .as_ref()
            .and_then(stored_state)
            .map(StateOutcome::State)
            .ok_or(StateError::Unavailable),
        Outcome::Summary => Ok(StateOutcome::Summary(message.state.map(|state| StateSummary {
            state_epoch: state.state_epoch,
            leader_epoch: LeaderEpoch(state.leader_epoch),
            start_offset: state.start_offset.map(Offset),
            complete_count: state.complete_count,
        }))),
        Outcome::FencedLeaderEpoch => Err(StateError::FencedLeaderEpoch),
        Outcome::FencedStateEpoch => Err(StateError::FencedStateEpoch),
        Outcome::NotInitialized => Err(StateError::NotInitialized),
        Outcome::UnknownPartition => Err(StateError::UnknownPartition),
        Outcome::Invalid => Err(StateError::Invalid),
        Outcome::Retry => Err(StateError::Unavailable),
    }
}

fn stored_state(state: &pb::State) -> Option<ShareState> {
    Some(ShareState {
        state_epoch: state.state_epoch,
        initialized_at: Timestamp(state.initialized_at?),
        start_offset: state.start_offset.map(Offset),
        batches: unpack_batches(&state.batches)?,
    })
}

#[cfg(test)]
mod tests {
    use klamm_coordinator::share::{DeliveryState, StateBatch};

    use super::*;

    fn batches() -> Vec<StateBatch> {
        let due = Some(Timestamp(9));
        vec![StateBatch {
            first: Offset(7),
            last: Offset(8),
            state: DeliveryState::Available,
            delivery_count: 2,
            due,
        }]
    }

    #[test]
    fn operations_survive_a_round_trip() {
        let key = ShareKey { group: "g".into(), topic_id: TopicId([3; 16]), partition: PartitionId(4) };
        let write = StateWrite {
            state_epoch: 1,
            initialized_at: Some(Timestamp(2)),
            leader_epoch: LeaderEpoch(3),
            start_offset: Offset(4),
            complete_count: 5,
            batches: batches(),
        };
        for operation in [
            StateOperation::Initialize { state_epoch: 1, start_offset: None, issued_at: None },
            StateOperation::Initialize {
                state_epoch: 1,
                start_offset: Some(Offset::ZERO),
                issued_at: Some(Timestamp(6)),
            },
            StateOperation::Read(LeaderEpoch(3)),
            StateOperation::Write(write),
            StateOperation::Delete { issued_at: Some(Timestamp(7)) },
            StateOperation::Summarize,
        ] {
            assert_eq!(operation_from_pb(operation_to_pb(&key, &operation)), Some((key.clone(), operation)));
        }
    }

    #[test]
    fn results_survive_a_round_trip() {
        let start_offset = Some(Offset(3));
        let state =
            ShareState { state_epoch: 1, initialized_at: Timestamp(2), start_offset, batches: batches() };
        let summary =
            StateSummary { state_epoch: 1, leader_epoch: LeaderEpoch(2), start_offset, complete_count: 4 };
        for result in [
            Ok(StateOutcome::Done),
            Ok(StateOutcome::State(state)),
            Ok(StateOutcome::Summary(None)),
            Ok(StateOutcome::Summary(Some(summary))),
            Err(StateError::FencedLeaderEpoch),
            Err(StateError::FencedStateEpoch),
            Err(StateError::NotInitialized),
            Err(StateError::UnknownPartition),
            Err(StateError::Invalid),
            Err(StateError::Unavailable),
        ] {
            assert_eq!(result_from_pb(result_to_pb(result.clone())), result);
        }
    }
}
