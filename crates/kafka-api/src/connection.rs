//! One client connection: reads requests, and sends the responses in request order.
//!
//! ```text
//!  socket --RequestReader--> frame -permits--> dispatch --> handler --> EncodedResponseFuture
//!                                          |  accepted              |  done, in any order
//!                              next frame <+                        v
//!                                              socket <--ResponseWriter-- responses in order
//! ```
//!
//! All of this runs in the turns of one task. It reads only while the connection is within its limits (requests in flight,
//! bytes of unsent responses) and no request waits. It writes whenever the socket accepts bytes. After the end of input, an
//! invalid request or a shutdown it stops reading, answers the requests that it has accepted, and closes.

pub(crate) mod deadlines;
pub(crate) mod file_payload;
mod full_window;
pub(crate) mod oversized;
mod read_state;
mod request_permits;
pub(crate) mod request_reader;
pub(crate) mod response_writer;
pub(crate) mod transport;
mod unsent;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::FutureExt;
use futures_util::stream::{FuturesOrdered, StreamExt};
use klamm_protocol::{ApiKey, FrameError};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::connection::deadlines::{ProgressWindow, Timer};
use crate::connection::full_window::FullWindow;
use crate::connection::read_state::{ReadReady, ReadState};
use crate::connection::request_permits::{Permitted, RequestPermits, Waiting};
use crate::connection::request_reader::{ReadOutcome, RequestReader};
use crate::connection::response_writer::ResponseWriter;
use crate::connection::transport::{Transport, is_abandoned};
use crate::connection::unsent::{QueuedResponse, Unsent};
use crate::dispatch::context::Peer;
use crate::dispatch::responder::EncodeResult;
use crate::dispatch::table::Dispatched;
use crate::dispatch::{client_id_of, dispatch, key_of};
use crate::errors::{CloseCause, RequestError};
use crate::login::limits::LoginTracker;
use crate::scheduling::accounts::ClientName;
use crate::scheduling::client::Client;
use crate::scheduling::pool::{Acquire, Permit};
use crate::scheduling::write_window::PendingWrites;
use crate::server::config::as_u64;
use crate::server::live_transports::LiveTransport;
use crate::server::metrics::Served;
use crate::server::socket_buffers::{Direction, SocketBuffer};
use crate::server::socket_server::SocketServer;

/// How long an idle connection keeps its read buffer.
const BUFFER_KEPT: Duration = Duration::from_secs(1);
/// How long, and for how many bytes, a connection is still read before the server closes it, if any response was
/// sent. Unread bytes would cause a reset, which destroys responses in transit.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES_MAX: usize = 1 << 20;
/// After a wait of this length, a producer's socket counts as busy.
const BACKLOG_WAIT: Duration = Duration::from_millis(50);

