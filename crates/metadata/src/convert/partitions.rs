//! Converts the records of partitions.

use klamm_pb::metadata::v1 as pb;
use klamm_types::{BrokerId, LeaderEpoch, LeaderTransfer, PartitionEpoch, PartitionId, TopicId};

use super::{
    RecordError, broker_id, from_ids, leader, partition_id, planner_flags, recovery_from_pb, recovery_to_pb,
    to_bytes, to_ids, topic_id,
};
use crate::{MetadataRecord, PartitionChanged, PartitionRegistration, PlannerFlags};

pub(super) fn to_partition(
    topic: TopicId,
    partition: PartitionId,
    r: &PartitionRegistration,
) -> pb::PartitionCreated {
    pb::PartitionCreated {
        topic_id: to_bytes(topic.0),
        partition_id: partition.0,
        replicas: to_ids(&r.replicas),
        isr: to_ids(&r.isr),
        elr: to_ids(&r.elr),
        unverified_elr: to_ids(&r.unverified_elr),
        last_known_elr: to_ids(&r.last_known_elr),
        adding: to_ids(&r.adding),
        removing: to_ids(&r.removing),
        leader: r.leader.unwrap_or(BrokerId::NONE).0,
        leader_epoch: r.leader_epoch.0,
        partition_epoch: r.partition_epoch.0,
        recovery: recovery_to_pb(r.recovery).into(),
        last_unclean_epoch: r.last_unclean_epoch.map(|epoch| epoch.0),
        marks: (r.planner_flags != PlannerFlags::default()).then(|| planner_flags::to_pb(r.planner_flags)),
        transfer: r.transfer.map(to_transfer),
    }
}

pub(super) fn from_partition(message: pb::PartitionCreated) -> Result<MetadataRecord, RecordError> {
    let registration = PartitionRegistration {
        replicas: from_ids(message.replicas),
        isr: from_ids(message.isr),
        elr: from_ids(message.elr),
        unverified_elr: from_ids(message.unverified_elr),
        last_known_elr: from_ids(message.last_known_elr),
        adding: from_ids(message.adding),
        removing: from_ids(message.removing),
        leader: leader(message.leader)?,
        leader_epoch: LeaderEpoch(message.leader_epoch),
        partition_epoch: PartitionEpoch(message.partition_epoch),
        recovery: recovery_from_pb(message.recovery)?,
        last_unclean_epoch: message.last_unclean_epoch.map(LeaderEpoch),
        planner_flags: message.marks.map(planner_flags::from_pb).transpose()?.unwrap_or_default(),
        transfer: message.transfer.map(from_transfer).transpose()?,
    };
    registration.check().map_err(RecordError::BadPartition)?;
    Ok(MetadataRecord::PartitionCreated {
        topic: topic_id(&message.topic_id)?,
        partition: partition_id(message.partition_id)?,
        registration,
    })
}

pub(super) fn to_partition_changed(change: &PartitionChanged) -> pb::PartitionChanged {
    let ids = |ids: &Option<Vec<BrokerId>>| ids.as_ref().map(|ids| pb::BrokerIds { ids: to_ids(ids) });
    pb::PartitionChanged {
        topic_id: to_bytes(change.topic.0),
        partition_id: change.partition.0,
        replicas: ids(&change.replicas),
        isr: ids(&change.isr),
        elr: ids(&change.elr),
        unverified_elr: ids(&change.unverified_elr),
        last_known_elr: ids(&change.last_known_elr),
        adding: ids(&change.adding),
        removing: ids(&change.removing),
        leader: change.leader.map(|leader| leader.unwrap_or(BrokerId::NONE).0),
        leader_epoch: change.leader_epoch.0,
        partition_epoch: change.partition_epoch.0,
        recovery: change.recovery.map(|recovery| recovery_to_pb(recovery).into()),
        last_unclean_epoch: change.last_unclean_epoch.map(|epoch| epoch.0),
        marks: change.planner_flags.map(planner_flags::to_pb),
        transfer: change.transfer.map(to_transfer),
    }
}

pub(super) fn from_partition_changed(message: pb::PartitionChanged) -> Result<PartitionChanged, RecordError> {
    let ids = |ids: Option<pb::BrokerIds>| ids.map(|ids| from_ids(ids.ids));
    Ok(PartitionChanged {
        topic: topic_id(&message.topic_id)?,
        partition: partition_id(message.partition_id)?,
        replicas: ids(message.replicas),
        isr: ids(message.isr),
        elr: ids(message.elr),
        unverified_elr: ids(message.unverified_elr),
        last_known_elr: ids(message.last_known_elr),
        adding: ids(message.adding),
        removing: ids(message.removing),
        leader: message.leader.map(leader).transpose()?,
        leader_epoch: LeaderEpoch(message.leader_epoch),
        partition_epoch: PartitionEpoch(message.partition_epoch),
        recovery: message.recovery.map(recovery_from_pb).transpose()?,
        last_unclean_epoch: message.last_unclean_epoch.map(LeaderEpoch),
        planner_flags: message.marks.map(planner_flags::from_pb).transpose()?,
        transfer: message.transfer.map(from_transfer).transpose()?,
    })
}

fn to_transfer(transfer: LeaderTransfer) -> pb::LeaderTransfer {
    pb::LeaderTransfer { successor: transfer.successor.map(|id| id.0), leaves_isr: transfer.leaves_isr }
}

fn from_transfer(message: pb::LeaderTransfer) -> Result<LeaderTransfer, RecordError> {
    let successor = message.successor.map(|id| broker_id("successor", id)).transpose()?;
    Ok(LeaderTransfer { successor, leaves_isr: message.leaves_isr })
}
