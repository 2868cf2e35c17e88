//! Trimming never looks like damage, and damage never like trimming (`trimmed-is-recorded`).

use std::path::Path;

use klamm_log::fs::{LogFs, MemoryFs, read_file, write_file};
use klamm_log::inspect::{Severity, verify};
use klamm_log::{DamagedRange, FetchIsolation, RangeRead, ReadError, RepairError};
use klamm_types::{Offset, SplitMix64};

use super::{LATER, assert_tail_of, config, local_start_files, pointer, roll, trim, whole};
use crate::repair::replicas::{DIR, Peers, Replica, damage, files, segments};

/// A stopped replica that has trimmed three segments, one that has not, and the local start.
fn trimmed(seed: u64) -> (Replica, Replica, Offset) {
    let (replica, _) = whole(seed);
    let local_start = trim(&replica.log, 3);
    replica.log.remove_deleted(LATER.plus_millis(1_000_000)).unwrap();
    replica.close();
    (replica, whole(seed).0, local_start)
}

fn remove(fs: &MemoryFs, name: &str) {
    fs.remove_file(&Path::new(DIR).join(name)).unwrap();
}

fn remove_local_start(fs: &MemoryFs) {
    fs.remove_file(&local_start_files(fs)[0]).unwrap();
}

/// The kinds of what `klamm log verify` finds.
fn findings(fs: &MemoryFs) -> Vec<(Severity, &'static str)> {
    let report = verify(fs, Path::new("/data")).unwrap();
    report.findings.iter().map(|finding| (finding.severity, finding.problem.code())).collect()
}

#[test]
fn a_trimmed_log_is_sound_to_the_scrub_and_to_the_log_tool() {
    let (replica, _, _) = trimmed(1);
    assert_eq!(findings(&replica.fs), []);
    let restarted = replica.restarted(|_| ());
    restarted.scrub();
    assert!(!restarted.log.needs_repair() && !restarted.log.has_suspects());

    replica.fs.flip(&local_start_files(&replica.fs)[0], 30, 1).unwrap();
    assert_eq!(findings(&replica.fs), [(Severity::Error, "damaged_file")]);
    replica.fs.remove_file(&segments(&replica.fs)[0]).unwrap();
    assert!(findings(&replica.fs).contains(&(Severity::Error, "offsets_lost")));
}

#[test]
fn a_lost_oldest_segment_is_damage_and_is_repaired() {
    let (replica, peer, local_start) = trimmed(2);
    let lost = DamagedRange { start: local_start, end: roll(&replica.log, 1) };
    let also_lost: [fn(&MemoryFs); 3] = [|_| (), |fs| remove(fs, "segment-list"), remove_local_start];
    for lose in also_lost {
        let damaged = replica.restarted(|fs| {
            fs.remove_file(&segments(fs)[0]).unwrap();
            lose(fs);
        });
        assert_eq!(
            (damaged.log.damage(), damaged.log.remote_offsets()),
            (vec![lost], Some(Offset::ZERO..local_start))
        );
        let read = damaged.log.read(local_start, 1, FetchIsolation::LogEnd);
        assert!(matches!(read, Err(ReadError::Damaged { .. })));
        damaged.repair(&mut Peers::new([&peer])).unwrap();
        assert_tail_of(&damaged.log, &peer.log, local_start);
        assert_tail_of(&damaged.restarted(|_| ()).log, &peer.log, local_start);
    }
}

#[test]
fn any_one_damaged_file_costs_neither_start_nor_epochs_nor_producers() {
    let (replica, peer, local_start) = trimmed(3);
    let mut random = SplitMix64::new(3);
    for path in [files(&replica.fs, DIR), files(&replica.fs, "/data")].concat() {
        for _ in 0..2 {
            let mut how = String::new();
            let damaged = replica.restarted(|fs| how = damage(fs, &path, &mut random));
            println!("{how}");
            damaged.scrub();
            damaged.repair(&mut Peers::new([&peer])).unwrap();
            assert_tail_of(&damaged.log, &peer.log, local_start);
        }
    }
}

