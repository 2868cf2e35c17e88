//! Reads the requests of a connection.
//!
//! While memory is plentiful, small requests share one buffer, so that one read gets many. A large request gets a buffer
//! of its own, and so does any incomplete one while memory is tight. Such a request is *admitted* whole: after its first
//! bytes it waits for all of its memory, holding none. So an admitted request can always finish.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use futures_util::future::BoxFuture;
use klamm_protocol::{FrameDecoder, FrameError, FrameLimits};
use klamm_schedule::{Flow, SharePath};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::connection::deadlines::ProgressWindow;
use crate::connection::oversized::{OversizedProduce, Piece};
use crate::connection::transport::Transport;
use crate::scheduling::pool::{Acquire, FairPool, Permit};
use crate::server::config::{ORDINARY_REQUEST_BYTES_MAX, SocketServerConfig, as_u64};

/// The size of the length field before each frame.
const PREFIX_LEN: usize = 4;
/// So many bytes of a request include its client id, as far as that is kept.
const HEAD_LEN: usize = 512;
/// A connection gets this much outside of the pools, as much as the first buffer of a [`FrameDecoder`] has. So a heartbeat
/// never waits for the memory of producers.
const FIRST_LEN: usize = 4 << 10;
/// While others wait for its memory, a request must make progress in each such part of the read timeout.
const WINDOWS_PER_READ_TIMEOUT: u32 = 6;
/// How often a large request that waits tries again to borrow.
const BORROW_INTERVAL: Duration = Duration::from_millis(250);

/// A client that sends no more than this usually waits for the response. One that pipelines larger requests has
/// often sent further requests by the time that these are handled.
const SMALL_READ_LEN: usize = 512;

/// Splits the bytes from one socket into frames.
#[derive(Debug)]
pub(crate) struct RequestReader {
    decoder: FrameDecoder,
    limits: FrameLimits,
    progress_window: Duration,
    pool: Arc<FairPool>,
    large_pool: Arc<FairPool>,
    flow: Flow,
    large_flow: Flow,
    /// While this is `Some`, the decoder has no buffer.
    single: Option<SingleRequest>,
    /// Covers the decoder's buffer, if it has one.
    shared_memory: Option<Permit>,
}

/// A request with a buffer of its own.
#[derive(Debug)]
struct SingleRequest {
    /// What has arrived, beginning with the length field.
    bytes: Vec<u8>,
    whole_len: usize,
    missing: usize,
    admission: Option<(Permit, ProgressWindow)>,
    oversized: Option<OversizedProduce>,
    /// Since when a piece of an oversized request keeps the connection from reading the rest.
    paused_since: Option<Instant>,
}

impl SingleRequest {
    /// The memory that it has once it is admitted.
    fn capacity(&self) -> usize {
        self.oversized.as_ref().map_or(self.whole_len, OversizedProduce::memory)
    }

    /// How many bytes may be read now.
    fn room(&self) -> usize {
        let room = match (&self.admission, &self.oversized) {
            (Some(_), Some(oversized)) => oversized.room(&self.bytes),
            (Some(_), None) => self.missing,
            (None, _) => FIRST_LEN.saturating_sub(self.whole_len - self.missing),
        };
        room.min(self.missing)
    }

    fn read(&mut self, socket: &Transport) -> io::Result<usize> {
        let room = self.room();
        self.bytes.reserve_exact(room);
        let count = read_once(socket, &mut (&mut self.bytes).limit(room), SMALL_READ_LEN)?;
        self.missing -= count;
        if let Some((_, progress)) = &mut self.admission {
            progress.moved(Instant::now(), count);
        }
        Ok(count)
    }
}

