//! Exporting, trimming and restarting a log whose older records are in an object store.

mod compaction;
mod crashes;
mod damage;
mod takeover;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::fs::{LogFs, MemoryFs};
use klamm_log::{
    Agreement, AppendOrigin, CutState, Export, ExportError, Exported, FetchIsolation, Log, LogConfig,
    LogError, LogManager, ManagerOptions, ProducerEntry, ReadError, RemoteConfig,
};
use klamm_record::{BatchHeader, Batches};
use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, Offset, ProducerId, SegmentName, SegmentRef, SplitMix64, TierPointer,
    Timestamp, TopicId,
};

use crate::batches::{DataBatch, Writer};
use crate::node::partition;
use crate::repair::replicas::{self, DIR, NOW, Records, Replica, consume, history, segments};

/// After the local retention of every record of a history, and within their total retention.
const LATER: Timestamp = Timestamp(NOW.0 + 100_000);

fn config() -> LogConfig {
    let remote = RemoteConfig { storage_enable: true, local_retention_ms: 1_000, ..RemoteConfig::default() };
    LogConfig { remote, ..replicas::config(700) }
}

/// A replica with a whole history, and the batches of that history.
fn whole(seed: u64) -> (Replica, Vec<Vec<u8>>) {
    let batches = history(&mut SplitMix64::new(seed));
    (Replica::with_batches(&batches, &config()), batches)
}

fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).unwrap()
}

/// The base offset of the `nth` segment.
fn roll(log: &Log, nth: usize) -> Offset {
    log.local_segments().unwrap()[nth].base_offset
}

/// The pointer after the records of `log` below `end` have been uploaded.
fn pointer(log: &Log, end: Offset) -> TierPointer {
    let last_epoch = log.leader_epochs().epoch_at(end.plus(-1)).unwrap();
    let name = SegmentName { sequence: 1, leader_epoch: last_epoch, nonce: 0 };
    let newest = Some(SegmentRef { name, batches_len: 1, trailer_len: 1 });
    TierPointer { sequence: 1, newest, start: Offset::ZERO, end, last_epoch, ..TierPointer::EMPTY }
}

/// Applies local retention as a replica that finds everything in the store.
fn trim_expired(log: &Log, tiered: &TierPointer, now: Timestamp) -> Result<usize, LogError> {
    log.trim_seen(tiered, &log.expired_locally(tiered, now)?, now)
}

/// Trims the first `count` segments, and returns the local start.
fn trim(log: &Log, count: usize) -> Offset {
    let end = roll(log, count);
    assert_eq!(trim_expired(log, &pointer(log, end), LATER).unwrap(), count);
    end
}

fn export(log: &Arc<Log>, offsets: Range<Offset>) -> (Vec<u8>, Exported) {
    let mut export = Export::begin(log, offsets).unwrap();
    let mut bytes = Vec::new();
    while let Some(batches) = export.next_batches(300).unwrap() {
        bytes.extend_from_slice(&batches);
    }
    (bytes, export.finish().unwrap())
}

/// What a `read_committed` consumer gets from `start` on.
fn records_from(log: &Log, start: Offset) -> Records {
    let mut records = Records::new();
    consume(log, &mut { start.0 }, &mut records).unwrap();
    records
}

/// The producers of `log`, without the timestamp of each batch: a snapshot has that of a marker in place of the last.
fn producers(log: &Log) -> Vec<String> {
    let describe = |(id, entry): (ProducerId, ProducerEntry)| {
        let ProducerEntry { epoch, coordinator_epoch, last_timestamp, txn_first_offset, .. } = entry;
        let batches: Vec<_> =
            entry.batches().iter().map(|b| (b.first_sequence(), b.last_sequence, b.last_offset.0)).collect();
        format!("{id} {epoch} {coordinator_epoch:?} {last_timestamp:?} {txn_first_offset:?} {batches:?}")
    };
    log.producers().into_iter().map(describe).collect()
}

/// Checks that `log` has the offsets, epochs and producers of `whole`, and its records from `local_start` on.
#[track_caller]
fn assert_tail_of(log: &Log, whole: &Log, local_start: Offset) {
    assert_eq!((log.log_start_offset(), log.local_start_offset()), (whole.log_start_offset(), local_start));
    assert_eq!((log.log_end_offset(), log.damage()), (whole.log_end_offset(), Vec::new()));
    assert_eq!(log.leader_epochs(), whole.leader_epochs());
    assert_eq!(producers(log), producers(whole));
    log.advance_high_watermark(log.log_end_offset());
    assert_eq!(records_from(log, local_start), records_from(whole, local_start));
}

