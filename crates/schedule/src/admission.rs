//! Bounds the bytes that are appended to a volume but not yet written.
//!
//! Producers wait in the [fair order](FairQueue) while the backlog is at its bound, and followers that catch up wait among
//! them. Followers in the ISR have a higher bound, so they wait only if their disk is slower than those of their leaders.
//! Above a bound, a part of what is flushed is still admitted. So a quiet client never waits for the whole excess.

use std::time::Duration;

use crate::fair_queue::{FairQueue, Flow, SharePath};

/// Above their bound, followers in the ISR get the flushed bytes divided by this number ...
const IN_SYNC_PART: u64 = 2;
/// ... and the others by this one. It is small, because each admitted byte comes back from the other leaders several times.
const OTHERS_PART: u64 = 6;
/// Catching up costs this many times its bytes, so it gets a fifth beside the producers of one listener.
const CATCH_UP_FACTOR: u64 = 4;
/// What a quiet client, and a queue above its bound, can save up.
const CREDIT_BYTES: u64 = 128 << 10;
/// Admitted bytes count as unwritten for at most this long. They have been appended by then, or the follower got none.
const PROMISE: Duration = Duration::from_millis(100);
const FOLLOWERS: SharePath = [u64::MAX; 3];

/// The records on their way to one volume.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    pub unwritten_bytes: u64,
    /// The producers' bound on `unwritten_bytes`.
    pub bytes_max: u64,
    /// All bytes that have left the backlog so far.
    pub flushed_bytes: u64,
    /// The volume hangs and is demoted. The bound then has room for the producers in the queue, so that they learn of
    /// their new leaders.
    pub is_abandoned: bool,
}

/// A response with records, as its follower sees it.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    /// The follower is in the ISR, or that is below its minimum.
    pub is_needed: bool,
    /// Producers may wait for a follower that has come this far.
    pub reaches_high_watermark: bool,
    /// A producer waits for these records.
    pub is_awaited: bool,
    pub bytes: u64,
    /// The size of the turn that the follower has waited for before this fetch; 0 if it did not wait.
    pub paid_bytes: u64,
}

/// Who wants to append.
#[derive(Debug)]
pub enum Writer<'a> {
    /// A follower that producers may wait for.
    InSync,
    Producer(&'a mut Flow),
    CatchUp,
}

impl Backlog {
    /// Whether a writer must take its place in the [`Admission`], which `has_waiters` or not.
    pub fn must_queue(self, writer: &Writer<'_>, bytes: u64, has_waiters: bool) -> bool {
        match writer {
            Writer::InSync => self.is_overrun(),
            Writer::Producer(_) | Writer::CatchUp => has_waiters || !self.fits(false, bytes),
        }
    }

    /// Whether a follower must drop a response, and fetch it again in its turn. It learns the size only on arrival, and
    /// thousands may get their first responses at once.
    pub fn drops(self, fetched: Fetched) -> bool {
        let is_paid = fetched.bytes <= fetched.paid_bytes + fetched.paid_bytes / 4;
        let exceeds_bound = match fetched.is_needed {
            true => !fetched.is_awaited && self.unwritten_bytes > 2 * self.bytes_max,
            false => self.is_overrun(),
        };
        exceeds_bound && !is_paid
    }

    /// As what a follower pays for a response.
    pub fn writer_of(self, fetched: Fetched) -> Writer<'static> {
        let is_in_sync = fetched.is_needed || (fetched.reaches_high_watermark && !self.drops(fetched));
        if is_in_sync { Writer::InSync } else { Writer::CatchUp }
    }

    fn is_overrun(self) -> bool {
        self.unwritten_bytes > self.bound(true)
    }

    /// A very large request counts as half of the bound, or it would never fit.
    fn fits(self, is_in_sync: bool, bytes: u64) -> bool {
        self.unwritten_bytes + bytes.min(self.bytes_max / 2) <= self.bound(is_in_sync)
    }

    fn bound(self, is_in_sync: bool) -> u64 {
        match (is_in_sync, self.is_abandoned) {
            (true, _) => self.bytes_max + self.bytes_max / 2,
            (false, true) => 3 * self.bytes_max,
            (false, false) => self.bytes_max,
        }
    }
}

/// The writers of type `T` that wait for one volume.
#[derive(Debug)]
pub struct Admission<T> {
    /// The followers in the ISR come first.
    lanes: [Lane<T>; 2],
    flushed_bytes: u64,
    promised_bytes: u64,
    promised_until: Duration,
}

#[derive(Debug)]
struct Lane<T> {
    is_in_sync: bool,
    waiting: FairQueue<(u64, T)>,
    /// What may be admitted above the bound.
    credit: u64,
}

impl<T> Default for Admission<T> {
    fn default() -> Self {
        let lane = |is_in_sync| Lane { is_in_sync, waiting: FairQueue::new(CREDIT_BYTES), credit: 0 };
        Self {
            lanes: [true, false].map(lane),
            flushed_bytes: 0,
            promised_bytes: 0,
            promised_until: Duration::ZERO,
        }
    }
}

impl<T> Admission<T> {
    pub fn is_empty(&self) -> bool {
        self.lanes.iter().all(|lane| lane.waiting.is_empty())
    }

    /// Queues a writer. A follower gives the size of its last response, and waits before its next fetch.
    pub fn push(&mut self, backlog: Backlog, writer: Writer<'_>, bytes: u64, item: T) {
        self.observe(backlog);
        let [in_sync, others] = &mut self.lanes;
        let followers = &mut Flow::new(FOLLOWERS);
        match writer {
            Writer::InSync => in_sync.waiting.push(followers, bytes, (bytes, item)),
            Writer::Producer(flow) => others.waiting.push(flow, bytes, (bytes, item)),
            Writer::CatchUp => others.waiting.push(followers, bytes * CATCH_UP_FACTOR, (bytes, item)),
        }
    }

    /// The next writer that may go on. Time alone can make room, so this must be called again while any waits.
    pub fn pop(&mut self, now: Duration, mut backlog: Backlog) -> Option<T> {
        self.observe(backlog);
        if now >= self.promised_until {
            (self.promised_bytes, self.promised_until) = (0, now + PROMISE);
        }
        backlog.unwritten_bytes += self.promised_bytes;
        let (bytes, item) = self.lanes.iter_mut().find_map(|lane| lane.pop(backlog))?;
        self.promised_bytes += bytes;
        Some(item)
    }

    fn observe(&mut self, backlog: Backlog) {
        let flushed = backlog.flushed_bytes.saturating_sub(self.flushed_bytes);
        self.flushed_bytes += flushed;
        self.lanes.iter_mut().for_each(|lane| lane.on_flushed(flushed));
    }
}

impl<T> Lane<T> {
    fn on_flushed(&mut self, bytes: u64) {
        let part = if self.is_in_sync { IN_SYNC_PART } else { OTHERS_PART };
        self.credit += bytes.div_ceil(part);
        if self.waiting.is_empty() {
            self.credit = self.credit.min(CREDIT_BYTES);
        }
    }

    fn pop(&mut self, backlog: Backlog) -> Option<(u64, T)> {
        let bytes = self.waiting.first()?.0;
        if bytes > self.credit && !backlog.fits(self.is_in_sync, bytes) {
            return None;
        }
        self.credit = self.credit.saturating_sub(bytes);
        self.waiting.pop()
    }
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
