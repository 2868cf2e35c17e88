//! Finds the replicas that must leave their in-sync sets because their disk is demoted.

use super::ReplicaManager;
use crate::storage::disks::Disk;

impl ReplicaManager {
    /// Marks the replicas on `disk` that producers would wait for. They are then reported to the controller
    /// like those on a full disk.
    ///
    /// A follower that has all records stays until it gets another one: its leader would add it again at
    /// once.
    pub(crate) fn leave_in_sync_sets(&self, disk: &Disk) {
        let image = self.image();
        let me = self.node_id();
        let health = disk.health();
        let mut is_any = false;
        for partition in self.partitions().iter().filter(|partition| partition.is_on(disk)) {
            let known = image.topics.partition(partition.topic_id(), partition.partition().partition);
            let Some(known) = known.filter(|known| known.isr.contains(&me)) else { continue };
            let minimum = partition.role().min_in_sync_replicas;
            if health.should_leave(known.isr.len(), minimum)
                && (known.leader == Some(me) || partition.awaits_disk())
            {
                partition.mark_disk_full();
                is_any = true;
            }
        }
        if is_any {
            self.look_for_offline();
        }
    }

    /// Whether a change of the metadata is being applied.
    pub(crate) fn is_applying(&self) -> bool {
        self.applying.is_locked()
    }
}
