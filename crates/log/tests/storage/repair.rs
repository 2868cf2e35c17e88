//! Damage is found, never served, and repaired from other replicas.

mod absences;
mod gaps;
pub(crate) mod replicas;
mod restored;

use std::collections::BTreeMap;
use std::path::Path;

use klamm_log::checkpoint::read_topic_id;
use klamm_log::fs::{CrashPlan, FaultKind, FaultRule, LogFs, MemoryFs, Operation, read_file, write_file};
use klamm_log::inspect::{Problem, Severity, verify};
use klamm_log::{
    AppendError, AppendOrigin, Cleaner, CleanupPolicy, DamagedRange, FetchIsolation, LogConfig,
    ProducerError, ProducerLimits, ReadError, RepairError,
};
use klamm_record::{BatchBuilder, Compression, EndTxnMarker, NewRecord, TransactionResult};
use klamm_types::{CoordinatorEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, SplitMix64, Timestamp};

use crate::batches::{DataBatch, Writer};
use replicas::{
    DIR, NOW, Peers, Records, Replica, all_records, base_of, config, consume, damage, files, history,
    segments,
};

/// Three closed replicas of one history, whose segments end at different offsets.
fn three(random: &mut SplitMix64, compact: bool) -> [Replica; 3] {
    let batches = history(random);
    [900, 1000, 1300].map(|segment_bytes| {
        let cleanup_policy = CleanupPolicy { compact, delete: !compact };
        let replica = Replica::with_batches(&batches, &LogConfig { cleanup_policy, ..config(segment_bytes) });
        replica.close();
        replica
    })
}

fn others(replicas: &[Replica], i: usize) -> Peers<'_> {
    Peers::new(replicas.iter().enumerate().filter(|(other, _)| *other != i).map(|(_, replica)| replica))
}

/// The open transaction and the last batches of a producer.
type ProducerState = (Option<Offset>, Vec<(i32, Offset)>);

fn producers(replica: &Replica) -> Vec<ProducerState> {
    let all = replica.log.producers().into_iter();
    all.map(|(_, entry)| {
        (
            entry.txn_first_offset,
            entry.batches().iter().map(|batch| (batch.last_sequence, batch.last_offset)).collect(),
        )
    })
    .collect()
}

fn errors(fs: &MemoryFs) -> Vec<Problem> {
    let findings = verify(fs, Path::new("/data")).unwrap().findings.into_iter();
    findings.filter(|finding| finding.severity == Severity::Error).map(|finding| finding.problem).collect()
}

/// Damages any files of one or two replicas, or another segment of each of the three; before their start or after it.
fn damaged(sound: &[Replica; 3], random: &mut SplitMix64) -> (Vec<Replica>, String) {
    let spared = random.below(4) as usize;
    let mut story = String::new();
    let mut replicas = Vec::new();
    for (i, replica) in sound.iter().enumerate() {
        let all = segments(&replica.fs);
        let is_running = random.below(3) == 0;
        let any = [files(&replica.fs, DIR), files(&replica.fs, "/data")].concat();
        let path = match spared {
            3 => Some(&all[[0, all.len() / 2, all.len() - 1][i]]),
            _ if spared == i => None,
            _ if is_running || random.below(2) == 0 => Some(&all[random.below(all.len() as u64) as usize]),
            _ => Some(&any[random.below(any.len() as u64) as usize]),
        };
        let mut hit = |fs: &MemoryFs| {
            story += &path
                .map_or(String::new(), |path| format!("{i} ({is_running}): {}", damage(fs, path, random)));
        };
        let restarted = replica.restarted(|fs| _ = (!is_running).then(|| hit(fs)));
        if is_running {
            hit(&restarted.fs);
        }
        replicas.push(restarted);
    }
    (replicas, story)
}

