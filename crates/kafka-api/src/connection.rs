//! One client connection: reads requests, and sends the responses in request order.
//!
//! ```text
//!  socket --RequestReader--> frame --memory--> dispatch --> handler --> EncodedResponseFuture
//!                                          |  accepted              |  done, in any order
//!                              next frame <+                        v
//!                                              socket <--ResponseWriter-- responses in order
//! ```
//!
//! All of this runs in one task. It reads only while the connection is within its limits (requests in flight, bytes
//! of unsent responses) and memory is free. It writes whenever the socket accepts bytes. After the end of input, an
//! invalid request or a shutdown it stops reading, answers the requests that it has accepted, and closes.

pub(crate) mod deadlines;
pub(crate) mod file_payload;
mod full_window;
pub(crate) mod request_reader;
pub(crate) mod response_writer;
pub(crate) mod transport;

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use klamm_protocol::FrameError;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::deadlines::{ProgressWindow, Timer};
use crate::connection::full_window::FullWindow;
use crate::connection::request_reader::{Frame, ReadOutcome, RequestReader};
use crate::connection::response_writer::ResponseWriter;
use crate::connection::transport::Transport;
use crate::dispatch::context::Peer;
use crate::dispatch::responder::{EncodeResult, EncodedResponseFuture};
use crate::dispatch::table::{BoxFuture, Dispatched, ServedVersion};
use crate::dispatch::{decode_bytes_of, dispatch, key_of};
use crate::errors::{CloseCause, RequestError};
use crate::login::limits::LoginTracker;
use crate::server::config::as_u64;
use crate::server::live_transports::LiveTransport;
use crate::server::memory::{Acquire, MemoryPermit};
use crate::server::metrics::Served;
use crate::server::socket_server::SocketServer;

/// How long an idle connection keeps its read buffer.
const BUFFER_KEPT: Duration = Duration::from_secs(1);
/// How long, and for how many bytes, a connection is still read before the server closes it, if any response was
/// sent. Unread bytes would cause a reset, which destroys responses in transit.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES_MAX: usize = 1 << 20;

/// What the reading side of a connection waits for.
enum ReadState {
    Bytes,
    /// Memory for the next read.
    ReadMemory(Acquire),
    /// Memory to decode this request.
    DecodeMemory(Acquire, Option<Frame>),
    /// The handler, which must fix the order of the last request before the next one is read.
    Order(BoxFuture<()>),
}

/// The result of waiting for a [`ReadState`].
enum ReadReady {
    Readable(std::io::Result<()>),
    ReadMemory(MemoryPermit),
    DecodeMemory(MemoryPermit),
    Ordered,
}

impl ReadState {
    async fn ready(&mut self, socket: &Transport) -> ReadReady {
        match self {
            Self::Bytes => ReadReady::Readable(socket.readable().await),
            Self::ReadMemory(acquire) => ReadReady::ReadMemory(acquire.await),
            Self::DecodeMemory(acquire, _) => ReadReady::DecodeMemory(acquire.await),
            Self::Order(accepted) => {
                accepted.await;
                ReadReady::Ordered
            }
        }
    }
}

/// A response whose bytes are added to `ready_bytes` once it is ready. They are subtracted as they are sent.
struct QueuedResponse {
    response: EncodedResponseFuture,
    served: Option<ServedVersion>,
    arrived: Instant,
    ready_bytes: Arc<AtomicUsize>,
}

impl QueuedResponse {
    /// A response that is ready already is counted here and not when it is polled. Otherwise many responses would be
    /// produced for a client that reads none, before the first one is polled.
    fn new(
        response: EncodedResponseFuture,
        served: Option<ServedVersion>,
        ready_bytes: &Arc<AtomicUsize>,
    ) -> Self {
        if let EncodedResponseFuture::Now(Some(Ok(Some(encoded)))) = &response {
            ready_bytes.fetch_add(encoded.len(), Ordering::Relaxed);
        }
        Self { response, served, arrived: Instant::now(), ready_bytes: ready_bytes.clone() }
    }
}

