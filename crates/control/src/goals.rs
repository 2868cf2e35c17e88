//! How the planner's goals and pins are written to the metadata. The planner and operators' reassignments
//! both change them.

use klamm_metadata::{
    ConfigResource, Goal, METADATA_VERSION, MetadataImage, MetadataRecord, PLANNER_LEVEL, PlannerFlags,
};

/// Whether `metadata.version` is high enough to store goals and [`PlannerFlags`].
pub fn is_available(image: &MetadataImage) -> bool {
    image.features.level(METADATA_VERSION) >= PLANNER_LEVEL
}

/// Returns the record that stores a goal.
pub(crate) fn store(goal: Goal) -> MetadataRecord {
    MetadataRecord::ConfigChanged {
        resource: ConfigResource::Planner,
        key: goal.key(),
        value: Some(goal.value()),
    }
}

/// Returns the record that removes a goal.
pub(crate) fn withdraw(goal: Goal) -> MetadataRecord {
    MetadataRecord::ConfigChanged { resource: ConfigResource::Planner, key: goal.key(), value: None }
}

/// Returns the flags of a partition whose replicas an operator has chosen. The planner moves such a *pinned*
/// partition only if it must.
pub(crate) fn pinned(image: &MetadataImage) -> PlannerFlags {
    PlannerFlags { is_pinned: is_available(image), planned_move: None }
}
