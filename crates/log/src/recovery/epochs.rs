//! The third pass of recovery: rebuilds the leader epochs from `leader-epoch-checkpoint` and from the batches
//! that the second pass has read, its `Tail`.
//!
//! The file may lack epochs (those of batches after the recovery point), have epochs whose batches were lost,
//! or contradict the batches (after a truncation followed by other epochs). The batches take precedence; the
//! file only adds epochs without batches.

use klamm_types::{EpochEntry, LeaderEpochCache, Offset};

use super::tail::{EpochRun, Tail};
use crate::error::{Describe as _, LogError};
use crate::segment::floor_segment;
use crate::segment::scan::{BatchScanner, Scanned, Sound};
use crate::tiered::local_start::LocalStart;

/// Reads the leader epochs and makes them consistent with the log. Returns whether the file must be written.
pub(super) fn pass(
    tail: &Tail,
    log_start: Offset,
    local_start: Option<&LocalStart>,
) -> Result<(LeaderEpochCache, bool), LogError> {
    let stored = tail.stored_epochs.as_ref();
    let entries = stored.map_or(&[][..], LeaderEpochCache::entries);
    let credible: Vec<_> = entries.iter().copied().filter(|entry| is_credible(entry, tail)).collect();
    // Read batches below the recovered tail only if the file does not cover them.
    let known_from = credible.first().map_or(tail.log_end, |entry| entry.start_offset);
    let unknown =
        if known_from > log_start { unknown_below(tail, known_from, log_start)? } else { Vec::new() };
    let runs = tail.epochs.iter().map(|run| run.entry);
    let mut all: Vec<_> = unknown.into_iter().chain(credible).chain(runs).collect();
    // The earliest start of an epoch first: later ones of the same epoch change nothing.
    all.sort_by_key(|entry| (entry.epoch, entry.start_offset));
    let mut epochs = LeaderEpochCache::new();
    for EpochEntry { epoch, start_offset } in all {
        epochs.assign(epoch, start_offset);
    }
    // The epochs of remote offsets come from the `.local-start` file: no local batch has them, and
    // `leader-epoch-checkpoint` has no checksum.
    if let Some(local_start) = local_start {
        epochs = local_start.continued_by(&epochs);
    }
    epochs.truncate_from_start(log_start);
    // Epochs below the log start may stay in the file, so a log that retention has shortened opens on a full disk.
    let mut stored = stored.cloned();
    if let Some(stored) = &mut stored {
        stored.truncate_from_start(log_start);
    }
    let changed = stored.as_ref() != Some(&epochs);
    Ok((epochs, changed))
}

/// Whether the log can have had this epoch from there on: no batch past its start is of an older one.
fn is_credible(entry: &EpochEntry, tail: &Tail) -> bool {
    let contradicts = |run: &EpochRun| run.entry.epoch < entry.epoch && run.end > entry.start_offset;
    entry.start_offset <= tail.log_end && !tail.epochs.iter().any(contradicts)
}

/// The epochs of the batches in `log_start..end`, by reading their headers.
fn unknown_below(tail: &Tail, end: Offset, log_start: Offset) -> Result<Vec<EpochEntry>, LogError> {
    let mut found = LeaderEpochCache::new();
    let segments = &tail.segments;
    for segment in &segments[floor_segment(segments, log_start)..] {
        if segment.base_offset() >= end || segment.size() == 0 {
            continue;
        }
        let file = segment.open_log()?;
        let mut batches = segment.batches(file.as_ref(), 0, BatchScanner::LOOKUP_BUFFER);
        while let Some(next) = batches.next().describe_with("read", || segment.log().path())? {
            // Damage is reported by the recovery of the tail, or by a read.
            let Sound::Batch(Scanned { header, .. }) = next else { continue };
            if header.base_offset() >= end {
                break;
            }
            if header.next_offset() > log_start {
                found.assign(header.leader_epoch(), header.base_offset());
            }
        }
    }
    Ok(found.entries().to_vec())
}
