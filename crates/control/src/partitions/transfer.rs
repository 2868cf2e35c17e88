//! Ends the transfer of a leadership when the leader has drained.
//!
//! | among the drained replicas is | the leader may stay | it must leave the ISR |
//! |---|---|---|
//! | the successor | it is elected | it is elected |
//! | only another one that can lead | cancelled | that one is elected |
//! | none that can lead | cancelled | cancelled; but a leader that stops resigns |
//!
//! After a resignation, only the leader and the drained replicas are eligible (`planned-change-loses-nothing`).

use klamm_metadata::{MetadataRecord, PartitionRegistration};
use klamm_types::{BrokerId, LeaderTransfer};

use crate::ReplicationControl;
use crate::partitions::partition_change::{Election, Replacement};
use crate::partitions::replication_control::{LeaderEligibility, Located, is_unfenced};

impl ReplicationControl<'_> {
    /// The record that elects the next leader; `None` if the transfer is to be cancelled. The `drained` replicas have
    /// all records that were acknowledged with `acks=1`.
    pub(crate) fn elect_drained(self, located: Located<'_>, drained: &[BrokerId]) -> Option<MetadataRecord> {
        let old = located.registration;
        let (leader, LeaderTransfer { successor, leaves_isr }) = old.leader.zip(old.transfer)?;
        let cluster = &self.image.cluster;
        let may_lead = |broker| broker != leader && drained.contains(&broker) && cluster.is_active(broker);
        let may_stay = |broker| is_unfenced(self.image, broker);
        let builder = || {
            let mut builder =
                self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay });
            builder.replacement = Replacement::Immediate;
            builder.election = successor.map_or(Election::Clean, Election::Chosen);
            builder.target.isr.retain(|member| !leaves_isr || *member != leader);
            builder
        };
        let elected = builder().build().filter(|record| {
            matches!(record, MetadataRecord::PartitionChanged(change) if change.leader.flatten().is_some())
        });
        // If the successor is gone, the leader's next heartbeat begins a transfer to another one.
        let resigns = leaves_isr
            && cluster.broker(leader).is_some_and(|broker| broker.shutting_down)
            && successor.is_none_or(|broker| cluster.is_active(broker));
        if elected.is_some() || !resigns {
            return elected;
        }
        let mut builder = builder();
        builder.target.isr.clear();
        builder.lossy = undrained(old, drained);
        builder.build()
    }
}

pub(super) fn undrained(partition: &PartitionRegistration, drained: &[BrokerId]) -> Vec<BrokerId> {
    let lacks_records = |id: &BrokerId| partition.leader != Some(*id) && !drained.contains(id);
    partition.replicas.iter().copied().filter(lacks_records).collect()
}