fn append_from(log: &Log, batches: &[Vec<u8>], start: Offset) {
    for batch in batches.iter().filter(|batch| header(batch).base_offset() >= start) {
        log.append_as_follower(batch, NOW).unwrap();
    }
    log.flush().unwrap();
}

fn local_start_files(fs: &MemoryFs) -> Vec<PathBuf> {
    let names = fs.list(Path::new(DIR)).unwrap().into_iter().map(|entry| entry.name);
    names.filter(|name| name.ends_with(".local-start")).map(|name| Path::new(DIR).join(name)).collect()
}

#[test]
fn an_export_has_the_stored_batches_and_every_aborted_transaction_that_overlaps_them() {
    let mut ending_later = 0;
    for seed in 0..6 {
        let (replica, batches) = whole(seed);
        let log = &replica.log;
        let all_aborted = log.aborted_between(Offset::ZERO, log.log_end_offset()).unwrap();
        for part in batches.chunks(9) {
            let offsets = header(&part[0]).base_offset()..header(&part[part.len() - 1]).next_offset();
            let (bytes, exported) = export(log, offsets.clone());
            assert_eq!(bytes, part.concat());
            let mut overlapping = all_aborted.clone();
            overlapping.retain(|txn| txn.first_offset < offsets.end && txn.last_offset >= offsets.start);
            assert_eq!(exported.aborted, overlapping);
            assert_eq!(exported.state.offset(), offsets.end);
            assert_eq!(exported.state.last_epoch(), header(&part[part.len() - 1]).leader_epoch());
            ending_later += overlapping.iter().filter(|txn| txn.last_offset >= offsets.end).count();
        }
    }
    assert!(ending_later > 0);
}

#[test]
fn an_export_refuses_what_is_undecided_inside_a_batch_or_truncated_meanwhile() {
    let (replica, batches) = whole(1);
    let log = &replica.log;
    let long = batches.iter().map(|batch| header(batch)).find(|batch| batch.record_count() > 1).unwrap();
    let mut inside = Export::begin(log, long.base_offset()..long.last_offset()).unwrap();
    assert!(matches!(inside.next_batches(1 << 20), Err(ExportError::InsideBatch { .. })));
    assert!(matches!(log.state_at(long.last_offset()), Err(ExportError::InsideBatch { .. })));
    // A log start may lie inside a batch.
    let (bytes, _) = export(log, long.last_offset()..long.next_offset());
    assert_eq!(header(&bytes), long);

    let end = log.log_end_offset();
    let producer = Some(Writer { id: 9, epoch: 0, sequence: 0, transactional: true });
    let open = DataBatch { records: 1, value_len: 5, timestamp: NOW.0, producer };
    log.append_as_follower(&open.build_at(end.0, 9, &mut SplitMix64::new(0)), NOW).unwrap();
    log.advance_high_watermark(end.next());
    assert!(matches!(Export::begin(log, Offset::ZERO..end.next()), Err(ExportError::NotStable { .. })));

    let mut truncated = Export::begin(log, Offset::ZERO..end).unwrap();
    truncated.next_batches(1).unwrap();
    log.truncate_to(roll(log, 3), NOW).unwrap();
    assert!(matches!(truncated.next_batches(1), Err(ExportError::Changed)));
}

#[test]
fn an_export_never_has_a_batch_with_a_flipped_bit() {
    let (replica, _) = whole(2);
    // The last segment too, whose reads are not checked otherwise.
    for path in [&segments(&replica.fs)[1], segments(&replica.fs).last().unwrap()] {
        replica.fs.flip(path, 70, 4).unwrap();
        let mut export =
            Export::begin(&replica.log, replicas::base_of(path)..replica.log.log_end_offset()).unwrap();
        assert!(matches!(export.next_batches(1 << 20), Err(ExportError::Read(ReadError::Corrupt { .. }))));
    }
    assert!(replica.log.has_suspects());
}

#[test]
fn a_state_is_read_as_written_or_not_at_all() {
    let (replica, _) = whole(3);
    let state = replica.log.state_at(roll(&replica.log, 4)).unwrap();
    let bytes = state.to_bytes().to_vec();
    assert_eq!(CutState::from_bytes(&bytes), Ok(state));
    for at in 0..bytes.len() {
        assert!(CutState::from_bytes(&bytes[..at]).is_err(), "cut at {at}");
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(CutState::from_bytes(&flipped).is_err(), "flipped at {at}");
    }
}

