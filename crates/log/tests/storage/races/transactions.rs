//! The last stable offset, and the epochs of transactional producers.

use std::sync::Arc;

use klamm_log::{AppendError, AppendOrigin, FetchIsolation, LogConfig, MirrorConfig, ProducerError};
use klamm_types::{MirrorState, Offset, ProducerEpoch, ProducerId};

use super::bed::{Disk, NOW, abort, append, append_from, append_many, batch, produced};

/// The truncation rebuilt the producer state from a snapshot, which has only open transactions. So a transaction
/// whose marker was above the high watermark counted as decided.
#[test]
fn a_transaction_decided_past_the_high_watermark_stays_unstable_after_a_truncation() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    append(&log, produced(10, 5, 0).transactional()).unwrap();
    abort(&log, 5);
    log.advance_high_watermark(Offset(5));
    assert_eq!(log.last_stable_offset(), Offset::ZERO);
    // A snapshot past the marker.
    log.checkpoint().unwrap();
    append(&log, batch(5)).unwrap();
    log.truncate_to(Offset(12), NOW).unwrap();
    assert_eq!(log.last_stable_offset(), Offset::ZERO);
    let read = log.read(Offset::ZERO, 1 << 20, FetchIsolation::LastStable).unwrap();
    assert!(read.slice.is_none(), "a reader sees records whose transaction may still change");
    log.advance_high_watermark(Offset(11));
    assert_eq!(log.last_stable_offset(), Offset(11));
}

#[test]
fn a_transaction_without_retained_records_does_not_block_a_stopped_mirror() {
    let in_state = |state| {
        let mirror = MirrorConfig { source: None, state: Some(state) };
        Arc::new(LogConfig { mirror, ..LogConfig::default() })
    };
    for (start, state, stable) in
        [(9, MirrorState::Stopped, 9), (10, MirrorState::Stopped, 15), (10, MirrorState::Mirroring, 10)]
    {
        for is_state_first in [false, true] {
            let disk = Disk::new(LogConfig::default());
            let (log, _) = disk.open();
            append(&log, produced(10, 5, 0).transactional()).unwrap();
            append(&log, batch(5)).unwrap();
            log.advance_high_watermark(Offset(15));
            if is_state_first {
                log.set_config(in_state(state));
            }
            log.advance_log_start(Offset(start)).unwrap();
            log.set_config(in_state(state));
            assert_eq!(log.last_stable_offset(), Offset(stable), "{state} from {start}");
        }
    }
}

/// Records were deleted from under an open transaction: the last stable offset stayed at its start, below the log's.
#[test]
fn the_last_stable_offset_is_never_below_the_log_start() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    append(&log, produced(10, 5, 0).transactional()).unwrap();
    append_many(&log, 5, 1);
    log.advance_high_watermark(Offset(12));
    log.advance_log_start(Offset(10)).unwrap();
    assert_eq!(log.last_stable_offset(), Offset(10));
    let read = log.read(Offset(10), 1 << 20, FetchIsolation::LastStable).unwrap();
    assert_eq!((read.last_stable_offset, read.slice.is_none()), (Offset(10), true));
    abort(&log, 5);
    log.advance_high_watermark(log.log_end_offset());
    assert_eq!(log.last_stable_offset(), log.log_end_offset());
}

/// Epochs were checked for clients alone: what a coordinator appended in the name of a fenced producer was taken.
#[test]
fn a_fenced_producer_is_refused_also_from_a_coordinator() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    let batch_of = |epoch| batch(1).producer(ProducerId(5), ProducerEpoch(epoch), 0).transactional();
    append_from(&log, batch_of(3), AppendOrigin::Internal).unwrap();
    let refused = append_from(&log, batch_of(2), AppendOrigin::Internal).unwrap_err();
    let AppendError::Producer(ProducerError::Fenced { epoch, current, .. }) = refused else {
        panic!("{refused}")
    };
    assert_eq!((epoch, current), (ProducerEpoch(2), ProducerEpoch(3)));
    assert_eq!(log.log_end_offset(), Offset(1));
}

/// Readers of committed records skip aborted ones in the order of this list. Those of all records skip none.
#[test]
fn aborted_transactions_are_listed_by_their_first_offsets() {
    let disk = Disk::new(LogConfig::default());
    let (log, _) = disk.open();
    for producer in [5, 6] {
        append(&log, produced(1, producer, 0).transactional()).unwrap();
    }
    for producer in [6, 5] {
        abort(&log, producer);
    }
    log.advance_high_watermark(log.log_end_offset());
    let read = log.read(Offset::ZERO, 1 << 20, FetchIsolation::LastStable).unwrap();
    let firsts: Vec<_> = read.aborted.iter().map(|aborted| aborted.first_offset).collect();
    assert_eq!(firsts, [Offset(0), Offset(1)]);
    let read = log.read(Offset::ZERO, 1 << 20, FetchIsolation::HighWatermark).unwrap();
    assert_eq!(read.aborted, []);
}
