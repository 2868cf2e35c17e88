//! The object store as the last source of a repair.

use klamm_log::{DamagedRange, RangeRead, RepairSource};
use klamm_tier::Remote;
use klamm_tier::segment::Selection;
use klamm_types::{Offset, TierPointer};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::peers::PeerReplicas;
use super::takeover::remote_key;
use crate::partition::PartitionHandle;

/// The size of one read, as from another replica.
const READ_BYTES: usize = 1 << 20;
const LACKS_ALL: RangeRead = RangeRead::Lacks { until: Offset(i64::MAX) };

/// The other replicas of a partition, and after them its records in the store.
pub(super) struct Sources<'a> {
    peers: PeerReplicas<'a>,
    partition: &'a PartitionHandle,
    store: Option<(&'a Remote, TierPointer)>,
    stop: &'a CancellationToken,
}

impl<'a> Sources<'a> {
    pub(super) fn new(
        peers: PeerReplicas<'a>,
        partition: &'a PartitionHandle,
        remote: Option<&'a Remote>,
        stop: &'a CancellationToken,
    ) -> Self {
        // The copy of a compacted topic may have values whose tombstones every replica has removed since.
        let tiered = partition.tier_pointer().filter(|tiered| tiered.newest.is_some() && !tiered.is_copy);
        Self { peers, partition, store: remote.zip(tiered), stop }
    }

    /// The lost oldest offsets of the log, if the store has them and no other replica does. Those replicas have
    /// trimmed them, so this one need not download them.
    pub(super) fn trimmed_elsewhere(&mut self) -> Option<(DamagedRange, TierPointer)> {
        let (_, tiered) = self.store?;
        let lost = self.partition.log().lost_tiered_start(&tiered)?;
        let peers = self.peers.peers();
        let first =
            (0..=peers).find(|source| matches!(self.read(*source, lost.start), RangeRead::Batches(_)));
        (first == Some(peers)).then_some((lost, tiered))
    }

    /// Blocks.
    fn read_store(&self, offset: Offset) -> RangeRead {
        let Some((remote, tiered)) = self.store.filter(|(_, tiered)| offset < tiered.end) else {
            return LACKS_ALL;
        };
        if offset < tiered.start {
            return RangeRead::Lacks { until: tiered.start };
        }
        let read =
            remote.read(remote_key(self.partition), &tiered, Selection::all(offset..tiered.end, READ_BYTES));
        match Handle::current().block_on(self.stop.run_until_cancelled(read)) {
            Some(Ok(read)) => RangeRead::Batches(read.records),
            Some(Err(error)) => {
                tracing::debug!(partition = %self.partition.partition(), %error, "cannot read for a repair");
                if error.is_damage() {
                    RangeRead::Lacks { until: tiered.end }
                } else {
                    RangeRead::Unavailable
                }
            }
            None => RangeRead::Unavailable,
        }
    }
}

impl RepairSource for Sources<'_> {
    fn peers(&self) -> usize {
        self.peers.peers() + usize::from(self.store.is_some())
    }

    fn read(&mut self, peer: usize, offset: Offset) -> RangeRead {
        if peer < self.peers.peers() { self.peers.read(peer, offset) } else { self.read_store(offset) }
    }

    /// The store's batches are used only where they have the leader epochs of this log.
    fn is_in_sync(&self, peer: usize) -> bool {
        self.peers.is_in_sync(peer)
    }

    fn is_loss_accepted(&self, range: DamagedRange) -> bool {
        self.peers.is_loss_accepted(range)
    }

    fn is_cancelled(&self) -> bool {
        self.stop.is_cancelled()
    }
}