/// `restarted-equals-copied`, at every end of a batch.
#[test]
fn a_log_that_restarts_with_a_state_is_like_one_that_copied_everything() {
    let (leader, batches) = whole(4);
    for batch in &batches {
        let cut = header(batch).next_offset();
        let state = CutState::from_bytes(&leader.log.state_at(cut).unwrap().to_bytes()).unwrap();
        let follower = Replica::with_batches(&batches[..3], &config());
        follower.log.restart_with_state(Offset::ZERO, &state, NOW).unwrap();
        assert_eq!(follower.log.high_watermark(), cut);
        let follower = follower.restarted(|_| ());
        append_from(&follower.log, &batches, cut);
        assert_tail_of(&follower.log, &leader.log, cut);
        assert_tail_of(&follower.restarted(|_| ()).log, &leader.log, cut);
    }
}

#[test]
fn a_retry_of_a_remote_batch_is_a_duplicate() {
    let (leader, batches) = whole(4);
    let follower = Replica::open(MemoryFs::new(), &config());
    let state = leader.log.state_at(leader.log.log_end_offset()).unwrap();
    follower.log.restart_with_state(Offset::ZERO, &state, NOW).unwrap();
    let mut last = batches.iter().rfind(|batch| header(batch).producer_id().0 == 0).unwrap().clone();
    let base_offset = header(&last).base_offset();
    last[..8].fill(0);
    let info = follower.log.append_as_leader(&last, LeaderEpoch(9), AppendOrigin::Client, NOW).unwrap();
    assert_eq!((info.is_duplicate, info.first_offset), (true, base_offset));
}

/// KAFKA-15351, KAFKA-16146
#[test]
fn trimming_keeps_the_log_start_and_the_epochs_across_restarts() {
    let (original, _) = whole(5);
    let (replica, _) = whole(5);
    for log in [&original.log, &replica.log] {
        log.advance_log_start(Offset(3)).unwrap();
    }
    let size = replica.log.size_bytes();
    let local_start = trim(&replica.log, 4);
    assert!(replica.log.size_bytes() < size);
    assert_eq!(replica.log.remote_offsets(), Some(Offset(3)..local_start));
    // No checkpoint has the log start yet.
    let killed = replica.restarted(|_| ());
    replica.close();
    for restarted in [killed, replica.restarted(|_| ())] {
        original.close();
        assert_tail_of(&restarted.log, &original.restarted(|_| ()).log, local_start);
    }
}

#[test]
fn reads_and_lookups_say_that_an_offset_is_remote() {
    let (replica, _) = whole(5);
    let log = &replica.log;
    log.advance_log_start(Offset(2)).unwrap();
    let local_start = trim(log, 3);
    let read = |offset| log.read(offset, 1, FetchIsolation::LastStable).map(drop);
    let is_remote = |result| matches!(result, Err(ReadError::Remote { local_start_offset, .. }) if local_start_offset == local_start);
    assert!(matches!(read(Offset(1)), Err(ReadError::OutOfRange { .. })));
    assert!(is_remote(read(Offset(2))) && is_remote(read(local_start.plus(-1))) && read(local_start).is_ok());
    assert!(is_remote(log.aborted_between(Offset(2), local_start.next()).map(drop)));
    assert!(is_remote(log.offset_for_timestamp(Timestamp(0)).map(drop)));
    assert!(is_remote(log.max_timestamp_offset().map(drop)));
    assert_eq!(
        log.offset_for_timestamp_from(Timestamp(0), local_start).unwrap().unwrap().offset,
        local_start
    );
    assert!(log.max_timestamp_offset_from(local_start).unwrap().unwrap().offset > local_start);
    assert!(matches!(
        Export::begin(log, Offset(2)..local_start),
        Err(ExportError::Read(ReadError::Remote { .. }))
    ));
}

