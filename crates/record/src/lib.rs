//! Kafka's record batch, version 2 (KIP-98), as a view over bytes.
//!
//! **For:** reading, building, checking and converting batches; the codecs they are compressed with.
//!
//! **Not for:** files, sockets and clocks; the older message formats 0 and 1, which Kafka 4 no longer stores.
//!
//! **Called by:** the log, the broker, the coordinators, the client. **Calls:** `klamm-types`.
//!
//! ```text
//!   0            8        12             16    17    21           23                 27              35
//!   base offset  length   leader epoch   magic crc   attributes   last offset delta  base timestamp  max timestamp
//!   i64          i32      i32            i8    u32   i16          i32                i64             i64
//!
//!   43           51              53              57            61
//!   producer id  producer epoch  base sequence   record count  records, compressed as a whole
//!   i64          i16             i32             i32
//! ```
//!
//! `length` counts the bytes after it. The CRC-32C covers everything from `attributes` to the end, so that a leader
//! assigns base offset and leader epoch without touching the payload.
//!
//! Batches are untrusted input: for any bytes, this crate returns a typed error, never panics, and uses no more
//! memory than documented.

mod batch;
mod builder;
mod compression;
mod control;
mod error;
mod filter;
mod header;
mod record;
mod scan;
mod validate;
mod varint;

pub use batch::{Batches, RecordBatch};
pub use builder::{BatchBuilder, BuildError, NewRecord};
pub use compression::compress::{CompressError, Compressor};
pub use compression::decompress::snappy::largest_snappy_block;
pub use compression::decompress::{CodecMemory, Decompressor, fills_zstd_window_over};
pub use compression::recompress::{RecompressError, recompress, renumber};
pub use compression::{Codec, Compression, CompressionError};
pub use control::{ControlError, ControlRecord, EndTxnMarker, TransactionResult};
pub use error::{BatchError, CodecError, RecordError};
pub use filter::{BatchFilter, RecordOutline, RecordVisitor, empty_batch, without_producer};
pub use header::patched::{PatchedHeader, RecordBatchMut};
pub use header::{Attributes, BatchHeader, HEADER_LEN, LOG_OVERHEAD, TimestampType};
pub use record::{Headers, Record, Records};
pub use validate::{
    Origin, RECORDS_NAMED_MAX, Validated, ValidationError, ValidationOptions, validate, validate_with,
};
