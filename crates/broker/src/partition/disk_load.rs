//! Keeps consumers from asking more of a partition's disk than it can queue, and followers off a demoted one.

use std::sync::Arc;

use klamm_types::Offset;
use tokio::sync::Semaphore;

use super::PartitionHandle;

/// A consumer that is at most about this far behind, or past the recovery point, does not queue behind those that replay a log.
const NEAR_BYTES: u128 = 1 << 20;
/// Of either kind. A partition whose reads hang must not take all permits of its disk.
const READERS_MAX: usize = 3;

impl PartitionHandle {
    /// The semaphores whose permits a consumer needs, in this order, for a read at `offset`, if that may wait for the disk.
    pub fn read_permits(&self, offset: Offset) -> Option<[Arc<Semaphore>; 2]> {
        let log = self.log();
        let start = log.local_start_offset();
        let end = log.high_watermark();
        if !(start..end).contains(&offset) || !log.may_wait_at(offset) {
            return None;
        }
        let behind = u128::from(log.size_bytes()) * u128::from(offset.distance_to(end));
        let is_near = behind <= NEAR_BYTES * u128::from(start.distance_to(end)) || !log.is_checked_at(offset);
        let disk = self.shared.disks.current();
        let own = self.shared.reads.get_or_init(|| [(); 2].map(|()| Arc::new(Semaphore::new(READERS_MAX))));
        Some(
            [&own[usize::from(is_near)], if is_near { &disk.near_reads } else { &disk.far_reads }]
                .map(Arc::clone),
        )
    }

    /// Whether this follower must not fetch, because its disk is demoted.
    pub(super) fn must_hold_fetch(&self) -> bool {
        let role = self.role.load();
        let health = self.shared.disks.current().health();
        !role.in_sync_replicas.contains(&self.context.node)
            && health.should_stay_out(role.in_sync_replicas.len(), role.min_in_sync_replicas)
    }
}