impl Future for QueuedResponse {
    type Output = (Option<Served>, EncodeResult);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let is_counted = matches!(self.response, EncodedResponseFuture::Now(_));
        let polled = Pin::new(&mut self.response).poll(context);
        if let (false, Poll::Ready(Ok(Some(encoded)))) = (is_counted, &polled) {
            self.ready_bytes.fetch_add(encoded.len(), Ordering::Relaxed);
        }
        let served = |version| Served { version, duration: self.arrived.elapsed() };
        polled.map(|encoded| (self.served.map(served), encoded))
    }
}

/// The state of one connection, owned by its task.
pub(crate) struct Connection {
    server: Arc<SocketServer>,
    socket: LiveTransport,
    peer: Peer,
    reader: RequestReader,
    read_state: ReadState,
    responses: FuturesOrdered<QueuedResponse>,
    writer: ResponseWriter,
    window: FullWindow,
    /// Bytes of responses that are ready but not sent, including those that wait for an earlier response.
    ready_bytes: Arc<AtomicUsize>,
    /// Why the connection accepts no more requests, and until when it waits for pending responses.
    closing: Option<(CloseCause, Instant)>,
    /// Whether any response bytes were sent.
    has_answered: bool,
    last_active: Instant,
    /// Until when no request is read, because the client has exceeded a quota.
    muted_until: Option<Instant>,
    /// Until when a client of a SASL listener must log in; `None` once it has.
    login_deadline: Option<Instant>,
    login: LoginTracker,
    request_window: Option<ProgressWindow>,
    response_window: Option<ProgressWindow>,
    timer: Timer,
}

impl Connection {
    pub(crate) fn new(server: Arc<SocketServer>, socket: Transport, peer: Peer) -> Self {
        let now = Instant::now();
        let login_time = Duration::from_millis(server.config.request_read_timeout_ms);
        Self {
            login_deadline: peer.session.login_bytes_max().map(|_| now + login_time),
            login: LoginTracker::new(peer.address.ip()),
            reader: RequestReader::new(server.config.request_bytes_max, &server.request_memory),
            socket: server.transports.register(peer.connection, socket),
            server,
            peer,
            read_state: ReadState::Bytes,
            responses: FuturesOrdered::new(),
            writer: ResponseWriter::default(),
            window: FullWindow::default(),
            ready_bytes: Arc::default(),
            closing: None,
            has_answered: false,
            last_active: now,
            muted_until: None,
            request_window: None,
            response_window: None,
            timer: Timer::new(now),
        }
    }

    /// Serves the client until the connection ends, and returns why it ended.
    pub(crate) async fn run(mut self, shutdown: CancellationToken) -> CloseCause {
        // A client certificate has named the principal already.
        if let Err(cause) = self.login.update(&self.server.logins, &self.peer.session) {
            return cause;
        }
        let _end = self.peer.end.guard();
        // Registered once: all connections of a listener wait in the same list.
        let mut cancelled = pin!(shutdown.cancelled());
        let cause = loop {
            self.dispatch_buffered_requests();
            self.arm_timer();
            if let Some(cause) = self.finished() {
                break cause;
            }
            let (may_write, is_read_pending) = (self.may_write(), self.is_read_pending());
            let is_open = self.closing.is_none();
            let may_send = self.may_send();
            let stop = tokio::select! {
                biased;
                () = &mut cancelled, if is_open => match self.server.rejects_all() {
                    true => Err(CloseCause::Isolated),
                    false => self.close(CloseCause::Shutdown),
                },
                writable = self.socket.writable(), if may_send => {
                    writable.map_err(CloseCause::from).and_then(|()| self.write())
                }
                loaded = self.writer.loaded(), if self.writer.is_loading() => {
                    loaded.and_then(|()| self.write())
                }
                Some(response) = self.responses.next(), if may_write => self.on_response(response),
                ready = self.read_state.ready(&self.socket), if is_read_pending => self.on_read_ready(ready),
                () = self.timer.fired() => self.on_timer(),
            };
            if let Err(cause) = stop {
                break cause;
            }
        };
        if self.login.has_failed() {
            self.server.metrics.login_failed();
        }
        match cause {
            CloseCause::Isolated => self.socket.reset(),
            _ => self.linger(&cause).await,
        }
        cause
    }

