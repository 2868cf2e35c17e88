//! Tiered is final: an elected replica takes over what the object store has.

use std::path::Path;

use klamm_log::fs::{MemoryFs, write_file};
use klamm_log::{
    Agreement, Cleaner, CleanupPolicy, Export, FetchIsolation, LogConfig, MirrorConfig, TakeoverError,
};
use klamm_record::{ControlRecord, RecordBatch, TransactionResult};
use klamm_types::{LeaderEpoch, MirrorState, Offset, SplitMix64, TierPointer};

use super::{append_from, config, export, header, offsets_of, pointer, records_from, roll, whole};
use crate::batches::DataBatch;
use crate::repair::replicas::{DIR, NOW, Replica};

const ELECTED: LeaderEpoch = LeaderEpoch(20);

/// The outcome in the first marker of `producer` in `batches`.
fn outcome<'a>(batches: impl Iterator<Item = &'a [u8]>, producer: i64) -> Option<TransactionResult> {
    let mut markers = batches.filter(|batch| header(batch).attributes().is_control());
    let marker = markers.find(|batch| header(batch).producer_id().0 == producer)?;
    let batch = RecordBatch::parse(marker).unwrap();
    let mut records = batch.records(1 << 10).unwrap();
    match ControlRecord::parse(&records.next_record().unwrap().unwrap()).unwrap() {
        ControlRecord::EndTxn(marker) => Some(marker.result),
        ControlRecord::Other { .. } => None,
    }
}

#[test]
fn transactions_that_are_open_at_the_tiered_end_get_their_recorded_outcome() {
    let (leader, batches) = whole(1);
    let mut seen = Vec::new();
    for count in 1..batches.len() {
        let end = header(&batches[count]).base_offset();
        let tiered = pointer(&leader.log, end);
        let (_, exported) = export(&leader.log, header(&batches[count - 1]).base_offset()..end);
        // One lacks tiered records, the other only markers.
        for kept in [count / 2, count] {
            let elected = Replica::with_batches(&batches[..kept], &config());
            let log = &elected.log;
            if log.confirmed_agreement(&tiered).unwrap() != Agreement::Agrees {
                assert!(!log.continues_tiered(&tiered));
                log.restart_after_tiered(&tiered, Some(&exported.state), NOW).unwrap();
            }
            let continued = log.continues_tiered(&tiered);
            // In a mirror, a marker would take an offset of the source.
            let own = log.config();
            let mirror = MirrorConfig { source: None, state: Some(MirrorState::Mirroring) };
            log.set_config(LogConfig { mirror, ..LogConfig::clone(&own) }.into());
            log.end_tiered_transactions(&tiered, &exported.state, &exported.aborted, ELECTED, NOW).unwrap();
            assert_eq!(log.log_end_offset(), end);
            log.set_config(own);
            let ended = log
                .end_tiered_transactions(&tiered, &exported.state, &exported.aborted, ELECTED, NOW)
                .unwrap();
            assert_eq!((continued, log.log_end_offset()), (ended == 0, end.plus(ended as i64)));
            assert!(log.continues_tiered(&tiered));
            log.advance_high_watermark(log.log_end_offset());
            assert_eq!(
                (log.log_start_offset(), log.last_stable_offset()),
                (Offset::ZERO, log.log_end_offset())
            );
            for offset in (end.0..log.log_end_offset().0).map(Offset) {
                let marker =
                    log.read(offset, 1, FetchIsolation::LogEnd).unwrap().slice.unwrap().to_vec().unwrap();
                let producer = header(&marker).producer_id().0;
                let written = outcome([&marker[..]].into_iter(), producer);
                assert_eq!(written, outcome(batches[count..].iter().map(Vec::as_slice), producer));
                seen.extend(written);
            }
        }
    }
    assert!(seen.contains(&TransactionResult::Abort) && seen.contains(&TransactionResult::Commit));
}

