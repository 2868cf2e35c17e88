//! Limits the bytes of Produce requests that are appended but not yet answered.
//!
//! Appended records wait for disks and followers in the order of their logs, where a small client cannot pass a crowd.
//! The window keeps that queue short, so that producers wait in a fair one instead. It has a fixed part, and grows by
//! what was answered in the last [`HORIZON`]. So it never limits a broker that answers within that time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use klamm_schedule::Flow;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::pool::{Acquire, FairPool, Permit};

const HORIZON: Duration = Duration::from_millis(200);
/// A request leaves the window after this time, so a stalled partition does not stop the writes to others.
const HOLD_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct WriteWindow {
    bytes_min: u64,
    pool: Arc<FairPool>,
    /// The bytes that were answered since that time.
    answered: Mutex<(u64, Instant)>,
}

impl WriteWindow {
    pub(crate) fn new(bytes_min: u64) -> Self {
        Self { bytes_min, pool: FairPool::new(bytes_min), answered: Mutex::new((0, Instant::now())) }
    }

    /// A very large request counts as a part of the window, so that it runs beside others.
    pub(crate) fn enter(&self, bytes: u64, flow: &mut Flow) -> Acquire {
        self.pool.take(bytes.min(self.bytes_min / 2), flow)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.pool.has_waiters()
    }

    pub(crate) fn wait_time(&self) -> Duration {
        self.pool.wait_time()
    }

    fn on_answered(&self, now: Instant, bytes: u64) {
        let mut answered = self.answered.lock();
        answered.0 += bytes;
        let (bytes, since) = *answered;
        if now - since >= HORIZON {
            *answered = (0, now);
            let within_horizon = bytes as f64 * HORIZON.div_duration_f64(now - since);
            self.pool.set_capacity(self.bytes_min.saturating_add(within_horizon as u64));
        }
    }
}

/// The requests of one connection that are in the window.
#[derive(Debug, Default)]
pub(crate) struct PendingWrites {
    /// These count the requests of all APIs.
    requests: u64,
    responses: u64,
    held: VecDeque<Write>,
}

#[derive(Debug)]
struct Write {
    request: u64,
    ends: Instant,
    permit: Permit,
}

impl PendingWrites {
    /// Must be called for each request. Only Produce has a permit.
    pub(crate) fn on_request(&mut self, permit: Option<Permit>) {
        self.requests += 1;
        if let Some(permit) = permit {
            self.held.push_back(Write { request: self.requests, ends: Instant::now() + HOLD_MAX, permit });
        }
    }

    /// The oldest pending request has its response.
    pub(crate) fn on_response(&mut self, now: Instant, window: &WriteWindow) {
        self.responses += 1;
        if let Some(write) = self.held.pop_front_if(|write| write.request == self.responses) {
            window.on_answered(now, write.permit.bytes());
        }
    }

    /// When [`Self::expire`] must be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.held.front().map(|write| write.ends)
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.held.retain(|write| write.ends > now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Sends requests of 1 MiB until the window is full, and returns their number.
    fn fill(window: &WriteWindow, writes: &mut PendingWrites) -> usize {
        let enter = || window.enter(MIB, &mut Flow::default()).try_now().ok();
        std::iter::from_fn(enter).map(|permit| writes.on_request(Some(permit))).count()
    }

    /// The size of the window after ten rounds, in each of which the requests are answered one by one within `latency`.
    async fn settle(window: &WriteWindow, latency: impl Fn(u32) -> Duration) -> usize {
        let mut writes = PendingWrites::default();
        for _ in 0..10 {
            let count = fill(window, &mut writes);
            for _ in 0..count {
                tokio::time::advance(latency(count as u32) / count as u32).await;
                writes.on_response(Instant::now(), window);
            }
        }
        fill(window, &mut writes)
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_grows_while_responses_are_quick_and_shrinks_behind_a_slow_disk() {
        let window = WriteWindow::new(4 * MIB);
        assert!(settle(&window, |_| HORIZON / 2).await > 30);
        assert!(settle(&window, |count| count * HORIZON / 2).await <= 6);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_requests_leave_room_for_small_ones_and_expire() {
        let window = WriteWindow::new(4 * MIB);
        let mut stalled = PendingWrites::default();
        stalled.on_request(None);
        assert_eq!(fill(&window, &mut stalled), 3);
        assert!(window.enter(16 << 10, &mut Flow::default()).try_now().is_ok());
        stalled.on_response(Instant::now(), &window);
        assert_eq!(fill(&window, &mut stalled), 0, "the response was for another API");
        stalled.expire(stalled.deadline().unwrap());
        assert_eq!(fill(&window, &mut PendingWrites::default()), 3);
    }
}
