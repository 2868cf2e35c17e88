//! Counts the responses of a connection from the moment when they are ready until they are sent.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::dispatch::responder::{EncodeResult, EncodedResponse, EncodedResponseFuture};
use crate::dispatch::table::ServedVersion;
use crate::scheduling::pool::{FairPool, Permit};
use crate::server::config::as_u64;
use crate::server::metrics::Served;

/// This much in memory is not charged to the pool. The socket takes it at once, unless its client has stopped reading.
const UNCHARGED_BYTES_MAX: u64 = 16 << 10;
/// How long a response may keep memory for which other connections wait.
const HOLD_MAX: Duration = Duration::from_secs(10);
/// How often an older response checks whether others wait.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct Unsent(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    pool: Arc<FairPool>,
    /// These count the bytes since the connection began.
    ready: u64,
    sent: u64,
    /// The memory of the responses that are in no [`Charge`] yet.
    uncharged: u64,
    charges: VecDeque<Charge>,
}

#[derive(Debug)]
struct Charge {
    /// The memory is free once this many bytes are sent.
    end: u64,
    deadline: Instant,
    was_tight: bool,
    _memory: Permit,
}

impl Unsent {
    pub(crate) fn new(pool: &Arc<FairPool>) -> Self {
        let state = State { pool: pool.clone(), ready: 0, sent: 0, uncharged: 0, charges: VecDeque::new() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Whether the connection may make further responses. `bytes_max` includes the bytes in files, and the responses
    /// that wait for an earlier one. While memory is tight, a client must first read what it has.
    pub(crate) fn allows_more(&self, bytes_max: u64) -> bool {
        let state = self.0.lock();
        state.ready - state.sent < bytes_max && state.charges.back().is_none_or(|charge| !charge.was_tight)
    }

    pub(crate) fn on_sent(&self, bytes: u64) {
        let state = &mut *self.0.lock();
        state.sent += bytes;
        state.uncharged = state.uncharged.min(state.ready - state.sent);
        while state.charges.pop_front_if(|charge| charge.end <= state.sent).is_some() {}
    }

    /// When [`Self::blocks_others`] must be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.0.lock().charges.front().map(|charge| charge.deadline)
    }

    /// Whether the connection has kept memory for too long while others wait for it.
    pub(crate) fn blocks_others(&self, now: Instant) -> bool {
        let mut state = self.0.lock();
        let Some(oldest) = state.charges.front_mut().filter(|charge| charge.deadline <= now) else {
            return false;
        };
        oldest.deadline = now + RECHECK_INTERVAL;
        state.pool.has_waiters()
    }

    fn on_ready(&self, response: &EncodedResponse) {
        let state = &mut *self.0.lock();
        state.ready += as_u64(response.len());
        state.uncharged += as_u64(response.len().saturating_sub(response.files.bytes()));
        if state.uncharged > UNCHARGED_BYTES_MAX {
            let memory = state.pool.charge(std::mem::take(&mut state.uncharged));
            let deadline = Instant::now() + HOLD_MAX;
            state.charges.push_back(Charge {
                end: state.ready,
                deadline,
                was_tight: state.pool.is_tight(),
                _memory: memory,
            });
        }
    }
}

/// A response that counts as [`Unsent`] once it is ready.
pub(crate) struct QueuedResponse {
    response: EncodedResponseFuture,
    served: Option<ServedVersion>,
    arrived: Instant,
    unsent: Unsent,
}

impl QueuedResponse {
    /// A response that is ready already is counted here and not when it is polled. Otherwise many responses would be
    /// produced for a client that reads none, before the first one is polled.
    pub(crate) fn new(
        response: EncodedResponseFuture,
        served: Option<ServedVersion>,
        unsent: &Unsent,
    ) -> Self {
        if let EncodedResponseFuture::Now(Some(Ok(Some(encoded)))) = &response {
            unsent.on_ready(encoded);
        }
        Self { response, served, arrived: Instant::now(), unsent: unsent.clone() }
    }
}

impl Future for QueuedResponse {
    type Output = (Option<Served>, EncodeResult);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let is_counted = matches!(self.response, EncodedResponseFuture::Now(_));
        let polled = Pin::new(&mut self.response).poll(context);
        if let (false, Poll::Ready(Ok(Some(encoded)))) = (is_counted, &polled) {
            self.unsent.on_ready(encoded);
        }
        let served = |version| Served { version, duration: self.arrived.elapsed() };
        polled.map(|encoded| (self.served.map(served), encoded))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use klamm_protocol::Writer;

    use super::*;
    use klamm_schedule::Flow;

    #[tokio::test(start_paused = true)]
    async fn an_unread_response_may_keep_its_memory_until_others_need_it() {
        let pool = FairPool::new(20_000);
        let unsent = Unsent::new(&pool);
        let mut writer = Writer::framed();
        (4..30_000).for_each(|_| writer.int8(0));
        unsent.on_ready(&writer.finish().unwrap().into());
        unsent.on_sent(29_999);
        assert_eq!((unsent.allows_more(100), pool.used()), (false, 30_000));
        assert!(!unsent.blocks_others(Instant::now() + 10 * HOLD_MAX));
        let waiting = pool.take(1, &mut Flow::default()).try_now().unwrap_err();
        assert!(!unsent.blocks_others(Instant::now()));
        assert!(unsent.blocks_others(unsent.deadline().unwrap()));
        unsent.on_sent(1);
        assert!(waiting.now_or_never().is_some() && unsent.allows_more(100));
    }
}
