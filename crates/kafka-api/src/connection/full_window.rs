//! Decides when the responses to a producer's five requests are sent together.
//!
//! A producer has at most five requests in flight, and sends a new one for each response. If its requests are spread
//! over time, each arrives during a sync of some replica, and so waits for two syncs. If all five are answered at once,
//! the next five arrive at once, and each replica stores them with one sync. On a disk that syncs in milliseconds, this
//! nearly doubles the producer's rate. It stays in that rhythm by itself, so responses are held only to get it there.
//!
//! A producer that waits for a long link or a busy node gains nothing from this. So a response is held only if the syncs
//! of this broker's disk explain its wait.

use std::time::Duration;

use klamm_protocol::ApiKey;
use tokio::time::Instant;

/// The most requests that an idempotent producer may have in flight (KIP-98), and the default of Java's producer.
const WINDOW: usize = 5;
/// Five such requests are a small flush. Larger ones gain more if their transfers overlap with the syncs.
const REQUEST_BYTES_MAX: usize = 24 << 10;
/// A request that is quicker has not waited for two slow syncs.
const WAIT_MIN: Duration = Duration::from_millis(2);
/// On a faster disk, the work between the syncs takes most of the time, and requests gain more if it overlaps.
const SYNC_MIN: Duration = Duration::from_millis(1);
/// Two syncs and the work around them take no longer than this many.
const WAIT_SYNCS_MAX: u32 = 4;
/// The longest time for which a response is held.
const HOLD_MAX: Duration = Duration::from_millis(20);

/// What a connection knows about the requests that its client has in flight.
#[derive(Debug, Default)]
pub(crate) struct FullWindow {
    /// The requests whose responses are not ready.
    pending: usize,
    /// How many of the newest requests are small Produce requests.
    small_writes: usize,
    /// The client has had more than five requests in flight, so it does not wait for a response after five.
    is_wider: bool,
    /// The newest request has arrived while another was pending.
    has_overlapped: bool,
    held_until: Option<Instant>,
}

impl FullWindow {
    pub(crate) fn on_request(&mut self, key: Option<ApiKey>, bytes: usize) {
        let is_small_write = key == Some(ApiKey::Produce) && bytes <= REQUEST_BYTES_MAX;
        self.small_writes = if is_small_write { self.small_writes.saturating_add(1) } else { 0 };
        self.has_overlapped = self.pending > 0;
        self.pending = self.pending.saturating_add(1);
        self.is_wider |= self.pending > WINDOW || self.held_until.is_some();
        self.release();
    }

    /// The oldest pending request has its response, `waited` after its arrival. If that fills the window, it is held
    /// for at most as long again.
    pub(crate) fn on_response(
        &mut self,
        now: Instant,
        waited: Duration,
        sync_time: impl FnOnce() -> Duration,
    ) {
        if self.pending == WINDOW
            && self.small_writes >= WINDOW
            && !self.is_wider
            && waited >= WAIT_MIN
            && (waited / WAIT_SYNCS_MAX).max(SYNC_MIN) <= sync_time()
        {
            self.held_until = Some(now + waited.min(HOLD_MAX));
        }
        self.pending = self.pending.saturating_sub(1);
        if self.pending == 0 {
            self.release();
        }
    }

    /// Whether the client sends requests without waiting for the responses to earlier ones.
    pub(crate) fn is_pipelining(&self) -> bool {
        self.has_overlapped || self.pending > 0
    }

    /// While this is `Some`, nothing is sent. The caller must call [`Self::release`] at that time.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        self.held_until
    }

    pub(crate) fn release(&mut self) {
        self.held_until = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: Duration = Duration::from_millis(6);
    const WRITE: (Option<ApiKey>, usize) = (Some(ApiKey::Produce), 16_500);

    /// The window after these requests, and the response to the first.
    fn after(requests: &[(Option<ApiKey>, usize)], now: Instant, waited: Duration) -> FullWindow {
        let mut window = FullWindow::default();
        requests.iter().for_each(|(key, bytes)| window.on_request(*key, *bytes));
        window.on_response(now, waited, || waited / 2);
        window
    }

    #[test]
    fn the_first_response_of_a_full_window_waits_for_the_last() {
        let now = Instant::now();
        let mut window = after(&[WRITE; 5], now, SLOW);
        for _ in 0..4 {
            assert_eq!(window.held_until(), Some(now + SLOW));
            window.on_response(now + SLOW / 2, SLOW, || SLOW / 2);
        }
        assert_eq!(window.held_until(), None);
        assert_eq!(after(&[WRITE; 5], now, 100 * SLOW).held_until(), Some(now + HOLD_MAX));
    }

    #[test]
    fn nothing_else_is_held() {
        let now = Instant::now();
        let with = |other| [WRITE, WRITE, other, WRITE, WRITE];
        assert_eq!(after(&[WRITE; 4], now, SLOW).held_until(), None);
        assert_eq!(after(&[WRITE; 5], now, WAIT_MIN / 2).held_until(), None);
        assert_eq!(after(&with((Some(ApiKey::Fetch), 100)), now, SLOW).held_until(), None);
        assert_eq!(after(&with((Some(ApiKey::Produce), 1 << 20)), now, SLOW).held_until(), None);
    }

    #[test]
    fn a_wait_that_the_disk_does_not_explain_holds_nothing() {
        for (waited, sync_time) in [(SLOW * 5, SLOW / 2), (WAIT_MIN, SYNC_MIN / 2)] {
            let mut window = FullWindow::default();
            (0..5).for_each(|_| window.on_request(WRITE.0, WRITE.1));
            window.on_response(Instant::now(), waited, || sync_time);
            assert_eq!(window.held_until(), None);
        }
    }

    #[test]
    fn a_client_that_sends_a_sixth_request_is_never_held_again() {
        let now = Instant::now();
        for mut window in [after(&[WRITE; 5], now, SLOW), after(&[WRITE; 6], now, SLOW)] {
            window.on_request(WRITE.0, WRITE.1);
            for _ in 0..5 {
                assert_eq!(window.held_until(), None);
                window.on_response(now, SLOW, || SLOW / 2);
            }
        }
    }
}
