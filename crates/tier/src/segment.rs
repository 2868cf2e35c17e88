//! The format of remote segments. Nothing here does I/O.
//!
//! A remote segment is a range of a partition's offsets, independent of its local segments:
//!
//! ```text
//! | chunk | chunk | ... | index | state | manifest |
//! |<---- batches ------>|<------ trailer --------->|
//! ```
//!
//! The batches are the log's, unchanged. A *chunk* is a run of whole batches: the unit that is fetched,
//! checked and cached. These bytes are cut into objects of [`PIECE_BYTES`], the *pieces*, without regard to
//! their content.
//!
//! The *index* lists the chunks and the aborted transactions. The *state* is the log's leader epochs and
//! producers at the segment's end. The *manifest* lists the partition's remote segments, and refers to older
//! manifests as *pages*. Each of these sections of the trailer has its own checksum, so a reader fetches only
//! the one that it needs. The index follows the batches, so one call gets both of a small segment. The
//! manifest comes last, where a reader finds it with only the partition's pointer (`TierPointer`).

mod chunk;
mod committed;
mod encoding;
mod index;
mod keys;
mod manifest;
mod receipt;
mod retention;
mod trailer;
mod writer;

pub use chunk::{Chunk, ChunkSlice, Selection};
pub use encoding::FormatError;
pub use index::{ChunkEntry, SegmentIndex};
pub use keys::{PIECE_BYTES, PartitionKey, PieceRange};
pub use manifest::{Manifest, PAGE_SEGMENTS, PageEntry, PageNeeded, Pages, SegmentEntry};
pub use receipt::Receipt;
pub use retention::Retention;
pub use trailer::Trailer;
pub use writer::{CHUNK_BYTES, Piece, SegmentEnd, SegmentWriter, WrittenSegment};

#[cfg(test)]
#[path = "segment/segment_test.rs"]
pub(crate) mod tests;