/// A received request without its length field, and the memory that it occupies.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    pub(crate) memory: Permit,
    /// Set if this is a piece of an oversized Produce request.
    pub(crate) piece: Option<Piece>,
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
    pub(crate) fn new(config: &SocketServerConfig, pool: &Arc<FairPool>, large_pool: &Arc<FairPool>) -> Self {
        let limits = FrameLimits::for_requests(config.request_bytes_max);
        Self {
            decoder: FrameDecoder::new(limits),
            limits,
            progress_window: Duration::from_millis(config.request_read_timeout_ms) / WINDOWS_PER_READ_TIMEOUT,
            pool: pool.clone(),
            large_pool: large_pool.clone(),
            flow: Flow::default(),
            large_flow: Flow::default(),
            single: None,
            shared_memory: None,
        }
    }

    /// Asks for the memory of the current request, if the next read needs it. [`Self::next_frame`] must have returned
    /// `None` since the last read.
    ///
    /// If slow senders have filled its pool, the request borrows from the other one. On a broker that `is_overloaded`,
    /// more memory would only hold more waiting requests.
    pub(crate) fn acquire(
        &mut self,
        path: SharePath,
        is_overloaded: impl FnOnce() -> bool,
    ) -> Option<Acquire> {
        if self.single.is_none() && (self.declared_len() > self.limits.grant || self.pool.is_tight()) {
            match self.decoder.received().len() {
                0 => self.release(),
                1..PREFIX_LEN => {}
                _ => self.leave_shared_buffer(self.declared_len(), None),
            }
        }
        let bytes = self.single.as_ref().filter(|single| single.room() == 0)?.capacity();
        let (pool, other, flow) = match is_large(bytes) {
            true => (&self.large_pool, &self.pool, &mut self.large_flow),
            false => (&self.pool, &self.large_pool, &mut self.flow),
        };
        if pool.is_full(as_u64(bytes))
            && !is_overloaded()
            && let Some(permit) = other.lend(as_u64(bytes))
        {
            return Some(Acquire::Granted(Some(permit)));
        }
        flow.path = path;
        Some(pool.admit(as_u64(bytes), flow))
    }

    /// Waits for the result of [`Self::acquire`]. One slow sender can fill the pool of large requests on a small node,
    /// so these keep trying to borrow.
    pub(crate) fn admitted(&self, mut waiting: Acquire) -> BoxFuture<'static, Permit> {
        let Some(bytes) = self.single.as_ref().map(SingleRequest::capacity).filter(|bytes| is_large(*bytes))
        else {
            return Box::pin(waiting);
        };
        let own = self.large_pool.clone();
        let other = self.pool.clone();
        Box::pin(async move {
            loop {
                if let Ok(permit) = timeout(BORROW_INTERVAL, &mut waiting).await {
                    return permit;
                }
                if let Some(permit) = other.lend(as_u64(bytes)) {
                    drop(waiting);
                    own.grant();
                    return permit;
                }
            }
        })
    }

    fn leave_shared_buffer(&mut self, declared_len: usize, oversized: Option<OversizedProduce>) {
        let whole_len = PREFIX_LEN + declared_len;
        let mut bytes = self.decoder.received().to_vec();
        self.release();
        // With a very low limit, one read can get an oversized request and those after it.
        if bytes.len() > whole_len {
            self.decoder.buffer().extend(bytes.drain(whole_len..));
        }
        self.single = Some(SingleRequest {
            missing: whole_len - bytes.len(),
            bytes,
            whole_len,
            admission: None,
            oversized,
            paused_since: None,
        });
    }

    /// Reads once. `permit` is the result of [`Self::acquire`].
    ///
    /// # Errors
    /// Any error of the socket except `WouldBlock`.
    pub(crate) fn read(
        &mut self,
        socket: &Transport,
        permit: Option<Permit>,
        is_pipelining: bool,
    ) -> io::Result<ReadOutcome> {
        let read = if let Some(single) = &mut self.single {
            if let Some(permit) = permit {
                let progress =
                    ProgressWindow::for_request(single.whole_len, Instant::now(), self.progress_window);
                single.admission = Some((permit, progress));
            }
            single.read(socket)
        } else {
            let buffer = self.decoder.buffer();
            // The permit never shrinks with the buffer's capacity, since frames that are cut off keep the allocation.
            let memory = self.shared_memory.get_or_insert_with(|| Permit::none(&self.pool));
            memory.cover(as_u64(buffer.capacity().saturating_sub(FIRST_LEN)));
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
        if self.single.is_some() {
            return self.single_frame();
        }
        match self.decoder.next_frame() {
            Err(error @ FrameError::TooLong { len, max }) => {
                let oversized = OversizedProduce::begin(self.decoder.received(), len, max).ok_or(error)?;
                self.leave_shared_buffer(len, Some(oversized));
                self.single_frame()
            }
            next => Ok(next?.map(|bytes| Frame { memory: self.charge(&bytes), bytes, piece: None })),
        }
    }

    fn single_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(single) = &mut self.single else { return Ok(None) };
        if let (Some(since), Some((_, progress))) = (single.paused_since.take(), &mut single.admission) {
            progress.postpone(since.elapsed());
        }
        let (bytes, piece) = match &mut single.oversized {
            Some(oversized) => match oversized.next_piece(&mut single.bytes, single.missing == 0)? {
                Some((bytes, piece)) => (bytes, Some(piece)),
                None => return Ok(None),
            },
            None if single.missing == 0 => (std::mem::take(&mut single.bytes), None),
            None => return Ok(None),
        };
        let bytes = Bytes::from(bytes).slice(PREFIX_LEN..);
        let memory = if piece.as_ref().is_none_or(Piece::is_last) {
            self.single.take().and_then(|single| single.admission).map(|(permit, _)| permit)
        } else {
            single.paused_since = Some(Instant::now());
            // The admission covers each piece in turn, since the next one is read only when this one is written.
            single.admission.as_ref().map(|_| Permit::none(&self.pool))
        };
        Ok(Some(Frame { memory: memory.unwrap_or_else(|| self.charge(&bytes)), bytes, piece }))
    }

    fn charge(&self, frame: &[u8]) -> Permit {
        self.pool.charge(as_u64(frame.len()))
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

    /// When [`Self::blocks_others`] must be called; `None` unless an admitted request is being read.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let single = self.single.as_ref().filter(|single| single.paused_since.is_none())?;
        single.admission.as_ref().map(|(_, progress)| progress.ends())
    }

    /// Whether the admitted request has stalled while others wait for its memory.
    pub(crate) fn blocks_others(&mut self, now: Instant) -> bool {
        let single = self.single.as_mut().filter(|single| single.paused_since.is_none());
        let admission = single.and_then(|single| single.admission.as_mut());
        admission.filter(|(_, progress)| progress.ends() <= now).is_some_and(|(permit, progress)| {
            progress.reopen(now);
            permit.is_wanted()
        })
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.single.as_ref().is_some_and(|single| single.admission.is_some())
    }

    /// Whether a buffer is held although no request is arriving.
    pub(crate) fn has_spare_memory(&self) -> bool {
        self.is_between_frames() && self.shared_memory.is_some()
    }

    /// Frees the buffer. Must be called only between frames, or if the received bytes are no longer needed.
    pub(crate) fn release(&mut self) {
        self.decoder = FrameDecoder::new(self.limits);
        self.shared_memory = None;
        self.single = None;
    }
}

fn is_large(buffer_len: usize) -> bool {
    buffer_len > PREFIX_LEN + ORDINARY_REQUEST_BYTES_MAX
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
