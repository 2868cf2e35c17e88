//! Makes room in a journal that has bytes of many segments, while it keeps taking flushes.
//!
//! A reset would stop the journal until all these segments are synced. So they are synced before it is full, and then
//! the header drops the frames that were written before those syncs began (`journal-reset-order`).

use std::sync::Arc;

use super::ring::RingPosition;
use super::{Journal, SYNC_THREADS, State};
use crate::disk::cached_file::CachedFile;
use crate::error::StorageError;

/// Reclaiming begins when the journal's free room is its capacity divided by this number.
const ROOM_PART: u64 = 4;
/// So many segments are synced between two looks at the journal's room, by one thread or by several.
const SERIAL_STEP: usize = 4;
const PARALLEL_STEP: usize = 4 * SYNC_THREADS;
/// Reclaiming aims to end while the room with which it began, divided by this number, is still free.
const SPARE_PART: u64 = 8;

/// The oldest frames of a journal, whose segments are being synced.
#[derive(Debug)]
#[must_use = "the room is free only after `Journal::reclaim`"]
pub struct OldFrames {
    end: RingPosition,
    segments: Vec<Arc<CachedFile>>,
    /// The journal's free room when they were chosen.
    room: u64,
}

/// The work and the free room with which reclaiming began.
struct Pace {
    segments: usize,
    room: u64,
}

impl Pace {
    /// How many segments to sync next, and with how many threads. Flushes queue behind parallel syncs, so these are
    /// used only if the room has shrunk faster than the work.
    fn next_step(&self, segments_left: usize, room_left: u64) -> (usize, usize) {
        let spare = self.room / SPARE_PART;
        let needed = spare + (self.room - spare) * segments_left as u64 / self.segments as u64;
        let is_late = segments_left < self.segments && room_left < needed;
        if is_late { (PARALLEL_STEP, SYNC_THREADS) } else { (SERIAL_STEP, 1) }
    }
}

impl Journal {
    /// The frames that another thread must now [reclaim](Self::reclaim), if the journal is nearly full and its reset
    /// would be slow.
    pub(crate) fn frames_due(&self) -> Option<OldFrames> {
        // The caller must not wait for a reset.
        let mut state = self.state.try_lock()?;
        let capacity = self.capacity(&state);
        let is_due = state.segments.len() > SYNC_THREADS
            && state.file.as_ref()?.laps.room(capacity) <= capacity / ROOM_PART;
        if is_due { self.choose_frames(&mut state) } else { None }
    }

    /// All frames so far. `None` if there are none, others are being reclaimed, or the ring is not allowed.
    pub fn old_frames(&self) -> Option<OldFrames> {
        self.choose_frames(&mut self.state.lock())
    }

    fn choose_frames(&self, state: &mut State) -> Option<OldFrames> {
        if state.segments.is_empty() || !state.reclaimed_segments.is_empty() {
            return None;
        }
        let laps = state.file.as_ref()?.laps;
        let room = laps.room(self.capacity(state));
        state.reclaimed_segments = std::mem::take(&mut state.segments);
        let segments = state.reclaimed_segments.values().map(Arc::clone).collect();
        Some(OldFrames { end: laps.end(), segments, room })
    }

    /// Syncs the segments of `frames`, and frees their room. A reset that comes first ends this.
    pub fn reclaim(&self, frames: OldFrames) -> Result<(), StorageError> {
        let OldFrames { end, segments, room } = frames;
        let pace = Pace { segments: segments.len(), room };
        let mut left = segments.as_slice();
        while !left.is_empty() {
            let state = self.state.lock();
            let laps = state.file.as_ref().map(|file| file.laps);
            let Some(laps) = laps.filter(|laps| laps.starting_at(end).is_some()) else { return Ok(()) };
            let (step, threads) = pace.next_step(left.len(), laps.room(self.capacity(&state)));
            drop(state);
            let (now, later) = left.split_at(step.min(left.len()));
            self.sync_segments(now.iter(), threads)?;
            left = later;
        }
        let mut state = self.state.lock();
        let Some(laps) = state.file.as_ref().and_then(|file| file.laps.starting_at(end)) else {
            return Ok(());
        };
        self.replace_laps(&mut state, laps)?;
        state.reclaimed_segments.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOM: u64 = 16 << 20;

    /// Reclaims while flushes fill `percent` of the room in the time of syncing all segments one by one. Returns the
    /// room that is left, and the most threads that were used.
    fn reclaim(segments: usize, percent: u64) -> (u64, usize) {
        let pace = Pace { segments, room: ROOM };
        let filled_per_sync = ROOM * percent / 100 / segments as u64;
        let mut left = segments;
        let mut room = ROOM;
        let mut most_threads = 1;
        while left > 0 {
            let (step, threads) = pace.next_step(left, room.saturating_sub(1));
            let step = step.min(left);
            room = room.saturating_sub(filled_per_sync * step.div_ceil(threads) as u64);
            left -= step;
            most_threads = most_threads.max(threads);
        }
        (room, most_threads)
    }

    #[test]
    fn reclaiming_ends_before_the_room_and_hurries_only_if_it_must() {
        for segments in [12, 30, 64, 100, 1_000] {
            for percent in 1..=200 {
                let (room, threads) = reclaim(segments, percent);
                assert!(room > 0, "{segments} segments at {percent} % are late");
                assert!(percent > 80 || threads == 1, "{segments} segments at {percent} % hurry");
            }
        }
    }
}