fn survive_random_damage(rounds: u64, compact: bool) {
    let mut random = SplitMix64::new(u64::from(compact));
    let mut fetched_bytes = 0;
    for _ in 0..rounds / 50 {
        let sound = three(&mut random, compact);
        let expected = all_records(&sound[0].log).unwrap();
        let end = sound[0].log.log_end_offset();
        for _ in 0..50 {
            let (replicas, story) = damaged(&sound, &mut random);
            for (i, replica) in replicas.iter().enumerate() {
                let log = &replica.log;
                assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset::ZERO, end), "{story}");
                log.advance_high_watermark(end);
                let mut repair = || {
                    let repaired = replica.repair(&mut others(&replicas, i));
                    fetched_bytes +=
                        repaired.unwrap_or_else(|error| panic!("{story}{i}: {error}")).fetched_bytes;
                };
                let mut next = 0;
                let mut records = Records::new();
                for attempt in 0.. {
                    let read = consume(log, &mut next, &mut records);
                    assert!(records.iter().eq(expected.range(..next)), "{story}{i} served wrong records");
                    if next == end.0 {
                        break;
                    }
                    assert!(attempt < 5, "{story}{i} stays unreadable at {next}: {read:?}");
                    repair();
                }
                replica.scrub();
                repair();
                assert!(!log.needs_repair(), "{story}{i}: {:?}", log.damage());
                assert_eq!(producers(replica), producers(&sound[i]), "{story}{i}");
            }
            for (i, replica) in replicas.iter().enumerate() {
                replica.close();
                let again = replica.restarted(|_| ());
                assert!(!again.log.needs_repair(), "{story}{i}: {:?}", again.log.damage());
                assert!(all_records(&again.log).unwrap() == expected, "{story}{i} after a restart");
                assert_eq!(again.log.leader_epochs(), sound[i].log.leader_epochs(), "{story}{i}");
            }
        }
    }
    assert!(fetched_bytes > rounds * 100, "few damages needed a peer: {fetched_bytes} bytes");
}

#[test]
fn no_record_is_wrong_or_skipped_in_1000_random_damages() {
    survive_random_damage(1000, false);
}

#[test]
fn no_record_is_wrong_or_skipped_in_logs_that_are_copied_whole() {
    survive_random_damage(200, true);
}

fn without(replica: &Replica, lost: &[usize]) -> (Replica, DamagedRange) {
    let all = segments(&replica.fs);
    let end = all.get(lost[lost.len() - 1] + 1).map_or(replica.log.log_end_offset(), |next| base_of(next));
    let restarted = replica.restarted(|fs| {
        for (i, ending) in
            lost.iter().flat_map(|i| ["log", "index", "timeindex", "txnindex"].map(|e| (*i, e)))
        {
            let _ = fs.remove_file(&all[i].with_extension(ending));
        }
        assert!(errors(fs).iter().any(|problem| !matches!(problem, Problem::IndexAlone)));
    });
    (restarted, DamagedRange { start: base_of(&all[lost[0]]), end })
}

#[test]
fn lost_segments_are_found_at_every_start_and_raise_no_log_start() {
    let sound = three(&mut SplitMix64::new(1), false);
    let count = segments(&sound[0].fs).len();
    for lost in [vec![0], vec![0, 1, 2], vec![2], vec![2, 3], (0..count).collect()] {
        let (replica, range) = without(&sound[0], &lost);
        replica.close();
        let replica = replica.restarted(|fs| {
            let is_lost = |problem: &Problem| matches!(problem, Problem::OffsetsLost { start, .. } if *start == range.start);
            assert!(errors(fs).iter().any(is_lost), "{lost:?}: {:?}", errors(fs));
        });
        assert_eq!((replica.log.log_start_offset(), replica.log.damage()), (Offset::ZERO, vec![range]));
        assert!(matches!(all_records(&replica.log), Err(ReadError::Damaged { .. })));
        replica.repair(&mut Peers::new(&sound[1..])).unwrap();
        assert!(all_records(&replica.log).unwrap() == all_records(&sound[0].log).unwrap(), "{lost:?}");
        replica.close();
        assert!(errors(&replica.fs).is_empty(), "{lost:?}: {:?}", errors(&replica.fs));
        assert!(replica.log.segment_count() >= count, "the copies are of the usual size");
    }
}

fn remove_snapshots(fs: &MemoryFs) {
    let snapshots = files(fs, DIR).into_iter().filter(|path| path.extension() == Some("snapshot".as_ref()));
    snapshots.for_each(|path| fs.remove_file(&path).unwrap());
}