    /// Whether the limits allow further requests.
    fn may_read(&self) -> bool {
        let config = &self.server.config;
        self.closing.is_none()
            // Other connections wait for the reserve, so the request that holds it is read to its end.
            && (self.muted_until.is_none() || self.reader.is_on_reserve())
            && self.responses.len() < config.requests_in_flight_max
            && self.ready_bytes.load(Ordering::Relaxed) < config.responses_queued_bytes_max
    }

    /// Whether ready responses may be passed to the writer: not while it holds too many unread bytes.
    fn may_write(&self) -> bool {
        !self.responses.is_empty() && self.writer.len() < self.server.config.responses_queued_bytes_max
    }

    fn may_send(&self) -> bool {
        self.window.held_until().is_none() && (self.writer.is_ready() || self.socket.has_unsent())
    }

    /// Whether bytes of responses wait for the client.
    fn has_unsent(&self) -> bool {
        !self.writer.is_empty() || self.socket.has_unsent()
    }

    fn is_read_pending(&self) -> bool {
        match self.read_state {
            ReadState::Bytes => self.may_read(),
            ReadState::ReadMemory(_) | ReadState::DecodeMemory(..) | ReadState::Order(_) => true,
        }
    }

    fn is_reading(&self) -> bool {
        matches!(self.read_state, ReadState::Bytes) && self.may_read()
    }

    /// The cause, once the connection is closing and all responses are sent.
    fn finished(&mut self) -> Option<CloseCause> {
        if self.responses.is_empty() && !self.has_unsent() {
            self.closing.take().map(|(cause, _)| cause)
        } else {
            None
        }
    }

    /// Accepts no more requests. Those that handlers already have are still answered. The first cause is kept.
    fn close(&mut self, cause: CloseCause) -> Result<(), CloseCause> {
        if self.closing.is_none() {
            let drain = Duration::from_millis(self.server.config.drain_timeout_ms);
            self.closing = Some((cause, Instant::now() + drain));
            self.peer.end.end();
            self.reader.release();
            if matches!(self.read_state, ReadState::ReadMemory(_) | ReadState::DecodeMemory(..)) {
                self.read_state = ReadState::Bytes;
            }
        }
        Ok(())
    }

    fn dispatch_buffered_requests(&mut self) {
        while matches!(self.read_state, ReadState::Bytes) && self.may_read() {
            let frame = match self.reader.next_frame() {
                Ok(Some(frame)) => frame,
                Ok(None) => return self.apply_login_limits(),
                Err(error) => return self.reject(RequestError::from(error)),
            };
            let bytes = as_u64(decode_bytes_of(&self.server.table, &frame.bytes));
            let pool = &self.server.decode_memory;
            match pool.take(bytes.min(pool.capacity())).try_now() {
                Ok(decoded) => self.dispatch(frame, decoded),
                Err(waiting) => {
                    self.server.metrics.memory_waited();
                    self.read_state = ReadState::DecodeMemory(waiting, Some(frame));
                }
            }
        }
    }

    /// A client that has not logged in must not hold much request memory.
    fn apply_login_limits(&mut self) {
        if self.login_deadline.is_none() {
            return;
        }
        let len = self.reader.declared_len();
        match self.peer.session.login_bytes_max() {
            Some(max) if len > max => self.reject(RequestError::from(FrameError::TooLong { len, max })),
            Some(_) => {}
            None => self.login_deadline = None,
        }
    }

    fn reject(&mut self, cause: impl Into<CloseCause>) {
        let _: Result<(), CloseCause> = self.close(cause.into());
    }

    fn dispatch(&mut self, frame: Frame, decoded: MemoryPermit) {
        if let Err(cause) = self.try_dispatch(frame, decoded) {
            self.reject(cause);
        }
    }

