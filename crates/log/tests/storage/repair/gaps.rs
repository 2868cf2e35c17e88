//! A wrong base offset that stays within a gap of a compacted log.

use klamm_log::fs::read_file;
use klamm_log::{Cleaner, CleanupPolicy, FetchIsolation, LogConfig};
use klamm_record::Batches;
use klamm_types::Offset;

use super::replicas::{
    NOW, Peers, Records, Replica, all_records, as_older_version, config, consume, segments,
};
use super::{follow, keyed};

/// The offsets whose records no later one replaces: alone, in pairs, and at both ends of segments.
const KEPT: [i64; 9] = [0, 4, 5, 10, 11, 13, 19, 20, 26];
const END: i64 = 48;

fn compacting() -> LogConfig {
    LogConfig { cleanup_policy: CleanupPolicy { compact: true, delete: false }, ..config(1200) }
}

fn compacted() -> Replica {
    let batch = |offset: i64| {
        let key = if KEPT.contains(&offset) { offset } else { 99 };
        keyed(offset, 0, &format!("{key:02}"), Some(&format!("{offset:02}")))
    };
    let replica = Replica::with_batches(&(0..END).map(batch).collect::<Vec<_>>(), &compacting());
    Cleaner::new(1 << 16, 0.9).clean(&replica.log, NOW, &mut ()).unwrap().unwrap();
    replica.close();
    replica
}

/// A replica that has copied `leader`.
fn copy_of(leader: &Replica) -> Replica {
    let copy = Replica::with_batches(&[], &compacting());
    follow(&copy, leader, Offset(END));
    copy.close();
    copy
}

/// The positions of the batches with the offsets [`KEPT`], each with the number of its segment.
fn kept_batches(replica: &Replica) -> Vec<(usize, u64)> {
    let mut found = Vec::new();
    for (segment, path) in segments(&replica.fs).iter().enumerate() {
        let bytes = read_file(&replica.fs, path, u64::MAX).unwrap();
        let mut position = 0;
        for batch in Batches::new(&bytes).map(Result::unwrap) {
            found.extend(KEPT.contains(&batch.base_offset().0).then_some((segment, position)));
            position += batch.size() as u64;
        }
    }
    assert_eq!(found.len(), KEPT.len());
    found
}

/// No read, wherever it starts, returns a record at a wrong offset or skips one.
fn assert_reads_are_right(replica: &Replica, expected: &Records, story: &str) {
    for start in 0..END {
        let mut next = start;
        let mut records = Records::new();
        let read = consume(&replica.log, &mut next, &mut records);
        assert!(records.iter().eq(expected.range(start..next.max(start))), "{story}, from {start}");
        assert!(read.is_err() || next == END, "{story}, from {start}");
    }
}

#[test]
fn a_batch_that_moves_within_a_gap_is_never_served_and_is_repaired() {
    let leader = compacted();
    let expected = all_records(&leader.log).unwrap();
    assert!(expected.len() < 30, "the log has gaps");
    for sound in [&leader, &copy_of(&leader)] {
        for (segment, position) in kept_batches(sound) {
            for (mask, finder) in [(1, "read"), (2, "read"), (4, "read"), (1, "scrub"), (2, "scrub")] {
                let story = format!("bit {mask} at {position} of segment {segment}, found by a {finder}");
                let replica = sound.restarted(|_| ());
                replica.fs.flip(&segments(&replica.fs)[segment], position + 7, mask).unwrap();
                match finder {
                    "read" => assert_reads_are_right(&replica, &expected, &story),
                    _ => replica.scrub(),
                }
                replica.log.examine_suspects().unwrap();
                assert!(!replica.log.damage().is_empty(), "{story}");
                assert_reads_are_right(&replica, &expected, &story);
                replica.repair(&mut Peers::new([&leader])).unwrap();
                assert_eq!(all_records(&replica.log).unwrap(), expected, "{story}");
            }
        }
    }
}

#[test]
fn compaction_indexes_the_gaps_of_an_older_version() {
    let clean = |replica: &Replica| {
        Cleaner::new(1 << 16, 0.9).clean(&replica.log, NOW, &mut ()).unwrap().unwrap();
        replica.close();
    };
    // This pass merges the segments, so the next has no other reason to rewrite them.
    let merged = compacted().restarted(|_| ());
    clean(&merged);
    let upgraded = merged.restarted(as_older_version);
    assert!(!upgraded.log.needs_repair());
    clean(&upgraded);
    let replica = upgraded.restarted(|_| ());
    let (segment, position) = kept_batches(&replica)[3];
    replica.fs.flip(&segments(&replica.fs)[segment], position + 7, 2).unwrap();
    replica.scrub();
    assert!(!replica.log.damage().is_empty());
}

#[test]
fn compaction_does_not_copy_a_moved_batch() {
    let replica = compacted().restarted(|_| ());
    let (segment, position) = kept_batches(&replica)[3];
    replica.fs.flip(&segments(&replica.fs)[segment], position + 7, 2).unwrap();
    for offset in END..END + 20 {
        replica.log.append_as_follower(&keyed(offset, 0, "00", Some("newer")), NOW).unwrap();
    }
    replica.log.flush().unwrap();
    replica.log.advance_high_watermark(Offset(END + 20));
    assert!(Cleaner::new(1 << 16, 0.9).clean(&replica.log, NOW, &mut ()).is_err());
    assert!(replica.log.has_suspects());
}

#[test]
fn a_wrong_entry_of_the_index_costs_no_record_and_needs_no_peer() {
    let sound = compacted();
    let expected = all_records(&sound.log).unwrap();
    let path = segments(&sound.fs)[0].with_extension("index");
    let len = read_file(&sound.fs, &path, u64::MAX).unwrap().len() as u64;
    assert!(len >= 3 * 8, "there is an entry after each gap");
    // The lowest byte of each offset.
    for byte in (3..len).step_by(8) {
        let replica = sound.restarted(|fs| fs.flip(&path, byte, 1).unwrap());
        for offset in 0..END {
            replica.log.read(Offset(offset), 1, FetchIsolation::LogEnd).unwrap();
        }
        assert_eq!(all_records(&replica.log).unwrap(), expected, "byte {byte}");
        assert_eq!(replica.repair(&mut Peers::default()).unwrap().segments, 1, "byte {byte}");
        assert_eq!(all_records(&replica.log).unwrap(), expected, "byte {byte}");
    }
}
