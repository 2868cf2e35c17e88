//! Files that are wrong together, or look right by themselves: old copies, a lost segment list, wrong leader epochs.

use std::path::{Path, PathBuf};

use klamm_log::fs::{LogFs, MemoryFs, read_file, write_file};
use klamm_log::inspect::verify;
use klamm_log::{Cleaner, CleanupPolicy, FetchIsolation, LogConfig};
use klamm_types::{Offset, SplitMix64};

use super::replicas::{
    DIR, NOW, Peers, Records, Replica, all_records, base_of, config, consume, files, history, segments,
};
use super::{keyed, three};

const EPOCHS: &str = "/data/orders-3/leader-epoch-checkpoint";
const LIST: &str = "/data/orders-3/segment-list";

/// Reads all of `replica` and repairs what fails, as consumers and a broker do. It must then equal `sound`.
fn assert_recovers(replica: &Replica, sound: &Replica, case: &str) {
    let expected = all_records(&sound.log).unwrap();
    replica.log.advance_high_watermark(sound.log.high_watermark());
    for _ in 0..3 {
        let mut next = 0;
        let mut records = Records::new();
        let _ = consume(&replica.log, &mut next, &mut records);
        assert!(records.iter().eq(expected.range(..next)), "{case}: wrong records were served");
        replica.repair(&mut Peers::new([sound])).unwrap();
    }
    assert!(!replica.log.needs_repair(), "{case}: {:?}", replica.log.damage());
    assert!(all_records(&replica.log).unwrap() == expected, "{case}");
    assert_eq!(replica.log.leader_epochs(), sound.log.leader_epochs(), "{case}");
}

/// Replaces the files of the partition by those of `old`.
fn restore(fs: &MemoryFs, old: &Replica) {
    files(fs, DIR).iter().for_each(|path| fs.remove_file(path).unwrap());
    for path in files(&old.fs, DIR) {
        write_file(fs, &path, &read_file(&old.fs, &path, 1 << 20).unwrap()).unwrap();
    }
}

/// The codes of the findings of `log verify`.
fn findings(fs: &MemoryFs) -> Vec<&'static str> {
    verify(fs, Path::new(DIR)).unwrap().findings.iter().map(|finding| finding.problem.code()).collect()
}

#[test]
fn a_lost_segment_list_is_noticed_in_a_log_that_has_never_rolled() {
    let sound = Replica::with_batches(&history(&mut SplitMix64::new(8)), &config(1 << 20));
    sound.close();
    let replica = sound.restarted(|fs| {
        fs.remove_file(Path::new(LIST)).unwrap();
        assert_eq!(findings(fs), ["segment_list_lost"]);
        fs.remove_file(&segments(fs)[0].with_extension("txnindex")).unwrap();
    });
    assert_recovers(&replica, &sound, "one segment");
    replica.close();
    assert!(findings(&replica.fs).is_empty(), "{:?}", findings(&replica.fs));
}

#[test]
fn a_first_segment_that_is_lost_with_the_segment_list_and_the_recovery_points_is_found() {
    let [sound, peer, _] = three(&mut SplitMix64::new(8), false);
    let replica = sound.restarted(|fs| {
        for lost in [Path::new(LIST), Path::new("/data/recovery-point-offset-checkpoint"), &segments(fs)[0]] {
            fs.remove_file(lost).unwrap();
        }
        assert!(findings(fs).contains(&"offsets_lost"), "{:?}", findings(fs));
    });
    assert_eq!(replica.log.log_start_offset(), Offset::ZERO);
    assert_recovers(&replica, &peer, "no recovery points");
}

#[test]
fn a_segment_or_transaction_index_that_is_lost_with_the_segment_list_is_found() {
    for compact in [false, true] {
        let [sound, peer, _] = three(&mut SplitMix64::new(8), compact);
        let is_lost = |path: &&PathBuf| path.extension().is_some_and(|e| e == "log" || e == "txnindex");
        for lost in files(&sound.fs, DIR).iter().filter(is_lost) {
            let replica = sound.restarted(|fs| {
                fs.remove_file(lost).unwrap();
                match base_of(lost).0 % 2 {
                    0 => fs.remove_file(Path::new(LIST)).unwrap(),
                    _ => fs.flip(Path::new(LIST), 12, 1).unwrap(),
                }
            });
            assert_eq!(replica.log.log_start_offset(), Offset::ZERO);
            assert_recovers(&replica, &peer, &lost.display().to_string());
        }
    }
}

#[test]
fn segments_that_retention_has_deleted_are_not_lost_with_the_segment_list() {
    let replica = Replica::with_batches(&history(&mut SplitMix64::new(9)), &config(900));
    let start = base_of(&segments(&replica.fs)[2]);
    replica.log.advance_log_start(start).unwrap();
    assert_eq!(replica.log.apply_retention(NOW).unwrap(), 2);
    replica.close();
    let restarted = replica.restarted(|fs| fs.remove_file(Path::new(LIST)).unwrap());
    assert_eq!((restarted.log.log_start_offset(), restarted.log.needs_repair()), (start, false));
}

