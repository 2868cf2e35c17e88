//! Finds the batches that a pass (one run of compaction over a log) must keep, so that the state of producers
//! can be rebuilt from the log.
//!
//! The batches that the log remembers of a producer may all lie above the offset where the pass ends, where a
//! truncation can still remove them. The producer's state then rests on its last batch below that offset, so
//! that one stays as well.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use klamm_record::BatchHeader;
use klamm_types::{Offset, ProducerEpoch, ProducerId};

use super::reader::BatchReader;
use super::{CleaningError, Throttle};
use crate::producers::ActiveProducers;
use crate::segment::Segment;

/// The batch on which the state of a producer rests: the last one with a sequence in its newest epoch, or
/// else the last marker. Of two such values the greater one counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LastBatch {
    epoch: ProducerEpoch,
    has_sequence: bool,
    offset: Offset,
}

impl LastBatch {
    fn of(batch: &BatchHeader) -> Self {
        let has_sequence = !batch.attributes().is_control();
        Self { epoch: batch.producer_epoch(), has_sequence, offset: batch.last_offset() }
    }
}

/// Finds the last batch in `segments` of each producer in `active.without_batch`, and adds it to `active`.
/// Reads the segments from the newest on, until each such producer has a batch with a sequence.
pub(super) fn add_last_batches(
    active: &mut ActiveProducers,
    segments: &[Arc<Segment>],
    buffer: &mut Vec<u8>,
    throttle: &mut dyn Throttle,
) -> Result<(), CleaningError> {
    let mut wanted = std::mem::take(&mut active.without_batch);
    let mut found: HashMap<ProducerId, LastBatch> = HashMap::new();
    for segment in segments.iter().rev() {
        if wanted.is_empty() {
            break;
        }
        let file = segment.open_log()?;
        let mut reader = BatchReader::new(segment, file.as_ref(), 0, buffer);
        let mut complete = HashSet::new();
        while let Some((batch, _)) = reader.next(throttle)? {
            let producer = batch.producer_id();
            if !wanted.contains(&producer) {
                continue;
            }
            let this = LastBatch::of(&batch);
            let last = found.entry(producer).or_insert(this);
            *last = this.max(*last);
            if this.has_sequence {
                complete.insert(producer);
            }
        }
        for producer in complete {
            wanted.remove(&producer);
        }
    }
    active.batches.extend(found.into_values().map(|last| last.offset));
    Ok(())
}