#[test]
fn a_producer_whose_batches_are_hidden_by_damage_waits_for_the_repair() {
    let batch = |id, sequence, offset| {
        let producer = Some(Writer { id, epoch: 0, sequence, transactional: false });
        let batch = DataBatch { records: 1, value_len: 600, timestamp: NOW.0, producer };
        batch.build_at(offset, 0, &mut SplitMix64::new(1))
    };
    let sound = Replica::with_batches(&[batch(1, 0, 0), batch(1, 1, 1), batch(2, 0, 2)], &config(1024));
    let replica = sound.restarted(|fs| {
        fs.remove_file(&segments(fs)[1]).unwrap();
        remove_snapshots(fs);
    });
    let append = |id, sequence| {
        replica.log.append_as_leader(&batch(id, sequence, 0), LeaderEpoch(0), AppendOrigin::Client, NOW)
    };
    for sequence in [1, 2] {
        let refused = append(1, sequence).unwrap_err();
        assert!(matches!(refused, AppendError::Producer(ProducerError::HiddenByDamage { .. })), "{refused}");
    }
    append(2, 1).unwrap();
    append(3, 0).unwrap();
    replica.repair(&mut Peers::new([&sound])).unwrap();
    assert_eq!(append(1, 1).unwrap().first_offset, Offset(1), "the retry is a duplicate");
    assert_eq!(append(1, 2).unwrap().first_offset, Offset(5));
}

#[test]
fn a_replay_believes_no_producer_field_of_a_damaged_batch() {
    /// The bytes of a batch with the id, the epoch and the sequence of its producer.
    const PRODUCER_FIELDS: std::ops::Range<usize> = 43..57;
    let batch = |sequence: i32| {
        let producer = Some(Writer { id: 1, epoch: 0, sequence, transactional: false });
        let batch = DataBatch { records: 1, value_len: 300, timestamp: NOW.0, producer };
        batch.build_at(sequence.into(), 0, &mut SplitMix64::new(1))
    };
    let batches: Vec<_> = (0..6).map(batch).collect();
    let sound = Replica::with_batches(&batches, &config(1024));
    sound.close();
    for at in PRODUCER_FIELDS {
        let replica = sound.restarted(|fs| {
            let path = &segments(fs)[0];
            let mut bytes = read_file(fs, path, 1024).unwrap();
            bytes[batches[0].len() + at] ^= 8;
            write_file(fs, path, &bytes).unwrap();
            remove_snapshots(fs);
        });
        assert_eq!(replica.log.damage(), [DamagedRange { start: Offset(1), end: Offset(2) }], "byte {at}");
        replica.repair(&mut Peers::new([&sound])).unwrap();
        assert_eq!(replica.log.producers(), sound.log.producers(), "byte {at}");
    }
}

#[test]
fn a_segment_that_is_lost_before_the_first_checkpoint_does_not_cut_the_log() {
    let replica = Replica::with_batches(&history(&mut SplitMix64::new(2)), &config(900));
    for lost in [0, 2] {
        let (restarted, range) = without(&replica, &[lost]);
        assert_eq!(restarted.log.damage(), [range]);
        assert_eq!(restarted.log.log_end_offset(), replica.log.log_end_offset());
    }
}

#[test]
fn a_wrong_digit_in_a_checkpoint_raises_no_log_start() {
    let replica = Replica::with_batches(&history(&mut SplitMix64::new(3)), &config(900));
    replica.log.advance_log_start(Offset(11)).unwrap();
    replica.close();
    let path = Path::new("/data/log-start-offset-checkpoint");
    let restarted = replica.restarted(|fs| {
        let text = String::from_utf8(read_file(fs, path, 100).unwrap()).unwrap();
        write_file(fs, path, text.replace("orders 3 11", "orders 3 31").as_bytes()).unwrap();
    });
    assert_eq!(restarted.log.log_start_offset(), Offset::ZERO);
    assert_eq!(replica.restarted(|_| ()).log.log_start_offset(), Offset(11));
}

#[test]
fn a_wrong_letter_in_the_topic_id_is_not_taken_for_another_topic() {
    let replica = Replica::with_batches(&history(&mut SplitMix64::new(3)), &config(900));
    let path = Path::new(DIR).join("partition.metadata");
    assert!(read_topic_id(&replica.fs, &path).unwrap().is_some());
    replica.fs.flip(&path, "version: 0\ntopic_id: ".len() as u64, 1).unwrap();
    assert!(read_topic_id(&replica.fs, &path).unwrap_err().to_string().contains("checksum"));
}

