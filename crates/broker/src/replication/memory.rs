//! Divides the memory for replication streams among the other brokers.

use klamm_metadata::MetadataImage;

/// The size of a message, if the memory allows it. A batch that is larger is sent in parts.
pub(super) const MESSAGE_BYTES: usize = 1 << 20;
const MESSAGE_BYTES_MIN: usize = 128 << 10;
/// The messages that a leader holds for one follower: those being read, waiting and being encoded.
const MESSAGES_SENT: usize = 5;
/// With those that a follower holds for one leader: in its window, and in the buffers of HTTP/2 and gRPC.
const MESSAGES_HELD: usize = MESSAGES_SENT + 7;

/// The memory for the streams to and from one other broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerMemory(usize);

impl PeerMemory {
    pub(super) fn of(all_bytes: usize, image: &MetadataImage) -> Self {
        // A connection keeps its limits, so the first one leaves room for a third broker.
        Self(all_bytes / (image.cluster.brokers().count().max(3) - 1))
    }

    /// How many bytes the leader may send ahead.
    pub(super) fn window_bytes(self) -> usize {
        let least = MESSAGE_BYTES.min(4 * self.fetch_bytes());
        self.0.saturating_sub(MESSAGES_SENT * MESSAGE_BYTES).max(least)
    }

    /// The cap on the size of messages, and so on `replica.fetch.max.bytes`, which is often as high as the largest batch.
    pub(super) fn fetch_bytes(self) -> usize {
        (self.0 / MESSAGES_HELD).max(MESSAGE_BYTES_MIN)
    }
}