#[test]
fn a_diverged_log_is_replaced_also_if_it_is_longer() {
    let (leader, batches) = whole(2);
    let end = roll(&leader.log, 4);
    let tiered = TierPointer { start: Offset(2), ..pointer(&leader.log, end) };
    let elected = Replica::with_batches(&batches[..5], &config());
    let log = &elected.log;
    let other = DataBatch { records: 200, value_len: 1, timestamp: NOW.0, producer: None };
    log.append_as_follower(&other.build_at(log.log_end_offset().0, 0, &mut SplitMix64::new(0)), NOW).unwrap();
    assert_eq!(log.confirmed_agreement(&tiered).unwrap(), Agreement::Diverged);
    let wrong = leader.log.state_at(roll(&leader.log, 3)).unwrap();
    assert!(matches!(
        log.restart_after_tiered(&tiered, Some(&wrong), NOW),
        Err(TakeoverError::WrongState { .. })
    ));
    log.restart_after_tiered(&tiered, Some(&leader.log.state_at(end).unwrap()), NOW).unwrap();
    assert_eq!((log.remote_offsets(), log.log_end_offset()), (Some(Offset(2)..end), end));
    assert_eq!(log.agreement(&tiered), Agreement::Agrees);
}

#[test]
fn offsets_are_not_used_again_after_all_tiered_records_have_expired() {
    let elected = Replica::open(MemoryFs::new(), &config());
    let tiered = TierPointer { sequence: 7, start: Offset(90), end: Offset(90), ..TierPointer::EMPTY };
    assert!(elected.log.continues_tiered(&TierPointer::EMPTY) && !elected.log.continues_tiered(&tiered));
    elected.log.restart_after_tiered(&tiered, None, NOW).unwrap();
    assert_eq!((elected.log.log_start_offset(), elected.log.log_end_offset()), (Offset(90), Offset(90)));
    assert!(elected.log.continues_tiered(&tiered));
}

#[test]
fn a_wrong_file_of_epochs_does_not_make_a_log_diverge() {
    let (replica, _) = whole(3);
    let tiered = pointer(&replica.log, roll(&replica.log, 3));
    let last = replica.log.leader_epochs().latest().unwrap();
    replica.close();
    let text = format!("0\n2\n0 0\n{} {}\n", last.epoch, last.start_offset);
    let damaged = replica.restarted(|fs| {
        write_file(fs, &Path::new(DIR).join("leader-epoch-checkpoint"), text.as_bytes()).unwrap();
    });
    assert_eq!(damaged.log.agreement(&tiered), Agreement::Diverged);
    assert!(damaged.log.confirmed_agreement(&tiered).is_err());
    damaged.log.examine_suspects().unwrap();
    assert_eq!(damaged.log.confirmed_agreement(&tiered).unwrap(), Agreement::Agrees);
}

#[test]
fn the_copy_of_a_compacted_log_replaces_an_older_one() {
    let compacted = LogConfig { cleanup_policy: CleanupPolicy { delete: false, compact: true }, ..config() };
    let (_, batches) = whole(4);
    let leader = Replica::with_batches(&batches, &compacted);
    leader.log.checkpoint().unwrap();
    Cleaner::new(1 << 16, 0.9).clean(&leader.log, NOW, &mut ()).unwrap();
    let end = leader.log.log_end_offset();
    let tiered = TierPointer { is_copy: true, ..pointer(&leader.log, end) };
    let elected = Replica::open(MemoryFs::new(), &compacted);
    append_from(&elected.log, &batches[..20], Offset::ZERO);
    let under_lock = |_| panic!("the listener would wait for the lock of the partition");
    elected.log.set_flush_listener(klamm_log::FlushListener(std::sync::Arc::new(under_lock)));
    let mut copy = Export::begin(&leader.log, Offset::ZERO..end).unwrap();
    let mut bytes = 0;
    while let Some(batches) = copy.next_batches(200).unwrap() {
        assert!(!elected.log.continues_tiered(&tiered));
        if bytes == 0 {
            elected.log.begin_copy(&tiered, &batches, NOW).unwrap();
        }
        elected.log.append_copy(&tiered, &batches, offsets_of(&batches).end, NOW).unwrap();
        bytes += batches.len();
    }
    assert!(bytes < batches.concat().len());
    assert!(elected.log.flushed_end_offset() < end, "a flush would hold the lock of the partition");
    elected.log.set_flush_listener(klamm_log::FlushListener(std::sync::Arc::new(|_| ())));
    elected.log.checkpoint().unwrap();
    let restarted = elected.restarted(|_| ());
    restarted.log.advance_high_watermark(end);
    assert!(restarted.log.continues_tiered(&tiered) && restarted.log.remote_offsets().is_none());
    assert_eq!(records_from(&restarted.log, Offset::ZERO), records_from(&leader.log, Offset::ZERO));
}
