//! Chooses the neighbouring segments that compaction merges into one, so that small segments do not pile up.

use std::ops::Range;

use klamm_types::Offset;

/// The data of a segment that grouping needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentExtent {
    pub(super) base_offset: Offset,
    /// The base offset of the segment after it.
    pub(super) end: Offset,
    pub(super) bytes: u64,
}

/// Divides segments into groups: each fits into one segment even if nothing is removed.
pub(super) fn groups(segments: &[SegmentExtent], bytes_max: u64) -> Vec<Range<usize>> {
    let mut groups: Vec<Range<usize>> = Vec::new();
    let mut bytes = 0;
    for (i, segment) in segments.iter().enumerate() {
        if let Some(group) = groups.last_mut()
            && bytes + segment.bytes <= bytes_max
            // Indexes count offsets from the first in 31 bits.
            && segments[group.start].base_offset.distance_to(segment.end) <= i32::MAX as u64
        {
            group.end = i + 1;
            bytes += segment.bytes;
        } else {
            groups.push(i..i + 1);
            bytes = segment.bytes;
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extents(segments: &[(i64, u64)], end: i64) -> Vec<SegmentExtent> {
        let ends = segments.iter().skip(1).map(|(base, _)| *base).chain([end]);
        let extent = |((base, bytes), end): (&(i64, u64), i64)| SegmentExtent {
            base_offset: Offset(*base),
            end: Offset(end),
            bytes: *bytes,
        };
        segments.iter().zip(ends).map(extent).collect()
    }

    /// The end of each group, where the next one starts.
    fn ends(segments: &[SegmentExtent], bytes_max: u64) -> Vec<usize> {
        let groups = groups(segments, bytes_max);
        let starts = groups.iter().map(|group| group.start);
        let ends: Vec<_> = groups.iter().map(|group| group.end).collect();
        assert!(starts.eq([0].into_iter().chain(ends.iter().copied()).take(groups.len())));
        ends
    }

    #[test]
    fn small_neighbours_become_one() {
        let segments = extents(&[(0, 100), (10, 40), (20, 30), (30, 31), (40, 90), (50, 10)], 60);
        assert_eq!(ends(&segments, 100), [1, 3, 4, 6]);
        assert_eq!(ends(&segments, 50), [1, 2, 3, 4, 5, 6]);
        assert_eq!(ends(&segments, 1000), [6]);
        assert!(groups(&[], 1000).is_empty());
    }

    #[test]
    fn no_segment_spans_more_offsets_than_an_index_can_count() {
        let far = i64::from(i32::MAX);
        let segments = extents(&[(5, 1), (10, 1), (20, 1)], 5 + far);
        assert_eq!(ends(&segments, 1000), [3]);
        let segments = extents(&[(5, 1), (10, 1), (20, 1)], 6 + far);
        assert_eq!(ends(&segments, 1000), [2, 3]);
    }
}