/// The state of one connection, owned by its task.
pub(crate) struct Connection {
    server: Arc<SocketServer>,
    socket: LiveTransport,
    peer: Peer,
    client: Arc<Client>,
    receive_buffer: SocketBuffer,
    send_buffer: SocketBuffer,
    reader: RequestReader,
    permits: RequestPermits,
    writes: PendingWrites,
    read_state: ReadState,
    responses: FuturesOrdered<QueuedResponse>,
    writer: ResponseWriter,
    window: FullWindow,
    /// The responses that the window holds, and since when. The metrics include that time.
    held: Vec<(Served, Instant)>,
    unsent: Unsent,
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
    pub(crate) fn new(server: Arc<SocketServer>, socket: Transport, peer: Peer, client: Arc<Client>) -> Self {
        let now = Instant::now();
        let login_time = Duration::from_millis(server.config.request_read_timeout_ms);
        Self {
            login_deadline: peer.session.login_bytes_max().map(|_| now + login_time),
            login: LoginTracker::new(peer.address.ip()),
            reader: RequestReader::new(&server.config, &server.request_memory, &server.large_request_memory),
            socket: server.transports.register(peer.connection, socket),
            receive_buffer: SocketBuffer::new(Direction::Receive, &server.receive_memory),
            send_buffer: SocketBuffer::new(Direction::Send, &server.send_memory),
            permits: RequestPermits::new(client.path()),
            writes: PendingWrites::default(),
            unsent: Unsent::new(&server.response_memory),
            server,
            peer,
            client,
            read_state: ReadState::Bytes,
            responses: FuturesOrdered::new(),
            writer: ResponseWriter::default(),
            window: FullWindow::default(),
            held: Vec::new(),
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
            let mut has_more = self.dispatch_buffered_requests();
            let now = Instant::now();
            if self.client.is_turn_over(now) {
                let was_reading = self.is_reading();
                // The next turn may be far off, and a response would keep its memory until then.
                if let Some(Err(cause)) = self.ready_response().map(|response| self.on_response(response)) {
                    break cause;
                }
                tokio::task::yield_now().await;
                has_more |= self.is_reading() && !was_reading;
            }
            self.arm_timer(now);
            if let Some(cause) = self.finished() {
                break cause;
            }
            let may_write = self.may_write();
            let is_read_pending = self.is_read_pending();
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
                () = std::future::ready(()), if has_more => Ok(()),
                ready = self.read_state.ready(&self.socket), if is_read_pending => self.on_read_ready(ready),
                () = self.timer.fired() => self.on_timer(),
            };
            if let Err(cause) = stop {
                break cause;
            }
        };
        self.count_held();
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
        // Other connections may wait for the memory of an admitted request, so it is read to its end.
        self.reader.is_admitted()
            || (self.closing.is_none()
                && self.muted_until.is_none()
                && self.responses.len() < config.requests_in_flight_max
                && self.unsent.allows_more(as_u64(config.responses_queued_bytes_max)))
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
            ReadState::Memory(..) | ReadState::Permit(..) | ReadState::Order(_) => true,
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
            if matches!(self.read_state, ReadState::Memory(..) | ReadState::Permit(..)) {
                self.read_state = ReadState::Bytes;
            }
        }
        Ok(())
    }

    /// Returns whether the turn has ended while more requests may be buffered.
    fn dispatch_buffered_requests(&mut self) -> bool {
        while self.is_reading() {
            match self.reader.next_frame() {
                Ok(Some(frame)) => {
                    self.maybe_name_client(&frame.bytes);
                    let request = self.permits.begin(&self.server, frame);
                    self.dispatch_or_wait(request);
                }
                Ok(None) => {
                    if let Some(head) = self.reader.head().filter(|_| !self.client.is_named()).copied() {
                        self.maybe_name_client(&head);
                    }
                    self.apply_login_limits();
                    break;
                }
                Err(error) => self.reject(RequestError::from(error)),
            }
            if !self.reader.is_between_frames() && self.client.is_turn_over(Instant::now()) {
                return true;
            }
        }
        false
    }

    /// The first request after the login decides with which connections this one shares the broker.
    fn maybe_name_client(&mut self, frame: &[u8]) {
        if self.client.is_named() || self.peer.session.login_bytes_max().is_some() {
            return;
        }
        let user = Some(self.peer.session.principal().name().into());
        let name = ClientName { listener: self.peer.listener.clone(), user, client_id: client_id_of(frame) };
        self.client.set_name(&self.server.accounts, name);
        self.permits = RequestPermits::new(self.client.path());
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

    fn dispatch_or_wait(&mut self, request: Result<Permitted, Box<Waiting>>) {
        match request.map(|request| self.dispatch(request)) {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => self.reject(cause),
            Err(waiting) => self.read_state = ReadState::Permit(waiting, Instant::now()),
        }
    }

    fn dispatch(&mut self, request: Permitted) -> Result<(), CloseCause> {
        let contention = self.client.contention();
        let is_last = self.reader.is_between_frames();
        if is_abandoned(self.socket.socket(), contention.waited) && request.needs_its_client(is_last) {
            return Err(CloseCause::Abandoned);
        }
        let Permitted { frame, room, decoded } = request;
        let key = key_of(&frame.bytes);
        if key == Some(ApiKey::Produce) {
            self.client.on_produced(as_u64(frame.bytes.len()));
            // Even small requests pile up in the socket of a producer that has to wait.
            if contention.is_crowded || contention.waited >= BACKLOG_WAIT {
                self.receive_buffer.on_busy(self.socket.socket(), &self.server.config);
            }
        }
        self.login.before_request(&self.server.logins)?;
        if self.server.rejects(&frame.bytes) {
            return Err(CloseCause::Isolated);
        }
        self.window.on_request(key, frame.bytes.len());
        let Dispatched { accepted, response, served } =
            dispatch(&self.server.table, &self.peer, frame, decoded, &self.client)?;
        self.server.metrics.request_received();
        // Before the response is queued: a client above its limit must not see its login succeed.
        self.login.update(&self.server.logins, &self.peer.session)?;
        self.maybe_mute();
        self.responses.push_back(QueuedResponse::new(response, served, &self.unsent));
        self.writes.on_request(room.filter(|_| key == Some(ApiKey::Produce)));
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
                let is_busy = || self.client.contention().is_crowded || self.server.has_waiting_writes();
                match self.reader.acquire(self.client.path(), is_busy).map(Acquire::try_now).transpose() {
                    Ok(permit) => self.read(permit),
                    Err(waiting) => {
                        self.server.metrics.memory_waited();
                        self.read_state = ReadState::Memory(self.reader.admitted(waiting), Instant::now());
                        Ok(())
                    }
                }
            }
            ReadReady::Granted(permit, waited) => {
                self.client.on_waited(waited);
                let ReadState::Permit(waiting, _) = std::mem::replace(&mut self.read_state, ReadState::Bytes)
                else {
                    return self.read(permit);
                };
                let request = self.permits.resume(&self.server, *waiting, permit);
                self.dispatch_or_wait(request);
                Ok(())
            }
            ReadReady::Ordered => {
                self.read_state = ReadState::Bytes;
                Ok(())
            }
        }
    }

    fn read(&mut self, permit: Option<Permit>) -> Result<(), CloseCause> {
        match self.reader.read(&self.socket, permit, self.window.is_pipelining())? {
            ReadOutcome::NotYet => Ok(()),
            ReadOutcome::End if self.reader.is_between_frames() => self.close(CloseCause::Client),
            ReadOutcome::End => self.close(CloseCause::ClientWithinRequest),
            ReadOutcome::Arrived(count) => {
                let now = Instant::now();
                self.server.metrics.read(as_u64(count));
                let arriving = count.max(self.reader.declared_len());
                self.receive_buffer.on_bytes(arriving, self.socket.socket(), &self.server.config);
                self.last_active = now;
                if let Some(window) = &mut self.request_window {
                    window.moved(now, count);
                }
                Ok(())
            }
        }
    }

    fn ready_response(&mut self) -> Option<(Option<Served>, EncodeResult)> {
        if self.may_write() { self.responses.next().now_or_never().flatten() } else { None }
    }

    /// Passes the response, and those after it that are ready, to the writer, and sends what the socket accepts.
    fn on_response(&mut self, response: (Option<Served>, EncodeResult)) -> Result<(), CloseCause> {
        let mut next = Some(response);
        let now = Instant::now();
        while let Some((served, response)) = next {
            self.writes.on_response(now, &self.server.write_window);
            self.window.on_response(
                now,
                served.as_ref().map_or(Duration::ZERO, |served| served.duration),
                || self.server.sync_time(),
            );
            if let Ok(response) = &response {
                let errors = response.as_ref().map_or(&[][..], |response| response.encoded.errors());
                match served.filter(|_| self.window.held_until().is_some() && errors.is_empty()) {
                    Some(served) => self.held.push((served, now)),
                    None => self.server.request_counts.count(served, errors),
                }
                self.client
                    .on_fetched(response.as_ref().map_or(0, |response| as_u64(response.files.bytes())));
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
            next = self.ready_response();
        }
        self.maybe_mute();
        self.last_active = now;
        if self.window.held_until().is_some() { Ok(()) } else { self.write() }
    }

    fn count_held(&mut self) {
        for (mut served, since) in self.held.drain(..) {
            served.duration += since.elapsed();
            self.server.request_counts.count(Some(served), &[]);
        }
    }

    fn write(&mut self) -> Result<(), CloseCause> {
        self.count_held();
        if let Some(size) =
            self.send_buffer.on_bytes(self.writer.len(), self.socket.socket(), &self.server.config)
        {
            self.writer.limit_copies(size);
        }
        let written = self.writer.write(&self.socket)?;
        self.socket.flush()?;
        if written > 0 {
            self.has_answered = true;
            let now = Instant::now();
            self.server.metrics.written(as_u64(written));
            self.unsent.on_sent(as_u64(written));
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

    fn send_buffer_end(&self) -> Option<Instant> {
        self.send_buffer.busy_until().filter(|_| !self.has_unsent())
    }

    /// Opens and closes the progress windows, and sets the timer to the next deadline.
    fn arm_timer(&mut self, now: Instant) {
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
            self.send_buffer_end(),
            self.reader.deadline(),
            self.writes.deadline(),
            self.unsent.deadline(),
        ];
        self.timer.arm(now, deadlines);
    }

    fn on_timer(&mut self) -> Result<(), CloseCause> {
        let now = Instant::now();
        let is_over = |end: Option<Instant>| end.is_some_and(|end| end <= now);
        if is_over(self.response_window.as_ref().map(ProgressWindow::ends)) || self.unsent.blocks_others(now)
        {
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
        // On a crowded broker, the request may be slow only because its connection gets few turns.
        if self.reader.blocks_others(now) && !self.client.contention().is_crowded {
            return Err(CloseCause::SlowRequest);
        }
        self.writes.expire(now);
        if is_over(self.buffer_end()) {
            self.reader.release();
        }
        if is_over(self.send_buffer_end()) {
            self.send_buffer.release();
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
            Ok(count @ 1..) => left = left.saturating_sub(count),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Ok(_) | Err(_) => return,
        }
    }
}
