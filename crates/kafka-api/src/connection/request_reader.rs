//! Reads the requests of a connection.
//!
//! While memory is plentiful, small requests share one buffer, so that one read gets many. A large request gets a buffer
//! of its own, and so does any incomplete one while memory is tight. The memory for that is acquired before it is read.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use klamm_protocol::{FrameDecoder, FrameError, FrameLimits};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::connection::deadlines::ProgressWindow;
use crate::connection::transport::Transport;
use crate::scheduling::fair_queue::{Flow, SharePath};
use crate::scheduling::pool::{Acquire, FairPool, Permit};
use crate::server::config::as_u64;

/// The size of the length field before each frame.
const PREFIX_LEN: usize = 4;
/// So many bytes of a request include its client id, as far as that is kept.
const HEAD_LEN: usize = 512;
/// A connection gets this much without waiting, as much as the first buffer of a [`FrameDecoder`] has. So a heartbeat
/// never waits for the memory of producers.
const FIRST_LEN: usize = 4 << 10;
/// After its first bytes, a request gets its memory up to this size at once. If many requests had only a part of
/// theirs when the memory runs out, they could only finish one at a time.
const AHEAD_LEN_MAX: usize = 2 << 20;
/// A client that makes no progress for this long loses the memory that it has not filled.
const AHEAD_TIME: Duration = Duration::from_secs(2);

/// A client that sends no more than this usually waits for the response. One that pipelines larger requests has
/// often sent further requests by the time that these are handled.
const SMALL_READ_LEN: usize = 512;

/// Splits the bytes from one socket into frames.
#[derive(Debug)]
pub(crate) struct RequestReader {
    decoder: FrameDecoder,
    limits: FrameLimits,
    pool: Arc<FairPool>,
    flow: Flow,
    /// While this is `Some`, the decoder has no buffer.
    single: Option<SingleRequest>,
    /// Covers the buffer in use.
    held: Permit,
}

/// A request with a buffer of its own.
#[derive(Debug)]
struct SingleRequest {
    /// What has arrived, beginning with the length field.
    bytes: Vec<u8>,
    whole_len: usize,
    /// Open while the buffer has room.
    progress: Option<ProgressWindow>,
    /// Its client has been slow, so the buffer grows only with the bytes that arrive.
    is_slow: bool,
}

impl SingleRequest {
    /// The size that the buffer needs for the next read.
    fn next_capacity(&self) -> usize {
        let len = self.bytes.len();
        let wanted = match len {
            _ if len < self.bytes.capacity() => self.bytes.capacity(),
            ..FIRST_LEN => FIRST_LEN,
            _ if self.is_slow => len.saturating_mul(2),
            _ => len.saturating_mul(2).max(AHEAD_LEN_MAX),
        };
        wanted.min(self.whole_len)
    }

    fn read(&mut self, socket: &Transport, held: &mut Permit) -> io::Result<usize> {
        let capacity = if held.is_on_reserve() { self.whole_len } else { self.next_capacity() };
        let room = capacity.saturating_sub(self.bytes.len());
        held.cover(as_u64(capacity));
        self.bytes.reserve_exact(room);
        let now = Instant::now();
        let progress = self.progress.get_or_insert_with(|| ProgressWindow::open(now, AHEAD_TIME));
        let count = read_once(socket, &mut (&mut self.bytes).limit(room), SMALL_READ_LEN)?;
        progress.moved(now, count);
        self.progress.take_if(|_| count == room);
        Ok(count)
    }
}

