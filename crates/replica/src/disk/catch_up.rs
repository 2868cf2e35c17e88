//! Makes the followers that are behind take turns on their disk.
//!
//! A broker that returns would otherwise fetch for all partitions at once. Its disk then has many seconds of writes queued,
//! and producers wait behind them as soon as a partition rejoins the ISR. So a follower outside the ISR needs a *permit* `P`
//! for each response, from before its fetch until the records are flushed. The permits of a disk add up to its *catch-up window*.
//!
//! A follower that has reached the leader's high watermark needs no permit, because producers may wait for it from then on.

use klamm_types::{Offset, Timestamp};

/// The window of a disk whose throughput cap is unknown or high.
pub const CATCH_UP_WINDOW_BYTES: u32 = 32 << 20;
const WINDOW_BYTES_MIN: u64 = 2 << 20;
/// Otherwise the window is what the disk writes in a second, divided by this number.
const CAP_PART: u64 = 8;
/// Permits expire, so that a leader that is throttled or gone, or a log that is not flushed, cannot stop the other followers.
const RESPONSE_TIMEOUT_MS: i64 = 250;
const FLUSH_TIMEOUT_MS: i64 = 5_000;

/// How much of [`CATCH_UP_WINDOW_BYTES`] a response takes, on a disk with this throughput `cap`.
pub fn catch_up_cost(bytes: usize, cap: Option<u64>) -> u32 {
    let whole = u64::from(CATCH_UP_WINDOW_BYTES);
    let window = cap.map_or(whole, |cap| (cap / CAP_PART).clamp(WINDOW_BYTES_MIN, whole));
    u32::try_from((bytes as u64).min(window) * whole / window).unwrap_or(CATCH_UP_WINDOW_BYTES)
}

/// A response with records, to a follower outside the ISR.
#[derive(Clone, Copy, Debug)]
pub struct CatchUpResponse {
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub high_watermark: Offset,
    pub bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The first fetch needs no permit, because most partitions are idle and their fetches get no records.
    Unknown,
    /// The next fetch waits for a permit for the size of the last response.
    Behind {
        bytes: usize,
    },
    /// The pending fetch has had its turn.
    Admitted,
    Near,
}

#[derive(Debug)]
struct Held<P> {
    _permit: P,
    /// `None` until the response arrives.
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
    /// Called while the follower needs no permits, such as in the ISR.
    pub fn reset(&mut self) {
        self.stage = Stage::Unknown;
    }

    /// Returns whether the records may be appended. If not, they are fetched again in the follower's turn.
    pub fn on_response(
        &mut self,
        now: Timestamp,
        response: CatchUpResponse,
        try_acquire: impl FnOnce() -> Option<P>,
    ) -> bool {
        if self.stage == Stage::Near || response.start_offset >= response.high_watermark {
            self.stage = Stage::Near;
            return true;
        }
        if response.bytes == 0 {
            return true;
        }
        let end_offset = Some(response.end_offset);
        let expires_at = now.plus_millis(FLUSH_TIMEOUT_MS);
        let was_admitted = self.stage == Stage::Admitted;
        self.stage = Stage::Behind { bytes: response.bytes };
        if let Some(held) = self.held.iter_mut().find(|held| held.end_offset.is_none()) {
            held.end_offset = end_offset;
            held.expires_at = expires_at;
        } else if let Some(_permit) = try_acquire() {
            self.held.push(Held { _permit, end_offset, expires_at });
        } else if !was_admitted {
            return false;
        }
        if response.end_offset >= response.high_watermark {
            self.stage = Stage::Near;
        }
        true
    }

    /// The bytes for which the next fetch needs a permit; `None` if it may be sent.
    pub fn wanted_bytes(&self) -> Option<usize> {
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

    /// When to call [`release`](Self::release) at the latest; `None` without permits.
    pub fn next_expiry(&self) -> Option<Timestamp> {
        self.held.iter().map(|held| held.expires_at).min()
    }
}

#[cfg(test)]
#[path = "catch_up_test.rs"]
mod tests;
