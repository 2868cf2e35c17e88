//! Applies retention to a tier pointer: it raises the pointer's start, and recomputes its totals.
//!
//! The sizes and times of the segments come from the manifest and its pages (see `manifest.rs`).

use klamm_types::{Offset, TierPointer, Timestamp};

use super::{Manifest, PageNeeded, Pages};

/// The limits of one run of retention. As in Kafka, time and size drop only whole segments, oldest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    /// The start of the partition's log, which DeleteRecords may have moved into a segment.
    pub log_start: Offset,
    /// A segment is dropped if all its records are older than this.
    pub expired_before: Option<Timestamp>,
    /// By how much both tiers together, with each record counted once, exceed `retention.bytes`. Segments are
    /// dropped as long as they fit into this excess.
    pub excess_bytes: u64,
}

impl Retention {
    /// Whether [`Manifest::retain`] may change `pointer`. If not, its manifest need not be read.
    pub fn may_change(&self, pointer: &TierPointer) -> bool {
        pointer.newest.is_some()
            && (self.log_start > pointer.start
                || self.excess_bytes > 0
                || self.expired_before.is_some_and(|limit| pointer.oldest_timestamp < limit))
    }

    /// Whether the next segment or page, which has these totals, is dropped. If so, it counts against the
    /// excess.
    fn try_drop(&mut self, end: Offset, bytes: u64, timestamp: Timestamp) -> bool {
        let goes = end <= self.log_start
            || (self.excess_bytes > 0 && bytes <= self.excess_bytes)
            || self.expired_before.is_some_and(|limit| timestamp < limit);
        if goes {
            self.excess_bytes = self.excess_bytes.saturating_sub(bytes);
        }
        goes
    }
}

impl Manifest {
    /// Returns the pointer that follows `pointer` once `retention` is applied, or `None` if its start does
    /// not move. The start never passes the pointer's end. `self` must be the manifest of the pointer's
    /// newest segment. On [`PageNeeded`], add that page to `pages` and call again.
    pub fn retain(
        &self,
        pointer: &TierPointer,
        retention: Retention,
        pages: &Pages,
    ) -> Result<Option<TierPointer>, PageNeeded> {
        let start = self.first_kept(pointer, retention, pages)?.max(retention.log_start).min(pointer.end);
        if start <= pointer.start {
            return Ok(None);
        }
        let mut next = TierPointer {
            sequence: pointer.sequence + 1,
            newest: pointer.newest.filter(|_| start < pointer.end),
            start,
            bytes: 0,
            oldest_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
            ..*pointer
        };
        let mut kept_pages = self.pages.iter().filter(|page| page.end > start);
        let first_page = kept_pages.next().map(|page| page.segments(pages)).transpose()?.unwrap_or_default();
        let kept = first_page.iter().chain(&self.recent).filter(|entry| entry.end > start);
        if let Some(oldest) = kept.clone().next() {
            next.oldest_timestamp = oldest.retention_timestamp();
        }
        let totals = kept.map(|entry| (entry.segment.batches_len, entry.max_timestamp));
        for (bytes, max_timestamp) in totals.chain(kept_pages.map(|page| (page.bytes, page.max_timestamp))) {
            next.bytes += bytes;
            next.max_timestamp = next.max_timestamp.max(max_timestamp);
        }
        Ok(Some(next))
    }

    /// The start of the first segment that is kept.
    fn first_kept(
        &self,
        pointer: &TierPointer,
        mut retention: Retention,
        pages: &Pages,
    ) -> Result<Offset, PageNeeded> {
        let kept_pages = self.pages.iter().filter(|page| page.end > pointer.start);
        for page in kept_pages.map(Some).chain([None]) {
            let segments = match page {
                // Drop a page as a whole only if none of it was dropped before: its totals would include
                // segments that are gone already.
                Some(page)
                    if page.start >= pointer.start
                        && retention.try_drop(page.end, page.bytes, page.retention_timestamp) =>
                {
                    continue;
                }
                Some(page) => page.segments(pages)?,
                None => &self.recent,
            };
            for entry in segments.iter().filter(|entry| entry.end > pointer.start) {
                if !retention.try_drop(entry.end, entry.segment.batches_len, entry.retention_timestamp()) {
                    return Ok(entry.start);
                }
            }
        }
        Ok(pointer.end)
    }
}
