//! Adds the object store to the sources of a repair. It comes last, after all other brokers.

use klamm_log::{DamagedRange, RangeRead, RepairSource};
use klamm_tier::Remote;
use klamm_tier::segment::Selection;
use klamm_types::{Offset, TierPointer};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::peers::PeerReplicas;
use super::takeover::remote_key;
use crate::partition::PartitionHandle;

/// The size of one read. Another replica sends as much in one response.
const READ_BYTES: usize = 1 << 20;
/// The response for an offset after the last one in the store.
const LACKS_ALL: RangeRead = RangeRead::Lacks { until: Offset(i64::MAX) };

/// All sources for the repair of one partition: the other brokers, and after them the object store.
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
        // The store's copy of a compacted topic is no source: it may have values whose tombstones every
        // replica has removed since.
        let tiered = partition.tier_pointer().filter(|tiered| tiered.newest.is_some() && !tiered.is_copy);
        Self { peers, partition, store: remote.zip(tiered), stop }
    }

    /// Returns the range that this log has lost at its start, if the store has it and no other replica does.
    /// The others have removed these offsets by local retention, so this replica can do the same and need not
    /// download them.
    pub(super) fn trimmed_elsewhere(&mut self) -> Option<(DamagedRange, TierPointer)> {
        let (_, tiered) = self.store?;
        let lost = self.partition.log().lost_tiered_start(&tiered)?;
        let peers = self.peers.peers();
        let first =
            (0..=peers).find(|source| matches!(self.read(*source, lost.start), RangeRead::Batches(_)));
        (first == Some(peers)).then_some((lost, tiered))
    }

    /// Reads batches from `offset` on from the object store. Blocks until they have arrived.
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

    /// The store does not count as in sync, so its batches are used only where they have the leader epochs of
    /// this log.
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