/// A received request without its length field, and the memory that it occupies.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    pub(crate) memory: Permit,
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
    pub(crate) fn new(request_bytes_max: usize, pool: &Arc<FairPool>) -> Self {
        let limits = FrameLimits::for_requests(request_bytes_max);
        Self {
            decoder: FrameDecoder::new(limits),
            limits,
            pool: pool.clone(),
            flow: Flow::default(),
            single: None,
            held: Permit::none(pool),
        }
    }

    /// Acquires the memory that the next read needs beyond what is held. [`Self::next_frame`] must have returned
    /// `None` since the last read.
    pub(crate) fn acquire(&mut self, path: SharePath) -> Acquire {
        if self.single.is_none() && (self.declared_len() > self.limits.grant || self.pool.is_tight()) {
            self.leave_shared_buffer();
        }
        let capacity = self.single.as_ref().map_or(0, SingleRequest::next_capacity);
        if capacity <= FIRST_LEN || self.held.is_on_reserve() {
            return Acquire::Granted(Some(Permit::none(&self.pool)));
        }
        self.flow.path = path;
        let bytes = as_u64(capacity).saturating_sub(self.held.bytes());
        match self.single.as_ref().is_some_and(|single| !single.is_slow && single.whole_len == capacity) {
            true => self.pool.take(bytes, &mut self.flow),
            false => self.pool.take_part(bytes, &mut self.flow),
        }
    }

    fn leave_shared_buffer(&mut self) {
        let bytes = self.decoder.received().to_vec();
        let whole_len = self.declared_len().saturating_add(PREFIX_LEN);
        match bytes.len() {
            0 => self.release(),
            1..PREFIX_LEN => {}
            len => {
                self.decoder = FrameDecoder::new(self.limits);
                self.held.shrink_to(as_u64(len));
                self.single = Some(SingleRequest { bytes, whole_len, progress: None, is_slow: false });
            }
        }
    }

    /// Reads once. `permit` is the result of [`Self::acquire`].
    ///
    /// # Errors
    /// Any error of the socket except `WouldBlock`.
    pub(crate) fn read(
        &mut self,
        socket: &Transport,
        permit: Permit,
        is_pipelining: bool,
    ) -> io::Result<ReadOutcome> {
        self.held.merge(permit);
        let read = if let Some(single) = &mut self.single {
            single.read(socket, &mut self.held)
        } else {
            let buffer = self.decoder.buffer();
            // The permit never shrinks with the buffer's capacity, since frames that are cut off keep the allocation.
            self.held.cover(as_u64(buffer.capacity()));
            read_once(socket, buffer, if is_pipelining { SMALL_READ_LEN } else { FIRST_LEN })
        };
        match read {
            Ok(0) => Ok(ReadOutcome::End),
            Ok(count) => Ok(ReadOutcome::Arrived(count)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(ReadOutcome::NotYet),
            Err(error) => Err(error),
        }
    }

    /// The next complete request, or `None` if more bytes are needed.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if let Some(single) = self.single.take_if(|single| single.bytes.len() == single.whole_len) {
            let memory = std::mem::replace(&mut self.held, Permit::none(&self.pool));
            return Ok(Some(Frame { bytes: Bytes::from(single.bytes).slice(PREFIX_LEN..), memory }));
        }
        Ok(self
            .decoder
            .next_frame()?
            .map(|bytes| Frame { memory: self.pool.charge(as_u64(bytes.len())), bytes }))
    }

    /// The length that a partly received request declares; 0 if that has not arrived yet.
    pub(crate) fn declared_len(&self) -> usize {
        let in_decoder = || self.decoder.received().len().saturating_add(self.decoder.missing());
        self.single.as_ref().map_or_else(in_decoder, |single| single.whole_len).saturating_sub(PREFIX_LEN)
    }

    /// The beginning of a large request that is partly received.
    pub(crate) fn head(&self) -> Option<&[u8; HEAD_LEN]> {
        let received = self.single.as_ref().map_or_else(|| self.decoder.received(), |single| &single.bytes);
        received.get(PREFIX_LEN..)?.first_chunk()
    }

    /// Whether no request is partly received.
    pub(crate) fn is_between_frames(&self) -> bool {
        self.single.is_none() && self.decoder.is_between_frames()
    }

    /// When [`Self::return_unfilled_memory`] must be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let single = self.single.as_ref().filter(|single| !single.is_slow)?;
        single.progress.as_ref().map(ProgressWindow::ends)
    }

    /// A slow client keeps only the memory that it has filled, so a declared length alone holds none for long.
    pub(crate) fn return_unfilled_memory(&mut self) {
        let Some(single) = &mut self.single else { return };
        single.is_slow = true;
        single.bytes.shrink_to_fit();
        self.held.shrink_to(as_u64(single.bytes.capacity()));
        self.held.maybe_leave_reserve();
    }

    /// Whether the current request is on reserve memory. It must then arrive within a single read timeout, since
    /// other connections wait for the reserve.
    pub(crate) fn is_on_reserve(&self) -> bool {
        self.held.is_on_reserve()
    }

    /// Whether a buffer is held although no request is arriving.
    pub(crate) fn has_spare_memory(&self) -> bool {
        self.is_between_frames() && self.held.bytes() > 0
    }

    /// Frees the buffer. Must be called only between frames, or if the received bytes are no longer needed.
    pub(crate) fn release(&mut self) {
        self.decoder = FrameDecoder::new(self.limits);
        self.held = Permit::none(&self.pool);
        self.single = None;
    }
}

fn read_once(socket: &Transport, buffer: &mut impl BufMut, small_len: usize) -> io::Result<usize> {
    match socket {
        Transport::Plain(socket) => read_plain(socket, buffer, small_len),
        Transport::Tls(_) => socket.try_read_buf(buffer),
    }
}

/// Reads once. A read that does not fill `buffer` has emptied the socket. After a small one the socket counts as not
/// readable until more arrives, which saves the system call that would only confirm this.
fn read_plain(socket: &TcpStream, buffer: &mut impl BufMut, small_len: usize) -> io::Result<usize> {
    let room = buffer.chunk_mut().len();
    let mut emptied = None;
    // `try_io` clears only the readiness that it saw before the read, so bytes that arrive after it are not missed.
    let read = socket.try_io(Interest::READABLE, || match socket.try_read_buf(buffer)? {
        count @ 1.. if count <= small_len && count < room => {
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
        read_plain(socket, &mut (&mut bytes).limit(room), SMALL_READ_LEN).unwrap();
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