/// Redpanda 29674
#[test]
fn only_what_is_committed_uploaded_and_of_the_same_history_is_trimmed() {
    let (replica, batches) = whole(6);
    let log = &replica.log;
    let tiered = pointer(log, roll(log, 3).next());
    let diverged = TierPointer { last_epoch: LeaderEpoch(77), ..tiered };
    let ahead = TierPointer { end: log.log_end_offset().next(), ..tiered };
    assert_eq!(
        [&tiered, &diverged, &ahead].map(|p| log.agreement(p)),
        [Agreement::Agrees, Agreement::Diverged, Agreement::Behind]
    );
    let copy = TierPointer { is_copy: true, ..tiered };
    let later_start = TierPointer { start: Offset(1), ..tiered };
    for refused in [TierPointer::EMPTY, diverged, ahead, copy, later_start] {
        assert_eq!(trim_expired(log, &refused, LATER).unwrap(), 0, "{refused:?}");
    }
    assert_eq!(trim_expired(log, &tiered, NOW).unwrap(), 0, "too young");
    log.set_config(Arc::new(replicas::config(700)));
    assert_eq!(trim_expired(log, &tiered, LATER).unwrap(), 0, "not enabled");
    log.set_config(Arc::new(config()));
    assert_eq!(trim_expired(log, &tiered, LATER).unwrap(), 3);

    let follower = Replica::open(MemoryFs::new(), &config());
    append_from(&follower.log, &batches, Offset::ZERO);
    follower.log.advance_high_watermark(roll(&follower.log, 2).plus(-1));
    assert_eq!(trim_expired(&follower.log, &tiered, LATER).unwrap(), 1);
}

#[test]
fn local_retention_by_size_keeps_at_least_that_much() {
    let (replica, _) = whole(6);
    let log = &replica.log;
    let remote = RemoteConfig { local_retention_ms: -1, local_retention_bytes: 2_000, ..config().remote };
    log.set_config(Arc::new(LogConfig { remote, ..config() }));
    assert!(trim_expired(log, &pointer(log, log.log_end_offset()), LATER).unwrap() > 0);
    assert!((2_000..2_700).contains(&log.size_bytes()), "{}", log.size_bytes());
}

/// KAFKA-15047
#[test]
fn an_idle_log_is_rolled_and_leaves_the_disk_entirely() {
    let (original, _) = whole(7);
    let (replica, _) = whole(7);
    let log = &replica.log;
    let end = log.log_end_offset();
    assert_eq!(trim_expired(log, &TierPointer::EMPTY, LATER).unwrap(), 0);
    assert_eq!(log.local_segments().unwrap().last().unwrap().base_offset, end);
    trim_expired(log, &pointer(log, end), LATER).unwrap();
    assert_eq!((log.size_bytes(), log.segment_count()), (0, 1));
    assert_tail_of(&replica.restarted(|_| ()).log, &original.log, end);
}

/// KAFKA-20609. Only a real disk has the times of files.
#[test]
fn a_timestamp_in_the_future_does_not_keep_a_segment() {
    let dir = tempfile::tempdir().unwrap();
    let options = ManagerOptions::new(vec![dir.path().to_owned()], BrokerId(1), "cluster");
    let config = Arc::new(config());
    let (manager, _) =
        LogManager::open(Arc::new(klamm_log::fs::RealFs), options, &|_| config.clone(), NOW).unwrap();
    let log = manager.create(&partition(), TopicId([7; 16]), config, NOW).unwrap();
    let log = &log;
    let future = DataBatch { records: 1, value_len: 5, timestamp: i64::MAX / 2, producer: None };
    log.append_as_follower(&future.build_at(0, 0, &mut SplitMix64::new(0)), NOW).unwrap();
    log.advance_high_watermark(Offset(1));
    assert_eq!(trim_expired(log, &pointer(log, Offset(1)), NOW).unwrap(), 0);
    assert_eq!(trim_expired(log, &pointer(log, Offset(1)), Timestamp(i64::MAX / 4)).unwrap(), 1);
}

#[test]
fn total_retention_waits_until_the_remote_records_are_deleted() {
    let (replica, _) = whole(8);
    let log = &replica.log;
    let local_start = trim(log, 2);
    log.set_config(Arc::new(LogConfig { retention_bytes: Some(1_500), ..config() }));
    assert_eq!((log.apply_retention(LATER).unwrap(), log.log_start_offset()), (0, Offset::ZERO));
    log.advance_log_start(local_start).unwrap();
    assert!(log.apply_retention(LATER).unwrap() > 0);
    assert_eq!(local_start_files(&replica.fs), [] as [PathBuf; 0]);
    let restarted = replica.restarted(|_| ());
    assert_eq!(
        (restarted.log.log_start_offset(), restarted.log.remote_offsets()),
        (log.log_start_offset(), None)
    );
}

#[test]
fn a_truncation_keeps_the_remote_offsets_unless_it_reaches_into_them() {
    let (original, batches) = whole(9);
    let (replica, _) = whole(9);
    let log = &replica.log;
    let local_start = trim(log, 3);
    assert_eq!(log.truncate_to(local_start, NOW).unwrap(), local_start);
    append_from(log, &batches, local_start);
    assert_tail_of(log, &original.log, local_start);

    assert_eq!(log.truncate_to(local_start.plus(-1), NOW).unwrap(), Offset::ZERO);
    append_from(log, &batches, Offset::ZERO);
    assert_tail_of(&replica.restarted(|_| ()).log, &original.log, Offset::ZERO);
}