#[test]
fn every_wrong_digit_in_the_leader_epochs_is_corrected() {
    let [sound, peer, _] = three(&mut SplitMix64::new(10), false);
    let text = read_file(&sound.fs, Path::new(EPOCHS), 1000).unwrap();
    for at in (0..text.len()).filter(|at| text[*at].is_ascii_digit()) {
        for mask in [1, 2, 4] {
            let replica = sound.restarted(|fs| fs.flip(Path::new(EPOCHS), at as u64, mask).unwrap());
            assert_recovers(&replica, &peer, &format!("bit {mask} of byte {at}"));
        }
    }
}

/// A follower sends its last epoch with its first fetch, before anything is read.
#[test]
fn a_wrong_last_epoch_is_corrected_at_the_start() {
    let batches: Vec<_> =
        (0..20).map(|offset| keyed(offset, i32::from(offset >= 8) * 4, "key", None)).collect();
    let sound = Replica::with_batches(&batches, &LogConfig { index_interval_bytes: 1, ..config(1 << 20) });
    sound.close();
    for wrong in ["0\n2\n0 0\n6 8\n", "0\n2\n0 0\n2 8\n"] {
        let replica = sound.restarted(|fs| write_file(fs, Path::new(EPOCHS), wrong.as_bytes()).unwrap());
        assert_eq!(replica.log.leader_epochs(), sound.log.leader_epochs(), "{wrong:?}");
    }
}

#[test]
fn a_directory_from_before_later_leader_epochs_gets_their_records_and_epochs() {
    let batches = history(&mut SplitMix64::new(11));
    let old = Replica::with_batches(&batches[..20], &config(900));
    old.close();
    let sound = Replica::with_batches(&batches, &config(900));
    // A follower that stops has usually not learnt that its last records are committed.
    let stopped = Replica::with_batches(&batches[..batches.len() - 2], &config(900));
    for batch in &batches[batches.len() - 2..] {
        stopped.log.append_as_follower(batch, NOW).unwrap();
    }
    stopped.close();
    let replica = stopped.restarted(|fs| restore(fs, &old));
    replica.repair(&mut Peers::new([&sound])).unwrap();
    assert!(replica.log.take_rebuilt_epochs());
    assert_eq!(replica.log.leader_epochs(), sound.log.leader_epochs());
    assert_recovers(&replica, &sound, "restored");
}

#[test]
fn old_files_among_the_newer_ones_of_a_compacted_log_hide_no_record() {
    let batches: Vec<_> =
        (0..30).map(|offset| keyed(offset, 0, &format!("key{offset:02}"), Some("value"))).collect();
    let config = LogConfig { cleanup_policy: CleanupPolicy { compact: true, delete: false }, ..config(400) };
    let old = Replica::with_batches(&batches[..11], &config);
    old.close();
    let sound = Replica::with_batches(&batches, &config);
    sound.close();
    let replica = sound.restarted(|fs| {
        for path in files(&old.fs, DIR) {
            write_file(fs, &path, &read_file(&old.fs, &path, 1 << 20).unwrap()).unwrap();
        }
    });
    assert_recovers(&replica, &sound, "mixed");
}

#[test]
fn a_compacted_directory_from_before_a_removed_tombstone_is_copied_again() {
    let batches: Vec<_> = (0..30)
        .map(|offset| match offset {
            1 => keyed(offset, 0, "deleted", Some("value")),
            20 => keyed(offset, 0, "deleted", None),
            _ => keyed(offset, 0, &format!("key{offset}"), Some("value")),
        })
        .collect();
    let cleanup_policy = CleanupPolicy { compact: true, delete: false };
    let config = LogConfig { cleanup_policy, delete_retention_ms: 0, ..config(400) };
    let leader = Replica::with_batches(&batches, &config);
    leader.log.set_cleaned_by_others(Offset(30));
    for pass in 0..2 {
        assert_eq!(leader.log.removed_end(), Offset::ZERO);
        Cleaner::new(1 << 16, 0.9).clean(&leader.log, NOW.plus_millis(pass), &mut ()).unwrap();
    }
    leader.close();
    let leader = leader.restarted(|_| ());
    assert_eq!(leader.log.removed_end(), Offset(21));

    let old = Replica::with_batches(&batches[..20], &config);
    old.close();
    let restored = leader.restarted(|fs| restore(fs, &old));
    restored.close();
    let restored_and_restarted = restored.restarted(|_| ());
    for replica in [&restored, &restored_and_restarted] {
        for isolation in [FetchIsolation::HighWatermark, FetchIsolation::LogEnd] {
            assert!(replica.log.read(Offset(1), 1, isolation).is_err(), "the deleted value is served");
        }
    }
    restored_and_restarted.repair(&mut Peers::new([&leader])).unwrap();
    assert_eq!(all_records(&restored_and_restarted.log).unwrap(), all_records(&leader.log).unwrap());
}
