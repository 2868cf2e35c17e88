//! The manifest: a list of the partition's remote segments. Each segment's trailer has the manifest as of its
//! upload.
//!
//! A manifest names up to [`PAGE_SEGMENTS`] recent segments. When that list is full, the next manifest refers
//! to it as a page and begins a new list. A page is thus the recent list of an earlier trailer. That trailer
//! belongs to the page's last segment, so it exists as long as any segment of the page is kept.
//!
//! Retention only raises the pointer's start and writes no manifest. Entries that end at or below that start
//! do not count.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};
use klamm_types::{Offset, SegmentName, SegmentRef, TierPointer, Timestamp};

use super::encoding::{Owner, get_list, get_segment, last_section_len, put_list, put_segment};
use super::{FormatError, PartitionKey};

/// How many segments a manifest names before they become a page.
pub const PAGE_SEGMENTS: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentEntry {
    pub segment: SegmentRef,
    /// The size of the index, which is the first section of the trailer.
    pub index_len: u32,
    pub chunk_count: u32,
    pub start: Offset,
    pub end: Offset,
    /// The largest timestamp; [`Timestamp::NONE`] if no record has one.
    pub max_timestamp: Timestamp,
    pub written_at: Timestamp,
}

/// A summary of a page, which is the list of recent segments in an earlier manifest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageEntry {
    /// The page's last segment, whose trailer has that manifest.
    pub segment: SegmentRef,
    pub start: Offset,
    pub end: Offset,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// The largest [`SegmentEntry::retention_timestamp`].
    pub retention_timestamp: Timestamp,
}

/// A partition's segments without gap or overlap, oldest first: those in the pages, and then the recent ones.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Manifest {
    pub pages: Vec<PageEntry>,
    /// The segments after the last page. The last of them is the one whose trailer has this manifest.
    pub recent: Vec<SegmentEntry>,
}

/// The manifests that the caller has loaded for a [`PageNeeded`].
pub type Pages = BTreeMap<SegmentName, Arc<Manifest>>;

/// A lookup needs a page. The caller adds the manifest of this segment to its [`Pages`], and calls again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PageNeeded(pub SegmentRef);

impl SegmentEntry {
    /// The bytes of the segment that [`SegmentIndex::decode`](super::SegmentIndex::decode) takes.
    pub fn index_bytes(&self) -> Range<u64> {
        self.segment.batches_len..self.segment.batches_len + u64::from(self.index_len)
    }

    /// The time from which retention counts the segment's age. As in Kafka, this is the time at which it was
    /// written if no record has a timestamp.
    pub fn retention_timestamp(&self) -> Timestamp {
        if self.max_timestamp.0 >= 0 { self.max_timestamp } else { self.written_at }
    }
}

impl PageEntry {
    pub(super) fn segments<'a>(&self, pages: &'a Pages) -> Result<&'a [SegmentEntry], PageNeeded> {
        let page = pages.get(&self.segment.name).ok_or(PageNeeded(self.segment))?;
        Ok(&page.recent)
    }
}

impl Manifest {
    /// Returns how many of a trailer's last bytes [`decode`](Self::decode) needs. `tail` must have at least
    /// the last ten.
    pub fn encoded_len(tail: &[u8]) -> Result<usize, FormatError> {
        last_section_len(tail)
    }

    /// Decodes the manifest at the end of `tail`, which is the end of the trailer of `segment`.
    pub fn decode(
        partition: PartitionKey,
        segment: SegmentRef,
        mut tail: &[u8],
    ) -> Result<Self, FormatError> {
        let mut payload = Owner(partition, segment.name).take_section(&mut tail, "manifest")?;
        let pages = get_list(&mut payload, |bytes| {
            Ok(PageEntry {
                segment: get_segment(bytes)?,
                start: Offset(bytes.try_get_i64()?),
                end: Offset(bytes.try_get_i64()?),
                bytes: bytes.try_get_u64()?,
                max_timestamp: Timestamp(bytes.try_get_i64()?),
                retention_timestamp: Timestamp(bytes.try_get_i64()?),
            })
        })?;
        let recent = get_list(&mut payload, |bytes| {
            Ok(SegmentEntry {
                segment: get_segment(bytes)?,
                index_len: bytes.try_get_u32()?,
                chunk_count: bytes.try_get_u32()?,
                start: Offset(bytes.try_get_i64()?),
                end: Offset(bytes.try_get_i64()?),
                max_timestamp: Timestamp(bytes.try_get_i64()?),
                written_at: Timestamp(bytes.try_get_i64()?),
            })
        })?;
        let manifest = Self { pages, recent };
        let is_own = manifest.recent.last().is_some_and(|last| last.segment == segment);
        if is_own && manifest.is_contiguous() { Ok(manifest) } else { Err(FormatError::Inconsistent) }
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_list(out, &self.pages, |page, out| {
            put_segment(&page.segment, out);
            out.put_i64(page.start.0);
            out.put_i64(page.end.0);
            out.put_u64(page.bytes);
            out.put_i64(page.max_timestamp.0);
            out.put_i64(page.retention_timestamp.0);
        });
        put_list(out, &self.recent, |entry, out| {
            put_segment(&entry.segment, out);
            out.put_u32(entry.index_len);
            out.put_u32(entry.chunk_count);
            out.put_i64(entry.start.0);
            out.put_i64(entry.end.0);
            out.put_i64(entry.max_timestamp.0);
            out.put_i64(entry.written_at.0);
        });
    }

