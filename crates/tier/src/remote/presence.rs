//! Checks that the store has the objects of some offsets, before a replica drops its own copy of them.
//!
//! The cache is not used: it has what this broker has uploaded or read earlier, perhaps in another bucket. A
//! store writes an object completely or not at all, so reading its last byte shows that it is there.
//!
//! The check starts from the segment that the partition's pointer names. That segment's manifest lists the
//! others, the older ones through pages.

use std::ops::Range;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_types::{Offset, SegmentRef, TierPointer};

use super::{Remote, RemoteError};
use crate::segment::{PartitionKey, PieceRange};

/// How many objects are checked at once.
const CONCURRENT_OBJECTS: usize = 4;

impl Remote {
    /// Fails unless the store has the newest manifest of `pointer`, and all objects with records in `offsets`.
    /// Offsets below the pointer's start are deleted, and need no objects. This takes about one small read for
    /// each object.
    pub async fn confirm(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        offsets: Range<Offset>,
    ) -> Result<(), RemoteError> {
        let lacks = |offset| RemoteError::OutOfRange { offset, start: pointer.start, end: pointer.end };
        let newest = pointer.newest.ok_or_else(|| lacks(offsets.start))?;
        self.check_suspects(partition, pointer, &offsets).await?;
        let manifest = self.stored_manifest(partition, newest).await?;
        let mut next = offsets.start.max(pointer.start);
        while next < offsets.end {
            let page = match manifest.page_for(next) {
                Some(page) => Some(self.stored_manifest(partition, page.segment).await?),
                None => None,
            };
            // A page is the `recent` list of an older manifest, so `recent_for` searches either.
            let listed = page.as_ref().unwrap_or(&manifest);
            listed.recent_for(next).ok_or_else(|| lacks(next))?;
            let mut pieces = Vec::new();
            while let Some(entry) = listed.recent_for(next).filter(|_| next < offsets.end) {
                pieces.extend(pieces_of(partition, entry.segment));
                if entry.segment == newest {
                    // The newest segment's last piece needs no check, since the manifest was just read from
                    // it.
                    pieces.pop();
                }
                next = entry.end;
            }
            let reads = stream::iter(pieces).map(|piece| self.read_last_byte(piece));
            reads.buffer_unordered(CONCURRENT_OBJECTS).try_collect::<()>().await?;
        }
        Ok(())
    }

    /// Reads again where an earlier read has found damage (see `suspects.rs`), and fails if there still is
    /// damage in `offsets`. An object that is known to be altered is as bad as a missing one.
    async fn check_suspects(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
        offsets: &Range<Offset>,
    ) -> Result<(), RemoteError> {
        for suspect in self.0.suspects.of(partition) {
            let mut next = suspect.start;
            while next < suspect.end.min(offsets.end).min(pointer.end) {
                let verified = self.verify_chunks(partition, pointer, next, 1).await?;
                let overlaps =
                    |damaged: &Range<Offset>| damaged.start < offsets.end && offsets.start < damaged.end;
                if let Some((_, error)) = verified.damage.into_iter().find(|(damaged, _)| overlaps(damaged)) {
                    return Err(error);
                }
                next = verified.end.max(next.next());
            }
        }
        Ok(())
    }

    /// Reads one byte of `segment`, to show that this broker can read the store.
    pub async fn probe(&self, partition: PartitionKey, segment: SegmentRef) -> Result<(), RemoteError> {
        match pieces_of(partition, segment).pop() {
            Some(piece) => self.read_last_byte(piece).await,
            None => Err(RemoteError::inconsistent(partition, segment)),
        }
    }

    async fn read_last_byte(&self, piece: PieceRange) -> Result<(), RemoteError> {
        self.0.parts.store.get(&piece.key, piece.bytes.end - 1..piece.bytes.end).await?;
        Ok(())
    }
}

fn pieces_of(partition: PartitionKey, segment: SegmentRef) -> Vec<PieceRange> {
    partition.locate(segment.name, 0..segment.batches_len + u64::from(segment.trailer_len))
}