    fn try_dispatch(&mut self, frame: Frame, decoded: MemoryPermit) -> Result<(), CloseCause> {
        self.login.before_request(&self.server.logins)?;
        if self.server.rejects(&frame.bytes) {
            return Err(CloseCause::Isolated);
        }
        self.window.on_request(key_of(&frame.bytes), frame.bytes.len());
        let Dispatched { accepted, response, served } =
            dispatch(&self.server.table, &self.peer, frame, decoded)?;
        self.server.metrics.request_received();
        // Before the response is queued: a client above its limit must not see its login succeed.
        self.login.update(&self.server.logins, &self.peer.session)?;
        self.maybe_mute();
        self.responses.push_back(QueuedResponse::new(response, served, &self.ready_bytes));
        if let Some(accepted) = accepted {
            self.read_state = ReadState::Order(accepted);
        }
        if self.peer.session.has_failed() { Err(CloseCause::LoginFailed) } else { Ok(()) }
    }

    fn maybe_mute(&mut self) {
        if let Some(time) = self.peer.session.take_mute() {
            self.muted_until = self.muted_until.max(Some(Instant::now() + time));
        }
    }

    fn on_read_ready(&mut self, ready: ReadReady) -> Result<(), CloseCause> {
        match ready {
            ReadReady::Readable(readable) => {
                readable?;
                match self.reader.acquire().try_now() {
                    Ok(permit) => self.read(permit),
                    Err(waiting) => {
                        self.server.metrics.memory_waited();
                        self.read_state = ReadState::ReadMemory(waiting);
                        Ok(())
                    }
                }
            }
            ReadReady::ReadMemory(permit) => {
                self.read_state = ReadState::Bytes;
                self.read(permit)
            }
            ReadReady::DecodeMemory(decoded) => {
                if let ReadState::DecodeMemory(_, Some(frame)) =
                    std::mem::replace(&mut self.read_state, ReadState::Bytes)
                {
                    self.dispatch(frame, decoded);
                }
                Ok(())
            }
            ReadReady::Ordered => {
                self.read_state = ReadState::Bytes;
                Ok(())
            }
        }
    }

    fn read(&mut self, permit: MemoryPermit) -> Result<(), CloseCause> {
        match self.reader.read(&self.socket, permit)? {
            ReadOutcome::NotYet => Ok(()),
            ReadOutcome::End if self.reader.is_between_frames() => self.close(CloseCause::Client),
            ReadOutcome::End => self.close(CloseCause::ClientWithinRequest),
            ReadOutcome::Arrived(count) => {
                let now = Instant::now();
                self.server.metrics.read(as_u64(count));
                self.last_active = now;
                if let Some(window) = self.request_window.as_mut().filter(|_| !self.reader.is_on_reserve()) {
                    window.moved(now, count);
                }
                Ok(())
            }
        }
    }

    /// Passes the response, and those after it that are ready, to the writer, and sends what the socket accepts.
    fn on_response(&mut self, response: (Option<Served>, EncodeResult)) -> Result<(), CloseCause> {
        let mut next = Some(response);
        let now = Instant::now();
        while let Some((served, response)) = next {
            self.window.on_response(now, served.as_ref().map_or(Duration::ZERO, |served| served.duration));
            if let Ok(response) = &response {
                let errors = response.as_ref().map_or(&[][..], |response| response.encoded.errors());
                self.server.request_counts.count(served, errors);
            }
            match response {
                Ok(Some(encoded)) => self.writer.push(encoded).map(|()| self.server.metrics.response_sent()),
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            }
            .or_else(|error| {
                // Drop the later responses: the client would take the next one for this one.
                self.responses = FuturesOrdered::new();
                self.read_state = ReadState::Bytes;
                self.close(error.into())
            })?;
            next = if self.may_write() { self.responses.next().now_or_never().flatten() } else { None };
        }
        self.maybe_mute();
        self.last_active = now;
        if self.window.held_until().is_some() { Ok(()) } else { self.write() }
    }

    fn write(&mut self) -> Result<(), CloseCause> {
        let written = self.writer.write(&self.socket)?;
        self.socket.flush()?;
        if written > 0 {
            self.has_answered = true;
            let now = Instant::now();
            self.server.metrics.written(as_u64(written));
            self.ready_bytes.fetch_sub(written, Ordering::Relaxed);
            self.last_active = now;
            if let Some(window) = &mut self.response_window {
                window.moved(now, written);
            }
        }
        Ok(())
    }

