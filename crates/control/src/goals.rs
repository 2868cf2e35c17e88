//! How the planner's goals and pins are written to the metadata. The planner and operators' reassignments
//! both change them.

use klamm_metadata::{ConfigResource, Goal, MetadataImage, MetadataRecord, PlannerFlags};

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

/// Whether `goal` asks for a replication factor that all partitions of its topic have.
pub(crate) fn is_reached_factor(image: &MetadataImage, goal: Goal) -> bool {
    let Goal::Replicas(topic, count) = goal else { return false };
    image.topics.topic(image.stored_id(topic)).is_none_or(|topic| {
        let mut partitions = topic.partitions();
        partitions.all(|(_, known)| !known.is_reassigning() && known.replicas.len() == usize::from(count))
    })
}

/// The flags of a partition whose replicas an operator has chosen. The planner moves such a *pinned* partition only
/// if it must.
pub(crate) const PINNED: PlannerFlags = PlannerFlags { is_pinned: true, planned_move: None };
