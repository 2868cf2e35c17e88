//! Finds the log start and the local start. It also completes `restart_with_state`, which empties a log and
//! continues it after the remote records, if a crash has interrupted that.
//!
//! After trimming, the local start is past the log start. A `.local-start` file and the file `segment-list`
//! both record it.

use std::ops::Range;
use std::sync::Arc;

use klamm_types::{Offset, TopicId};

use super::OpenOptions;
use super::names::{ListedSegment, Listing};
use crate::damage::segment_list::SegmentList;
use crate::disk::partition_dir::PartitionDir;
use crate::error::LogError;
use crate::tiered::local_start::{FoundStart, LocalStart, finish_restart};

/// Reads what the files say about trimming. Never removes a record.
pub(super) fn find(
    dir: &Arc<PartitionDir>,
    topic_id: Option<TopicId>,
    list: Option<&SegmentList>,
    listing: &mut Listing,
) -> Result<FoundStart, LogError> {
    let owner = SegmentList::owner_of(topic_id, dir.partition.partition);
    let listed = list.map_or(Offset::ZERO, |list| list.trimmed_end);
    let found = FoundStart::read(dir.fs(), &dir.path(), owner, &listing.local_starts, listed)?;
    let segments = listing.segments.iter().map(|listed| (listed.base_offset, listed.size));
    if found.is_restart_pending(segments) && list.is_none_or(|list| list.start <= found.trimmed_end) {
        let old: Vec<_> = listing.segments.iter().map(|listed| listed.base_offset).collect();
        finish_restart(dir, &old, found.trimmed_end)?;
        listing.segments = vec![ListedSegment { base_offset: found.trimmed_end, size: 0, indexed: true }];
    }
    Ok(found)
}

/// Where a recovered log starts.
pub(super) struct Start {
    pub(super) log_start: Offset,
    /// The base offset of the first segment if older ones were left to the object store; otherwise 0.
    pub(super) trimmed_end: Offset,
    /// The content of the `.local-start` file: the epochs and producers at or before `trimmed_end`.
    pub(super) stored: Option<LocalStart>,
}

impl Start {
    /// Decides where the log starts. `local` are the offsets of its segments. Segments that a crash has kept
    /// from being trimmed stay in the log.
    pub(super) fn settle(
        options: &OpenOptions,
        found: FoundStart,
        local: Range<Offset>,
    ) -> Result<Self, LogError> {
        let log_start = found.log_start(options.log_start_offset, local.start).min(local.end);
        if log_start < options.log_start_offset {
            // After another crash, the stored start would hide the records that are appended below it.
            options.log_dir.lower_log_start(&options.partition, log_start)?;
        }
        let trimmed_end = if local.start <= found.trimmed_end { local.start } else { Offset::ZERO };
        let stored =
            found.stored.filter(|stored| trimmed_end > Offset::ZERO && stored.state.offset() <= local.end);
        Ok(Self { log_start, trimmed_end, stored })
    }

    /// Whether the `.local-start` files, with the offsets `named`, are as they should be.
    pub(super) fn is_recorded_in(&self, named: &[Offset]) -> bool {
        match &self.stored {
            Some(stored) => named == [self.trimmed_end] && stored.state.offset() == self.trimmed_end,
            None => named.is_empty() && self.log_start >= self.trimmed_end,
        }
    }
}
