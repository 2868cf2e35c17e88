//! Reads the requests of a connection. Memory for bytes is acquired before they are read.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use klamm_protocol::{FrameDecoder, FrameError, FrameLimits};

use crate::config::as_u64;
use crate::memory::{Acquire, MemoryPermit, MemoryPool};
use crate::transport::Transport;

/// The size of the length field before each frame.
const PREFIX_LEN: usize = 4;

/// The largest read buffer that is kept once it is empty. A larger one was allocated for a single large request. If
/// it were kept, small requests would reuse it for as long as the client keeps sending.
const BUFFER_BYTES_KEPT_MAX: usize = 2 << 20;

/// Splits the bytes from one socket into frames.
#[derive(Debug)]
pub(crate) struct RequestReader {
    decoder: FrameDecoder,
    limits: FrameLimits,
    pool: Arc<MemoryPool>,
    /// Covers the decoder's buffer.
    held: MemoryPermit,
    /// The capacity of the decoder's buffer, and how many bytes in it are not yet returned as frames.
    capacity: usize,
    len: usize,
}

/// A received request without its length field, and the memory that it occupies.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    pub(crate) memory: MemoryPermit,
}

/// The result of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    /// At least one byte.
    Arrived(usize),
    /// The socket has no bytes after all.
    NotYet,
    /// The client sends no more.
    End,
}

impl RequestReader {
    pub(crate) fn new(request_bytes_max: usize, pool: &Arc<MemoryPool>) -> Self {
        let limits = FrameLimits::for_requests(request_bytes_max);
        Self {
            decoder: FrameDecoder::new(limits),
            limits,
            pool: pool.clone(),
            held: MemoryPermit::none(pool),
            capacity: 0,
            len: 0,
        }
    }

    /// Acquires the memory that the next read may need beyond what is held. It depends on the bytes that have
    /// arrived, never on the length that the client declares.
    pub(crate) fn acquire(&self) -> Acquire {
        let spare = self.capacity.saturating_sub(self.len);
        if self.held.is_on_reserve() || spare >= self.limits.grant {
            return self.pool.take(0);
        }
        let doubled = if self.len == 0 { 0 } else { self.capacity.saturating_mul(2) };
        let bound = doubled.max(self.len.saturating_add(self.limits.grant));
        self.pool.take(as_u64(bound).saturating_sub(self.held.bytes()))
    }

    /// Reads once. `permit` is the result of [`Self::acquire`].
    ///
    /// # Errors
    /// Any error of the socket except `WouldBlock`.
    pub(crate) fn read(&mut self, socket: &Transport, permit: MemoryPermit) -> io::Result<ReadOutcome> {
        self.held.merge(permit);
        // A connection on reserve memory reads only its current request. Further bytes would keep the pool overdrawn.
        let most = if self.held.is_on_reserve() { self.decoder.missing().max(1) } else { usize::MAX };
        let buffer = self.decoder.buffer();
        self.capacity = buffer.capacity();
        self.held.cover(as_u64(self.capacity));
        let outcome = match socket.try_read_buf(&mut buffer.limit(most)) {
            Ok(0) => ReadOutcome::End,
            Ok(count) => {
                self.len = self.len.saturating_add(count);
                ReadOutcome::Arrived(count)
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => ReadOutcome::NotYet,
            Err(error) => return Err(error),
        };
        self.held.shrink_to(as_u64(self.capacity));
        if self.len == 0 && self.held.is_on_reserve() {
            self.release();
        }
        Ok(outcome)
    }

    /// The next complete request, or `None` if more bytes are needed.
    ///
    /// # Errors
    /// [`FrameError`] if the declared length is invalid.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(bytes) = self.decoder.next_frame()? else {
            return Ok(None);
        };
        let len = bytes.len().saturating_add(PREFIX_LEN);
        let is_large = self.capacity > BUFFER_BYTES_KEPT_MAX;
        self.len = self.len.saturating_sub(len);
        self.capacity = self.capacity.saturating_sub(len);
        let was_on_reserve = self.held.is_on_reserve();
        let memory = self.held.split(as_u64(len));
        // The rest of the buffer shares its allocation with the frame, and would keep all of it in memory.
        if (was_on_reserve || is_large) && self.len == 0 {
            self.release();
        }
        Ok(Some(Frame { bytes, memory }))
    }

    /// The length that a partly received request declares; 0 if that has not arrived yet.
    pub(crate) fn declared_len(&self) -> usize {
        self.len.saturating_add(self.decoder.missing()).saturating_sub(PREFIX_LEN)
    }

    /// Whether no request is partly received.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.decoder.is_between_frames()
    }

    /// Whether the current request is on reserve memory. It must then arrive within a single read timeout, since
    /// other connections wait for the reserve.
    pub(crate) fn is_on_reserve(&self) -> bool {
        self.held.is_on_reserve()
    }

    /// Whether a buffer is held although no request is arriving.
    pub(crate) fn has_spare_memory(&self) -> bool {
        self.is_between_frames() && self.capacity > 0
    }

    /// Frees the buffer. Must be called only between frames, or if the received bytes are no longer needed.
    pub(crate) fn release(&mut self) {
        self.decoder = FrameDecoder::new(self.limits);
        self.held = MemoryPermit::none(&self.pool);
        self.capacity = 0;
        self.len = 0;
    }
}