#[test]
fn a_lost_record_of_the_local_start_is_written_again() {
    let (replica, _, _) = trimmed(4);
    let content = |fs: &MemoryFs| read_file(fs, &local_start_files(fs)[0], u64::MAX).unwrap();
    assert_eq!(content(&replica.restarted(remove_local_start).fs), content(&replica.fs));
}

#[test]
fn without_both_records_trimmed_offsets_are_damage_that_the_store_can_take() {
    let (replica, peer, local_start) = trimmed(5);
    let damaged = replica.restarted(|fs| {
        remove_local_start(fs);
        remove(fs, "segment-list");
    });
    let log = &damaged.log;
    let lost = DamagedRange { start: Offset::ZERO, end: local_start };
    assert_eq!((log.damage(), log.remote_offsets()), (vec![lost], None));
    assert!(matches!(damaged.repair(&mut Peers::new([&replica])), Err(RepairError::NoSoundCopy(_))));
    assert!(!log.trim_lost_start(&pointer(&peer.log, local_start.plus(-1)), LATER).unwrap());
    assert_eq!(log.lost_tiered_start(&pointer(&peer.log, local_start)), Some(lost));
    assert!(log.trim_lost_start(&pointer(&peer.log, local_start), LATER).unwrap());
    damaged.repair(&mut Peers::new([&replica])).unwrap();
    assert_tail_of(log, &peer.log, local_start);
    assert_tail_of(&damaged.restarted(|_| ()).log, &peer.log, local_start);
}

#[test]
fn a_local_start_of_another_log_or_with_a_wrong_name_hides_no_loss() {
    let (other, _, local_start) = trimmed(6);
    let (replica, _) = whole(6);
    replica.close();
    let source = &local_start_files(&other.fs)[0];
    let bytes = read_file(&other.fs, source, u64::MAX).unwrap();
    let damaged = replica.restarted(|fs| {
        write_file(fs, source, &bytes).unwrap();
        segments(fs)[..3].iter().for_each(|path| fs.remove_file(path).unwrap());
    });
    assert_eq!(damaged.log.damage(), [DamagedRange { start: Offset::ZERO, end: local_start }]);

    let renamed = other
        .restarted(|fs| fs.rename(source, &Path::new(DIR).join("00000000000000009999.local-start")).unwrap());
    assert_tail_of(&renamed.log, &replica.log, local_start);
}

#[test]
fn lost_epochs_of_remote_offsets_come_back_from_the_store() {
    let (replica, peer, local_start) = trimmed(7);
    let damaged = replica.restarted(|fs| {
        remove_local_start(fs);
        remove(fs, "leader-epoch-checkpoint");
    });
    assert!(damaged.log.lacks_remote_epochs());
    assert!(damaged.log.continues_tiered(&pointer(&peer.log, local_start)));
    damaged.log.restore_remote_epochs(peer.log.state_at(roll(&peer.log, 5)).unwrap().epochs()).unwrap();
    assert!(!damaged.log.lacks_remote_epochs() && damaged.log.take_rebuilt_epochs());
    assert_tail_of(&damaged.restarted(|_| ()).log, &peer.log, local_start);
}

#[test]
fn a_replica_that_has_trimmed_lacks_those_offsets_for_a_repair() {
    let (replica, _) = whole(8);
    let local_start = trim(&replica.log, 2);
    assert_eq!(replica.log.read_range(Offset(1)), RangeRead::Lacks { until: local_start });
}

#[test]
fn trimming_ends_the_damage_of_an_expired_segment() {
    let (peer, batches) = whole(9);
    let replica = Replica::with_batches(&batches, &config());
    replica.fs.flip(&segments(&replica.fs)[1], 100, 1).unwrap();
    replica.scrub();
    assert!(replica.log.needs_repair());
    let local_start = trim(&replica.log, 3);
    assert_tail_of(&replica.log, &peer.log, local_start);
    assert_tail_of(&replica.restarted(|_| ()).log, &peer.log, local_start);
}