#[test]
fn retention_deletes_lost_records_only_when_later_ones_have_expired() {
    let sound = three(&mut SplitMix64::new(4), false);
    let (replica, range) = without(&sound[0], &[1]);
    let log = &replica.log;
    log.set_config(LogConfig { retention_ms: Some(0), ..config(900) }.into());
    for now in NOW.0.. {
        log.apply_retention(Timestamp(now)).unwrap();
        if log.log_start_offset() > Offset::ZERO {
            let kept = sound[0].log.offset_for_timestamp(Timestamp(now)).unwrap().unwrap();
            assert!(kept.offset >= range.end, "records from {} on are not expired", kept.offset);
            break;
        }
    }
    assert!(!log.needs_repair() && !replica.restarted(|_| ()).log.needs_repair());
}

#[test]
fn without_a_sound_copy_reads_fail_until_the_loss_is_accepted() {
    let sound = three(&mut SplitMix64::new(5), false);
    let (replica, own) = without(&sound[0], &[0]);
    let (peer, _) = without(&sound[2], &[0]);
    // The third replica lacks only its second batch.
    let second = sound[1].log.read(Offset(3), 1, FetchIsolation::LogEnd).unwrap().slice.unwrap().position();
    let third = sound[1].restarted(|fs| fs.flip(&segments(fs)[0], second + 70, 1).unwrap());
    let mut peers = Peers::new([&peer, &third]);
    let Err(RepairError::NoSoundCopy(lost)) = replica.repair(&mut peers) else { panic!("there is no copy") };
    assert_eq!((third.log.damage(), replica.log.damage()), (vec![lost], vec![own]));
    assert!(replica.log.offset_for_timestamp(NOW).is_err());

    peers.accepted = Some(lost);
    peers.logs.push(None);
    assert!(matches!(replica.repair(&mut peers), Err(RepairError::PeersUnavailable(range)) if range == lost));
    peers.logs.pop();
    assert_eq!(replica.repair(&mut peers).unwrap().lost, [lost]);
    let mut expected = all_records(&sound[0].log).unwrap();
    expected.retain(|offset, _| !(lost.start.0..lost.end.0).contains(offset));
    // The others copy the result.
    for other in [&peer, &third] {
        other.repair(&mut Peers::new([&replica])).unwrap();
    }
    for replica in [&replica, &peer, &third] {
        replica.close();
        assert!(errors(&replica.fs).is_empty(), "{:?}", errors(&replica.fs));
        assert!(all_records(&replica.restarted(|_| ()).log).unwrap() == expected);
    }
}

#[test]
fn a_peer_with_another_history_is_not_copied() {
    let batch = |offset: i64, epoch| keyed(offset, epoch, "key", Some(&"v".repeat(400)));
    let own: Vec<_> = (0..6).map(|offset| batch(offset, 2)).collect();
    let replica = Replica::open(MemoryFs::new(), &config(500));
    own.iter().for_each(|batch| _ = replica.log.append_as_follower(batch, NOW).unwrap());
    replica.close();
    let (replica, range) = without(&replica, &[2]);
    let stale =
        Replica::with_batches(&(0..6).map(|offset| batch(offset, 1)).collect::<Vec<_>>(), &config(500));
    assert!(
        matches!(replica.repair(&mut Peers::new([&stale])), Err(RepairError::NoSoundCopy(lost)) if lost == range)
    );
}

fn keyed(offset: i64, epoch: i32, key: &str, value: Option<&str>) -> Vec<u8> {
    let builder = BatchBuilder::new(Compression::NONE);
    let mut builder = builder.base_offset(Offset(offset)).leader_epoch(LeaderEpoch(epoch));
    builder.append(&NewRecord::new(NOW, Some(key.as_bytes()), value.map(str::as_bytes))).unwrap();
    builder.build().unwrap()
}