    fn is_contiguous(&self) -> bool {
        let pages = self.pages.iter().map(|page| (page.start, page.end));
        let mut ranges = pages.chain(self.recent.iter().map(|entry| (entry.start, entry.end)));
        let mut expected = None;
        ranges
            .all(|(start, end)| start < end && expected.replace(end).is_none_or(|expected| expected == start))
    }

    /// The memory that the manifest takes.
    pub fn weight(&self) -> usize {
        size_of_val(self.pages.as_slice()) + size_of_val(self.recent.as_slice())
    }

    /// Returns the beginning of the next manifest: the entries that end above `start`, with room for one more
    /// segment.
    pub(super) fn continued(&self, start: Offset, page_segments: usize) -> Self {
        let mut pages: Vec<_> = self.pages.iter().filter(|page| page.end > start).copied().collect();
        let mut recent: Vec<_> = self.recent.iter().filter(|entry| entry.end > start).copied().collect();
        let all = &self.recent;
        if let (Some(first), Some(last)) = (all.first(), all.last())
            && recent.len() >= page_segments
        {
            let max = |of: fn(&SegmentEntry) -> Timestamp| all.iter().map(of).fold(Timestamp::NONE, Ord::max);
            pages.push(PageEntry {
                segment: last.segment,
                start: first.start,
                end: last.end,
                bytes: all.iter().map(|entry| entry.segment.batches_len).sum(),
                max_timestamp: max(|entry| entry.max_timestamp),
                retention_timestamp: max(SegmentEntry::retention_timestamp),
            });
            recent.clear();
        }
        Self { pages, recent }
    }

    /// The page that has the first segment that ends above `offset`; `None` if that segment is a recent one.
    pub fn page_for(&self, offset: Offset) -> Option<&PageEntry> {
        self.pages.get(self.pages.partition_point(|page| page.end <= offset))
    }

    /// The recent segment that contains `offset`.
    pub fn recent_for(&self, offset: Offset) -> Option<&SegmentEntry> {
        let entry = self.recent.get(self.recent.partition_point(|entry| entry.end <= offset));
        entry.filter(|entry| entry.start <= offset)
    }

    /// The segment that contains `offset`.
    pub fn find(&self, offset: Offset, pages: &Pages) -> Result<Option<SegmentEntry>, PageNeeded> {
        let Some(page) = self.page_for(offset) else { return Ok(self.recent_for(offset).copied()) };
        let contains = |entry: &&SegmentEntry| (entry.start..entry.end).contains(&offset);
        Ok(page.segments(pages)?.iter().find(contains).copied())
    }

    /// All segments that end above `start`, oldest first.
    pub fn segments(&self, start: Offset, pages: &Pages) -> Result<Vec<SegmentEntry>, PageNeeded> {
        let mut segments = Vec::new();
        for page in self.pages.iter().filter(|page| page.end > start) {
            segments.extend_from_slice(page.segments(pages)?);
        }
        segments.extend_from_slice(&self.recent);
        segments.retain(|entry| entry.end > start);
        Ok(segments)
    }

    /// Whether neither `pointer` nor any later pointer needs the objects of `name`. `self` must be the
    /// manifest of the pointer's newest segment, or the default if the pointer has none.
    pub fn is_dead(
        &self,
        pointer: &TierPointer,
        name: SegmentName,
        pages: &Pages,
    ) -> Result<bool, PageNeeded> {
        if name.sequence > pointer.sequence {
            return Ok(false);
        }
        if pointer.newest.is_none() {
            return Ok(true);
        }
        let page = self.pages.partition_point(|page| page.segment.name.sequence < name.sequence);
        let segments = match self.pages.get(page) {
            Some(page) if page.end <= pointer.start => return Ok(true),
            Some(page) => page.segments(pages)?,
            None => &self.recent,
        };
        Ok(!segments.iter().any(|entry| entry.segment.name == name && entry.end > pointer.start))
    }
}