    /// Whether no request is arriving or in progress, and no response is waiting.
    fn is_idle(&self) -> bool {
        self.responses.is_empty()
            && self.writer.is_empty()
            && self.muted_until.is_none()
            && self.reader.is_between_frames()
            && matches!(self.read_state, ReadState::Bytes)
    }

    fn idle_end(&self) -> Option<Instant> {
        let idle_max = Duration::from_millis(self.server.config.connections_idle_max_ms);
        self.is_idle().then(|| self.last_active.checked_add(idle_max)).flatten()
    }

    fn buffer_end(&self) -> Option<Instant> {
        self.reader.has_spare_memory().then(|| self.last_active + BUFFER_KEPT)
    }

    /// Opens and closes the progress windows, and sets the timer to the next deadline.
    fn arm_timer(&mut self) {
        let now = Instant::now();
        let config = &self.server.config;
        if self.is_reading() && !self.reader.is_between_frames() {
            let length = Duration::from_millis(config.request_read_timeout_ms);
            self.request_window.get_or_insert_with(|| ProgressWindow::open(now, length));
        } else {
            self.request_window = None;
        }
        if !self.has_unsent() {
            self.response_window = None;
        } else {
            let length = Duration::from_millis(config.response_write_timeout_ms);
            self.response_window.get_or_insert_with(|| ProgressWindow::open(now, length));
        }
        let deadlines = [
            self.request_window.as_ref().map(ProgressWindow::ends),
            self.response_window.as_ref().map(ProgressWindow::ends),
            self.closing.as_ref().map(|(_, end)| *end),
            self.muted_until,
            self.window.held_until(),
            self.login_deadline,
            self.idle_end(),
            self.buffer_end(),
        ];
        self.timer.arm(now, deadlines);
    }

    fn on_timer(&mut self) -> Result<(), CloseCause> {
        let now = Instant::now();
        let is_over = |end: Option<Instant>| end.is_some_and(|end| end <= now);
        if is_over(self.response_window.as_ref().map(ProgressWindow::ends)) {
            return Err(CloseCause::SlowReader);
        }
        if self.closing.as_ref().is_some_and(|(_, end)| *end <= now) {
            return Err(self.closing.take().map_or(CloseCause::Shutdown, |(cause, _)| cause));
        }
        if is_over(self.request_window.as_ref().map(ProgressWindow::ends)) {
            return Err(CloseCause::SlowRequest);
        }
        if self.login_deadline.take_if(|end| *end <= now).is_some()
            && self.peer.session.login_bytes_max().is_some()
        {
            return Err(CloseCause::SlowRequest);
        }
        if is_over(self.muted_until) {
            self.muted_until = None;
            self.last_active = now;
        }
        if is_over(self.window.held_until()) {
            self.window.release();
        }
        if is_over(self.idle_end()) {
            return Err(CloseCause::Idle);
        }
        if is_over(self.buffer_end()) {
            self.reader.release();
        }
        Ok(())
    }

    /// Closes the socket in a way that lets responses in transit arrive.
    async fn linger(self, cause: &CloseCause) {
        let lingers = matches!(
            cause,
            CloseCause::Rejected(_)
                | CloseCause::Unanswerable(_)
                | CloseCause::Shutdown
                | CloseCause::LoginFailed
        );
        if !lingers || !self.has_answered || self.socket.shutdown().is_err() {
            return;
        }
        // If the client never closes its side, the timeout ends the wait, and the socket is closed anyway.
        let _: Result<(), tokio::time::error::Elapsed> = timeout(LINGER, discard(&self.socket)).await;
    }
}

/// Reads until the end of input, an error, or [`LINGER_BYTES_MAX`].
async fn discard(socket: &Transport) {
    let mut scratch = [0; 1 << 10];
    let mut left = LINGER_BYTES_MAX;
    while left > 0 && socket.socket_readable().await.is_ok() {
        match socket.discard(&mut scratch) {
            Ok(0) => return,
            Ok(count) => left = left.saturating_sub(count),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}
