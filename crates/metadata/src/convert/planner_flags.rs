//! Converts the planner's flags of a partition to and from their protobuf message.

use klamm_pb::metadata::v1 as pb;

use super::RecordError;
use crate::{MoveReason, PlannerFlags};

const REASONS: [(MoveReason, pb::MoveReason); 6] = [
    (MoveReason::Drain, pb::MoveReason::Drain),
    (MoveReason::Rebuild, pb::MoveReason::Rebuild),
    (MoveReason::Factor, pb::MoveReason::Factor),
    (MoveReason::Rack, pb::MoveReason::Rack),
    (MoveReason::Disk, pb::MoveReason::Disk),
    (MoveReason::Balance, pb::MoveReason::Balance),
];

pub(super) fn to_pb(flags: PlannerFlags) -> pb::PlannerMarks {
    let row = REASONS.iter().find(|(reason, _)| Some(*reason) == flags.planned_move);
    pb::PlannerMarks { is_pinned: flags.is_pinned, planned_move: row.map(|(_, stored)| i32::from(*stored)) }
}

pub(super) fn from_pb(message: pb::PlannerMarks) -> Result<PlannerFlags, RecordError> {
    let reason = |number: i32| {
        let row = REASONS.iter().find(|(_, stored)| i32::from(*stored) == number);
        row.map(|(reason, _)| *reason)
            .ok_or(RecordError::BadField { field: "planned_move", value: number.into() })
    };
    Ok(PlannerFlags {
        is_pinned: message.is_pinned,
        planned_move: message.planned_move.map(reason).transpose()?,
    })
}
