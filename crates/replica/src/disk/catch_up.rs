//! Makes the followers that are behind take turns on their disk.
//!
//! A broker that returns would otherwise fetch for all partitions at once. Its disk then has many seconds of writes queued,
//! and producers wait behind them as soon as a partition rejoins the ISR. So a follower outside the ISR holds a *permit* `P`
//! for each response, from before its fetch until the records are flushed. It fetches only while the permits of its disk
//! add up to less than the *catch-up window*.
//!
//! A follower that has reached the leader's high watermark needs no permit, because producers may wait for it from then on.

use klamm_types::{Offset, Timestamp};

const WINDOW_BYTES_MIN: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The window is what the disk writes in a second, divided by this number.
const CAP_PART: u64 = 8;
/// A fetch keeps its permit for about half the time in which the disk writes the window. So long links and slow leaders
/// can still supply twice the disk's throughput.
const RESPONSE_TIMEOUT_MS: i64 = 60;
/// A log that is not flushed must not stop the others.
const FLUSH_TIMEOUT_MS: i64 = 5_000;

/// The size of the window in bytes, on a disk with this throughput `cap`.
pub fn catch_up_window(cap: Option<u64>) -> u64 {
    cap.map_or(WINDOW_BYTES_MAX, |cap| (cap / CAP_PART).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX))
}

/// A response to a follower outside the ISR.
#[derive(Clone, Copy, Debug)]
pub struct CatchUpResponse {
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub high_watermark: Offset,
    pub bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The first fetch needs no permit, because most partitions are idle and their fetches get no records.
    Unknown,
    /// The next fetch waits for a permit for the size of the last response.
    Behind {
        bytes: u64,
    },
    /// The pending fetch has had its turn.
    Admitted,
    Near,
}

#[derive(Debug)]
struct Held<P> {
    _permit: P,
    /// `None` for the permit of a pending fetch.
    end_offset: Option<Offset>,
    expires_at: Timestamp,
}

/// One follower's use of the catch-up window. It returns a permit by dropping it.
#[derive(Debug)]
pub struct CatchUp<P> {
    stage: Stage,
    held: Vec<Held<P>>,
}

impl<P> Default for CatchUp<P> {
    fn default() -> Self {
        Self { stage: Stage::Unknown, held: Vec::new() }
    }
}

impl<P> CatchUp<P> {
    /// Called for a response to a follower in the ISR.
    pub fn reset(&mut self) {
        self.stage = Stage::Unknown;
    }

    /// Returns whether the records may be appended. If not, they are fetched again in the follower's turn. `permit` is
    /// for their size.
    pub fn on_response(
        &mut self,
        now: Timestamp,
        response: CatchUpResponse,
        has_room: bool,
        permit: impl FnOnce() -> P,
    ) -> bool {
        if self.stage == Stage::Near || response.start_offset >= response.high_watermark {
            self.stage = Stage::Near;
            return true;
        }
        if response.bytes == 0 {
            return true;
        }
        let may_append = has_room || self.stage == Stage::Admitted;
        let is_near = may_append && response.end_offset >= response.high_watermark;
        self.stage = if is_near { Stage::Near } else { Stage::Behind { bytes: response.bytes } };
        if may_append {
            let expires_at = now.plus_millis(FLUSH_TIMEOUT_MS);
            self.held.push(Held { _permit: permit(), end_offset: Some(response.end_offset), expires_at });
        }
        self.held.retain(|held| held.end_offset.is_some());
        may_append
    }

    /// The bytes for which the next fetch needs a permit; `None` if it may be sent.
    pub fn wanted_bytes(&self) -> Option<u64> {
        match self.stage {
            Stage::Behind { bytes } => Some(bytes),
            Stage::Unknown | Stage::Admitted | Stage::Near => None,
        }
    }

    pub fn on_permit(&mut self, now: Timestamp, permit: P) {
        self.stage = Stage::Admitted;
        let expires_at = now.plus_millis(RESPONSE_TIMEOUT_MS);
        self.held.push(Held { _permit: permit, end_offset: None, expires_at });
    }

    /// Returns the permits whose records are flushed, and those that have expired.
    pub fn release(&mut self, now: Timestamp, flushed_end: Offset) {
        self.held.retain(|held| now < held.expires_at && held.end_offset.is_none_or(|end| flushed_end < end));
    }

    pub fn has_permits(&self) -> bool {
        !self.held.is_empty()
    }

    /// When to call [`release`](Self::release) at the latest; `None` without permits.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.held.iter().map(|held| held.expires_at).min()
    }
}

#[cfg(test)]
#[path = "catch_up_test.rs"]
mod tests;
