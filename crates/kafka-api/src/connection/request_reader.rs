//! Reads the requests of a connection. Memory for bytes is acquired before they are read.

use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use klamm_protocol::{FrameDecoder, FrameError, FrameLimits};
use tokio::io::Interest;
use tokio::net::TcpStream;

use crate::connection::transport::Transport;
use crate::server::config::as_u64;
use crate::server::memory::{Acquire, MemoryPermit, MemoryPool};

/// The size of the length field before each frame.
const PREFIX_LEN: usize = 4;

/// The largest read buffer that is kept once it is empty. A larger one was allocated for a single large request. If
/// it were kept, small requests would reuse it for as long as the client keeps sending.
const BUFFER_BYTES_KEPT_MAX: usize = 2 << 20;

/// A client that sends no more than this usually waits for the response. One that sends more, such as a producer, has
/// often sent further requests by the time that these are handled.
const SMALL_READ_LEN: usize = 512;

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
        let read = match socket {
            Transport::Plain(socket) => read_plain(socket, &mut buffer.limit(most)),
            Transport::Tls(_) => socket.try_read_buf(&mut buffer.limit(most)),
        };
        let outcome = match read {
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

/// Reads once. A read that does not fill `buffer` has emptied the socket. After a small one the socket counts as not
/// readable until more arrives, which saves the system call that would only confirm this.
fn read_plain(socket: &TcpStream, buffer: &mut impl BufMut) -> io::Result<usize> {
    let room = buffer.chunk_mut().len();
    let mut emptied = None;
    // `try_io` clears only the readiness that it saw before the read, so bytes that arrive after it are not missed.
    let read = socket.try_io(Interest::READABLE, || match socket.try_read_buf(buffer)? {
        count @ 1..=SMALL_READ_LEN if count < room => {
            emptied = Some(count);
            Err(io::ErrorKind::WouldBlock.into())
        }
        count => Ok(count),
    });
    emptied.map_or(read, Ok)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    async fn read(socket: &TcpStream, room: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(room);
        socket.readable().await.unwrap();
        read_plain(socket, &mut (&mut bytes).limit(room)).unwrap();
        bytes
    }

    #[tokio::test]
    async fn a_small_read_ends_the_readiness_but_hides_neither_bytes_nor_the_end() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let socket = listener.accept().await.unwrap().0;
        client.write_all(b"abc").await.unwrap();
        assert_eq!(read(&socket, 2).await, b"ab");
        assert!(socket.readable().now_or_never().is_some(), "the buffer was full");
        assert_eq!(read(&socket, 2).await, b"c");
        assert!(socket.readable().now_or_never().is_none());
        client.write_all(b"d").await.unwrap();
        drop(client);
        assert_eq!(read(&socket, 2).await, b"d");
        assert_eq!(read(&socket, 2).await, b"");
    }
}
