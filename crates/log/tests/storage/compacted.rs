//! Checks what compaction removed from a log.

use std::collections::{BTreeMap, BTreeSet};

use klamm_record::{ControlRecord, TransactionResult};

use crate::oracle::Broken;
use crate::plain_log::{PlainBatch, PlainLog};

/// A record as readers see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlainRecord {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) value: Option<Vec<u8>>,
}

pub(crate) fn records_of(batch: &PlainBatch) -> Vec<PlainRecord> {
    let view = batch.view();
    let mut cursor = view.records(1 << 24).unwrap();
    let mut records = Vec::new();
    while let Some(record) = cursor.next_record().unwrap() {
        records.push(PlainRecord {
            offset: record.offset.0,
            timestamp: record.timestamp.0,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
        });
    }
    records
}

/// The transactions of a log: each data batch by its base offset, with the marker that ends it and how.
pub(crate) fn ends_of_transactions(batches: &[PlainBatch]) -> BTreeMap<i64, (i64, TransactionResult)> {
    let mut open: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    let mut ends = BTreeMap::new();
    for plain in batches {
        let batch = plain.view();
        let producer = batch.producer_id().0;
        if !batch.attributes().is_control() {
            if batch.attributes().is_transactional() {
                open.entry(producer).or_default().push(plain.base);
            }
            continue;
        }
        let mut records = batch.records(1 << 20).unwrap();
        let record = records.next_record().unwrap().unwrap();
        if let Ok(ControlRecord::EndTxn(marker)) = ControlRecord::parse(&record) {
            let bases = open.remove(&producer).unwrap_or_default();
            ends.extend(bases.into_iter().map(|base| (base, (plain.base, marker.result))));
        }
    }
    ends
}

/// Whether `found` is what compaction may leave of `history`, a part of `plain` below the end of what it has looked at.
/// Nothing need have been removed. `later` are compacted batches after `history`, which may supersede its records.
pub(crate) fn check(
    found: &[PlainBatch],
    history: &[PlainBatch],
    later: &[PlainBatch],
    plain: &PlainLog,
) -> Result<(), Broken> {
    let ends = ends_of_transactions(&plain.batches);
    let is_aborted = |base| ends.get(&base).is_some_and(|(_, result)| *result == TransactionResult::Abort);
    let mut newest = newest_of_keys(history, plain);
    newest.extend(newest_of_keys(later, plain));
    let mut left = found.iter().peekable();
    let mut needed_markers = BTreeSet::new();
    for batch in history {
        let Some(found) = left.next_if(|found| found.base == batch.base) else {
            if needed_markers.contains(&batch.base) {
                return Err(format!("the marker at {} was removed before its transaction", batch.base));
            }
            check_missing(batch, &[], is_aborted(batch.base), &newest, &plain.removed)?;
            continue;
        };
        check_header(found, batch)?;
        if found.view().attributes().is_transactional() {
            needed_markers.extend(ends.get(&batch.base).map(|(marker, _)| *marker));
        }
        check_missing(batch, &records_of(found), is_aborted(batch.base), &newest, &plain.removed)?;
    }
    match left.next() {
        Some(stray) => Err(format!("a batch at {} was never appended", stray.base)),
        None => Ok(()),
    }
}

/// The end of the batches because of which compaction may have removed records: the compacted ones, and the markers that
/// abort any of them.
pub(crate) fn end_of_reasons(plain: &PlainLog) -> i64 {
    let ends = ends_of_transactions(&plain.batches);
    let aborted = ends.range(..plain.compacted_end).filter(|(_, end)| end.1 == TransactionResult::Abort);
    aborted.map(|(_, (marker, _))| marker + 1).fold(plain.compacted_end, i64::max)
}

/// The offsets of the records of `history` that are not in `found`.
pub(crate) fn missing_offsets(found: &[PlainBatch], history: &[PlainBatch]) -> Vec<i64> {
    let found: BTreeSet<_> = found.iter().flat_map(records_of).map(|record| record.offset).collect();
    let offsets = history.iter().flat_map(records_of).map(|record| record.offset);
    offsets.filter(|offset| !found.contains(offset)).collect()
}

/// Checks that everything superseded in `history` was removed; `found` is the result of a complete pass.
pub(crate) fn check_done(
    found: &[PlainBatch],
    history: &[PlainBatch],
    plain: &PlainLog,
) -> Result<(), Broken> {
    let newest = newest_of_keys(history, plain);
    for record in found.iter().filter(|batch| !is_control(batch)).flat_map(records_of) {
        let kept = newest.get(&record.key).copied();
        if kept != Some(record.offset) {
            return Err(format!("the record at {} is left, and the newest is {kept:?}", record.offset));
        }
    }
    Ok(())
}

/// The offset of the newest record of each key that was not aborted.
fn newest_of_keys(history: &[PlainBatch], plain: &PlainLog) -> BTreeMap<Option<Vec<u8>>, i64> {
    let ends = ends_of_transactions(&plain.batches);
    let is_aborted = |base| ends.get(&base).is_some_and(|(_, result)| *result == TransactionResult::Abort);
    let data = history.iter().filter(|batch| !is_aborted(batch.base) && !is_control(batch));
    data.flat_map(records_of).map(|record| (record.key, record.offset)).collect()
}

fn is_control(batch: &PlainBatch) -> bool {
    batch.view().attributes().is_control()
}

fn check_header(found: &PlainBatch, batch: &PlainBatch) -> Result<(), Broken> {
    let (new, old) = (found.view(), batch.view());
    // Without records and producer it only marks an offset.
    let is_place = new.record_count() == 0 && !new.has_producer_id();
    let is_same_producer = new.producer_id() == old.producer_id()
        && new.producer_epoch() == old.producer_epoch()
        && new.base_sequence() == old.base_sequence()
        && new.attributes().is_transactional() == old.attributes().is_transactional();
    let is_same = found.next == batch.next
        && new.leader_epoch() == old.leader_epoch()
        && (is_place || is_same_producer)
        && is_control(found) == is_control(batch);
    if is_same { Ok(()) } else { Err(format!("the header of the batch at {} has changed", batch.base)) }
}

/// Checks that the records of `batch` missing in `found` may be removed, and that the others are unchanged.
fn check_missing(
    batch: &PlainBatch,
    found: &[PlainRecord],
    is_aborted: bool,
    newest: &BTreeMap<Option<Vec<u8>>, i64>,
    removed: &[i64],
) -> Result<(), Broken> {
    let mut left = found.iter().peekable();
    for record in records_of(batch) {
        if left.next_if(|found| **found == record).is_some() {
            continue;
        }
        let is_superseded = newest.get(&record.key).is_some_and(|newest| *newest > record.offset);
        let may_go = is_aborted || is_superseded || record.value.is_none() || is_control(batch);
        if !may_go && !removed.contains(&record.offset) {
            return Err(format!("the newest record of a key, at {}, is missing", record.offset));
        }
    }
    match left.next() {
        Some(stray) => Err(format!("the record at {} is not as it was", stray.offset)),
        None => Ok(()),
    }
}
