//! Finds a transaction whose marker a compacted log has missed.
//!
//! A follower can copy the batches of a transaction from one leader, and continue with another that has
//! compacted them away with their marker. The transaction would stay open forever, and `read_committed`
//! consumers would wait.

use klamm_types::Offset;

use crate::log::Log;
use crate::read::offsets::{DamagedRange, Offsets};
use crate::read::reader::LogReader;
use crate::segment::floor_segment;

/// The offsets by which replicas compare their transactions. Every transaction that begins from the log start
/// to the last stable offset has its marker below the high watermark.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StableOffsets {
    pub log_start_offset: Offset,
    pub last_stable_offset: Offset,
    pub high_watermark: Offset,
}

impl LogReader {
    /// This log's offsets for [`Log::check_markers`] on another replica; `None` if damage may hide a
    /// transaction.
    pub fn stable_offsets(&self) -> Option<StableOffsets> {
        // Read the last stable offset first. All three only grow, and the promise of `StableOffsets` stays
        // true with a later high watermark or log start, but not with a later last stable offset.
        let last_stable_offset = self.last_stable_offset();
        let high_watermark = self.high_watermark();
        let log_start_offset = self.log_start_offset();
        (!self.needs_repair()).then_some(StableOffsets {
            log_start_offset,
            last_stable_offset,
            high_watermark,
        })
    }

    /// Whether [`Log::check_markers`] has work. Never waits for the disk.
    pub fn may_lack_marker(&self, peer: StableOffsets) -> bool {
        let has_all = self.high_watermark() >= peer.high_watermark;
        let ended = peer.log_start_offset.max(self.local_start_offset())..peer.last_stable_offset;
        has_all && ended.contains(&Offsets::load(&self.offsets.first_unstable)) && !self.needs_repair()
    }
}

impl Log {
    /// Compares a compacted log with the offsets of an in-sync replica. If a transaction is open here and has
    /// ended there, its first batch counts as damaged, so that [`repair`](Self::repair) copies the log again.
    /// Returns the offset of that batch.
    pub fn check_markers(&self, peer: StableOffsets) -> Option<Offset> {
        let mut writer = self.writer();
        let high_watermark = self.high_watermark();
        // The high watermark is published before the producer state is updated for it, so update that first.
        if writer.state.producers.on_high_watermark(high_watermark) {
            writer.publish_first_unstable();
        }
        if high_watermark < peer.high_watermark || !self.may_lack_marker(peer) {
            return None;
        }
        let start = Offsets::load(&self.offsets.first_unstable);
        let segments = self.segments();
        let segment = &segments[floor_segment(&segments, start)];
        // If the read fails, it marks the segment as suspect.
        let end = segment.locate(start, segment.size()).ok()??.header.next_offset();
        self.set_damage_in(start, end, &[DamagedRange { start, end }]);
        self.note_replay(start);
        Some(start)
    }
}
