//! An export of a compacted log is the state of its keys at its end, whatever the cleaner does meanwhile.

use std::collections::BTreeMap;

use klamm_log::{Cleaner, CleanupPolicy, Export, Log, LogConfig};
use klamm_record::{BatchBuilder, Batches, Compression, NewRecord};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use super::config;
use crate::repair::replicas::{NOW, Replica};

/// Fills a segment.
const VALUE: Option<&[u8]> = Some(&[1; 600]);

fn compacted() -> Replica {
    let cleanup_policy = CleanupPolicy { delete: false, compact: true };
    let replica =
        Replica::with_batches(&[], &LogConfig { cleanup_policy, delete_retention_ms: 1, ..config() });
    replica.log.set_cleaned_by_others(Offset(i64::MAX));
    replica
}

fn append(log: &Log, keys: &[u8], value: Option<&[u8]>) {
    for key in keys.chunks(1) {
        let mut batch = BatchBuilder::new(Compression::NONE)
            .base_offset(log.log_end_offset())
            .leader_epoch(LeaderEpoch(0));
        batch.append(&NewRecord::new(NOW, Some(key), value)).unwrap();
        log.append_as_follower(&batch.build().unwrap(), NOW).unwrap();
    }
    log.checkpoint().unwrap();
    log.advance_high_watermark(log.log_end_offset());
}

/// The second pass removes tombstones.
fn clean_twice(log: &Log, from: Timestamp) {
    for now in [from, from.plus_millis(10)] {
        Cleaner::new(1 << 16, 0.9).clean(log, now, &mut ()).unwrap();
    }
}

/// The keys that have a value after `read` and the rest of `export`.
fn keys(mut export: Export, mut read: Vec<u8>) -> String {
    while let Some(batches) = export.next_batches(1).unwrap() {
        read.extend_from_slice(&batches);
    }
    export.finish().unwrap();
    let mut has_value = BTreeMap::new();
    for batch in Batches::new(&read).map(Result::unwrap) {
        let mut records = batch.records(1 << 20).unwrap();
        while let Some(record) = records.next_record().unwrap() {
            has_value.insert(char::from(record.key.unwrap()[0]), record.value.is_some());
        }
    }
    has_value.into_iter().filter_map(|(key, has_value)| has_value.then_some(key)).collect()
}

#[test]
fn a_key_that_is_written_again_after_the_cut_is_not_missing() {
    for is_cleaned_first in [false, true] {
        let replica = compacted();
        let log = &replica.log;
        append(log, b"abc", VALUE);
        let begin = || Export::begin(log, Offset(0)..Offset(3)).unwrap();
        let early = (!is_cleaned_first).then(begin);
        append(log, b"bcc", VALUE);
        clean_twice(log, NOW);
        assert_eq!(keys(early.unwrap_or_else(begin), Vec::new()), "abc");
        assert_eq!(log.cleanable_range(NOW).unwrap().unwrap().first_uncleanable_offset, Offset(5));
    }
}

#[test]
fn a_tombstone_outlasts_an_export_that_has_read_its_value() {
    let replica = compacted();
    let log = &replica.log;
    append(log, b"ab", VALUE);
    append(log, b"a", None);
    append(log, b"cd", VALUE);
    let whole = || Export::begin(log, Offset::ZERO..log.log_end_offset()).unwrap();
    let mut export = whole();
    let first = export.next_batches(1).unwrap().unwrap();
    clean_twice(log, NOW);
    assert_eq!(keys(export, first.to_vec()), "bcd");
    assert_eq!(log.cleanable_range(NOW).unwrap().unwrap().removable_end, Offset(4));
}