/// One replica has removed a value with its tombstone, and the other has both.
#[test]
fn repairing_a_compacted_log_revives_no_deleted_key() {
    let batches: Vec<_> = (0..30)
        .map(|offset| match offset {
            1 => keyed(offset, 0, "deleted", Some("value")),
            20 => keyed(offset, 0, "deleted", None),
            _ => keyed(offset, 0, &format!("key{offset}"), Some("value")),
        })
        .collect();
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    let config = LogConfig { cleanup_policy, delete_retention_ms: 0, ..config(400) };
    let [dirty, clean] = [(); 2].map(|()| Replica::with_batches(&batches, &config));
    clean.log.set_cleaned_by_others(Offset(30));
    for pass in 0..2 {
        Cleaner::new(1 << 16, 0.9).clean(&clean.log, NOW.plus_millis(pass), &mut ()).unwrap();
    }
    let state = |replica: &Replica| {
        let newest: BTreeMap<_, _> = all_records(&replica.log).unwrap().into_values().collect();
        newest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect::<Vec<_>>()
    };
    assert!(!all_records(&clean.log).unwrap().contains_key(&20));
    for (own, peer) in [(&dirty, &clean), (&clean, &dirty)] {
        own.close();
        for lost in 0..segments(&own.fs).len() {
            let (replica, _) = without(own, &[lost]);
            replica.repair(&mut Peers::new([peer])).unwrap();
            assert_eq!(state(&replica), state(&dirty), "segment {lost}");
        }
    }
}

/// Appends to `follower` the batches of `leader` that begin below `end`.
fn follow(follower: &Replica, leader: &Replica, end: Offset) {
    while follower.log.log_end_offset() < end {
        let read = leader.log.read(follower.log.log_end_offset(), 1, FetchIsolation::LogEnd).unwrap();
        follower.log.append_as_follower(&read.slice.unwrap().to_vec().unwrap(), NOW).unwrap();
    }
    follower.log.flush().unwrap();
    follower.log.advance_high_watermark(end);
}

/// Two compacted replicas. The first has a committed transaction at the offsets 1..3 with its marker. The second has
/// compacted further, and removed both.
fn with_and_without_a_transaction(config: &LogConfig) -> [Replica; 2] {
    let producer = (ProducerId(7), ProducerEpoch(0));
    let with = Replica::open(MemoryFs::new(), config);
    let append =
        |batch: &[u8], origin| _ = with.log.append_as_leader(batch, LeaderEpoch(0), origin, NOW).unwrap();
    let put = |key: &str| append(&keyed(0, 0, key, Some("later")), AppendOrigin::Client);
    let clean = |replica: &Replica, pass| {
        replica
            .log
            .expire_producers(NOW.plus_millis(1), &ProducerLimits { expiration_ms: 0, ..Default::default() });
        Cleaner::new(1 << 16, 0.9).clean(&replica.log, NOW.plus_millis(pass), &mut ()).unwrap().unwrap().end
    };
    let commit = || {
        with.log.flush().unwrap();
        with.log.advance_high_watermark(with.log.log_end_offset());
    };
    put("first");
    let mut batch = BatchBuilder::new(Compression::NONE).producer(producer.0, producer.1, 0).transactional();
    for key in ["a", "b"] {
        batch.append(&NewRecord::new(NOW, Some(key.as_bytes()), Some(b"in a transaction"))).unwrap();
    }
    append(&batch.build().unwrap(), AppendOrigin::Client);
    let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: CoordinatorEpoch(0) };
    append(&marker.batch(producer.0, producer.1, NOW, LeaderEpoch(-1)).unwrap(), AppendOrigin::Internal);
    (0..8).for_each(|n| put(&format!("before {n}")));
    commit();
    let cleaned = clean(&with, 0);
    assert!(cleaned > Offset(3), "the marker waits for no replica");
    ["a", "b"].into_iter().for_each(put);
    (0..8).for_each(|n| put(&format!("after {n}")));
    commit();
    let without = Replica::open(MemoryFs::new(), config);
    follow(&without, &with, with.log.log_end_offset());
    without.log.set_cleaned_by_others(cleaned);
    (0..2).for_each(|pass| _ = clean(&without, pass));
    [with, without]
}