#[test]
fn a_follower_starts_at_the_local_start_or_at_the_last_tiered_roll() {
    let (replica, _) = whole(9);
    let log = &replica.log;
    let last_roll = roll(log, 4);
    let tiered = pointer(log, last_roll.next());
    assert_eq!(log.follower_starts(Offset::ZERO, None), [None, None]);
    assert_eq!(log.follower_starts(Offset::ZERO, Some(&tiered)), [Some(last_roll), None]);
    assert_eq!(log.follower_starts(Offset::ZERO, Some(&TierPointer::EMPTY)), [None, None]);
    let local_start = trim(log, 2);
    assert_eq!(log.follower_starts(Offset::ZERO, Some(&tiered)), [Some(last_roll), Some(local_start)]);
    assert_eq!(log.follower_starts(local_start.plus(-1), None), [None, Some(local_start)]);
    assert_eq!(log.follower_starts(local_start, None), [None, None]);
}

/// KAFKA-16711
#[test]
fn a_log_that_is_trimmed_while_it_moves_keeps_both_starts() {
    let (original, batches) = whole(10);
    let fs = MemoryFs::new();
    let open = |fs: &MemoryFs| {
        let options = ManagerOptions::new(vec!["/one".into(), "/two".into()], BrokerId(1), "cluster");
        LogManager::open(Arc::new(fs.clone()), options, &|_| Arc::new(config()), NOW).unwrap().0
    };
    let manager = open(&fs);
    let log = manager.create(&partition(), TopicId([7; 16]), Arc::new(config()), NOW).unwrap();
    append_from(&log, &batches, Offset::ZERO);
    log.advance_high_watermark(log.log_end_offset());
    trim(&log, 1);
    let target = if log.log_dir().path() == Path::new("/one") { "/two" } else { "/one" };
    let mut moving = manager.begin_move(&log, Path::new(target)).unwrap();
    while !moving.copy(900).unwrap().ends_pass {}
    let local_start = trim(&log, 2);
    assert!(manager.switch(&mut moving, NOW).unwrap().is_some());
    manager.end_move(moving, NOW).unwrap();
    assert_tail_of(
        &open(&fs.crash_point().process_kill()).get(&partition()).unwrap(),
        &original.log,
        local_start,
    );

    let local_start = trim(&log, 1);
    manager.close(BrokerEpoch(1)).unwrap();
    assert_tail_of(
        &open(&fs.crash_point().process_kill()).get(&partition()).unwrap(),
        &original.log,
        local_start,
    );
}

/// The offsets of the batches in `bytes`.
fn offsets_of(bytes: &[u8]) -> Range<Offset> {
    let batches: Vec<_> = Batches::new(bytes).map(Result::unwrap).collect();
    batches[0].base_offset()..batches[batches.len() - 1].next_offset()
}

#[test]
fn only_segments_within_the_seen_offsets_are_trimmed() {
    let (replica, _) = whole(1);
    let log = &replica.log;
    let tiered = pointer(log, roll(log, 3));
    assert_eq!(log.expired_locally(&tiered, LATER).unwrap(), Offset::ZERO..tiered.end);
    assert_eq!(log.trim_seen(&tiered, &(Offset(1)..tiered.end), LATER).unwrap(), 0);
    assert_eq!(log.trim_seen(&tiered, &(Offset::ZERO..tiered.end.plus(-1)), LATER).unwrap(), 2);
}

/// A full disk loses the segment list, from which a summary takes the local start.
#[test]
fn a_trimmed_log_keeps_its_local_start_when_it_is_summarized() {
    for is_full in [false, true] {
        let (replica, _) = whole(1);
        let (truth, _) = whole(1);
        let log = &replica.log;
        log.checkpoint().unwrap();
        replica.fs.set_capacity(is_full.then_some(1));
        let local_start = trim(log, log.local_segments().unwrap().len() - 1);
        log.remove_deleted(LATER.plus_millis(1_000_000)).unwrap();
        log.summarize().unwrap();
        assert_eq!(log.summary().is_some(), !is_full);
        replica.fs.set_capacity(None);
        replica.tick(LATER);
        let restarted = replica.restarted(|_| {});
        assert_eq!(restarted.log.summary().is_some(), !is_full);
        assert_tail_of(&restarted.log, &truth.log, local_start);
    }
}
