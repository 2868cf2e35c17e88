//! Interfaces through which a partition sends requests to other nodes.

use std::fmt;

use bytes::Bytes;
use klamm_replica::{FetchError, FetchId, FollowerFetch, IsrProposal};
use klamm_types::{BrokerId, Offset};

use crate::partition::PartitionHandle;

/// Sends the fetches of followers to their leaders.
///
/// Every call is made with the partition's lock held, so an implementation must not block or call into a
/// partition. The result of each fetch is reported by [`PartitionHandle::on_fetch_answer`], with
/// [`FetchOutcome::Unreachable`] if the leader did not respond, unless the fetch was replaced or cancelled.
pub trait FollowerFetches: Send + Sync + fmt::Debug {
    /// Asks `leader` for the records that follow `fetch.offset`. It replaces any earlier fetch of the
    /// partition.
    fn send(&self, partition: &PartitionHandle, id: FetchId, leader: BrokerId, fetch: FollowerFetch);

    /// Sends `leader` the outstanding fetch with a higher flushed offset, for
    /// [`PartitionHandle::on_follower_flushed`].
    fn report_flushed(&self, partition: &PartitionHandle, leader: BrokerId, fetch: FollowerFetch);

    /// Cancels a fetch whose response is no longer needed.
    fn cancel(&self, partition: &PartitionHandle, id: FetchId);

    /// Ends all streams, so that the leaders stop waiting for the followers outside the ISR. Pending fetches fail.
    fn disconnect(&self);
}

/// Sends proposals of in-sync sets to the controller.
///
/// The same rules as for [`FollowerFetches`] apply. The result of each proposal is reported by
/// [`PartitionHandle::on_isr_answer`], with [`IsrResponse::Lost`](klamm_replica::IsrResponse::Lost) if it is
/// unknown, and each attempt is delivered to the controller at most once.
pub trait IsrProposals: Send + Sync + fmt::Debug {
    fn propose(&self, partition: &PartitionHandle, proposal: IsrProposal);
}

/// The result of a fetch.
#[derive(Clone, Debug)]
pub enum FetchOutcome {
    /// The leader sent records, or at least its offsets.
    Records {
        /// Batches from the one that contains the requested offset; empty if there were none in time. The
        /// last one may be cut off.
        records: Bytes,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's first offset.
        log_start_offset: Offset,
        /// The end of the last tombstone or marker that the leader had removed when it had read the records.
        removed_end: Offset,
        /// No producer waits for the records.
        is_acknowledged: bool,
    },
    /// The requested records are in the object store.
    Tiered {
        /// The bytes of a [`CutState`](klamm_log::CutState): the offset at which the follower continues, with
        /// the epochs and the producers at that offset.
        state: Bytes,
        /// The leader's first offset.
        log_start_offset: Offset,
    },
    /// The leader returned an error.
    Rejected(FetchError),
    /// There is no response: the connection was lost, or the response was late or invalid.
    Unreachable,
}