#[test]
fn a_marker_that_was_missed_in_a_change_of_leader_is_found_and_repaired() {
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    let config = LogConfig { cleanup_policy, delete_retention_ms: 0, ..config(400) };
    let leaders = with_and_without_a_transaction(&config);
    let end = leaders[0].log.log_end_offset();
    for peer in &leaders {
        let stable = peer.log.stable_offsets().unwrap();
        assert!(leaders.iter().all(|leader| leader.log.check_markers(stable).is_none()));
        let new = Replica::open(MemoryFs::new(), &config);
        follow(&new, &leaders[0], Offset(3));
        assert_eq!(new.log.check_markers(stable), None, "the marker may still come");
        follow(&new, &leaders[1], end);
        assert_eq!(new.log.last_stable_offset(), Offset(1), "the marker was missed");

        assert_eq!(new.log.check_markers(stable), Some(Offset(1)));
        new.repair(&mut Peers::new([peer])).unwrap();
        assert_eq!((new.log.last_stable_offset(), new.log.needs_repair()), (end, false));
        new.close();
        let again = new.restarted(|_| ());
        assert_eq!(all_records(&again.log).unwrap(), all_records(&peer.log).unwrap());
    }
}

#[test]
fn a_wrong_base_offset_next_to_other_damage_is_repaired_too() {
    let batches: Vec<_> =
        (0..20).map(|offset| keyed(offset, 0, "key", Some(&format!("{offset:02}")))).collect();
    let size = batches[0].len() as u64;
    let sound = Replica::with_batches(&batches, &config(1000));
    sound.close();
    // The lowest bit moves a batch onto its neighbour, of which a record or the magic byte is damaged.
    for (moved, neighbour, byte) in [(4, 5, 65), (5, 4, 65), (4, 5, 16), (5, 4, 16)] {
        let replica = sound.restarted(|_| ());
        let path = &segments(&replica.fs)[0];
        replica.fs.flip(path, moved * size + 7, 1).unwrap();
        replica.fs.flip(path, neighbour * size + byte, 1).unwrap();
        replica.scrub();
        replica.repair(&mut Peers::new([&sound])).unwrap();
        assert_eq!(all_records(&replica.log).unwrap(), all_records(&sound.log).unwrap(), "{moved}, {byte}");
    }
}

#[test]
fn a_segment_that_cannot_be_examined_stays_suspect() {
    let replica = three(&mut SplitMix64::new(6), false)[0].restarted(|_| ());
    replica.fs.add_fault(
        FaultRule::always(Operation::Len, FaultKind::Io).on_paths_with("00000000000000000000.log"),
    );
    replica.log.scrub(Offset::ZERO, Timestamp(i64::MAX), &mut ()).unwrap_err();
    replica.log.examine_suspects().unwrap_err();
    assert!(replica.log.has_suspects());
    replica.fs.clear_faults();
    replica.log.examine_suspects().unwrap();
    assert!(!replica.log.has_suspects());
}

#[test]
fn a_bad_sector_is_damage_and_not_the_end_of_the_directory() {
    let sound = three(&mut SplitMix64::new(6), false);
    let replica = sound[0].restarted(|_| ());
    replica.fs.add_fault(
        FaultRule::always(Operation::Read, FaultKind::Io).on_paths_with("00000000000000000000.log"),
    );
    assert!(matches!(all_records(&replica.log), Err(ReadError::Storage(_))));
    replica.log.examine_suspects().unwrap();
    assert_eq!(replica.log.damage()[0].start, Offset::ZERO);
    replica.fs.clear_faults();
    assert!(replica.repair(&mut Peers::new(&sound[1..])).unwrap().fetched_bytes > 0);
    assert!(all_records(&replica.log).unwrap() == all_records(&sound[0].log).unwrap());
}

#[test]
fn a_power_cut_during_a_repair_loses_nothing() {
    for compact in [false, true] {
        let sound = three(&mut SplitMix64::new(7), compact);
        let expected = all_records(&sound[0].log).unwrap();
        let (replica, _) = without(&sound[0], &[2, 3]);
        replica.fs.record();
        replica.repair(&mut Peers::new(&sound[1..])).unwrap();
        let mut points = replica.fs.crash_points();
        while let Some(point) = points.next() {
            let i = point.position();
            let pending = point.pending().len();
            for plan in
                [CrashPlan::nothing_pending(), CrashPlan::first(pending / 2), CrashPlan::everything_pending()]
            {
                let again = Replica::open(point.power_cut(&plan), &replica.log.config());
                let read = all_records(&again.log);
                assert!(read.is_err() || read.unwrap() == expected, "point {i}");
                again.repair(&mut Peers::new(&sound[1..])).unwrap();
                assert!(all_records(&again.log).unwrap() == expected, "point {i}");
            }
        }
    }
}
