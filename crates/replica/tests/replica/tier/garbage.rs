//! When dead objects are deleted.

use klamm_replica::tier::*;
use klamm_types::*;

use super::replica::{HOUR, Replica};

/// A leader whose first round, an hour after its election, has found nothing.
fn collected() -> Replica {
    let mut replica = Replica::uploaded(TierMode::Tiered);
    assert_eq!(replica.poll(), None);
    replica.backup_offset = Some(i64::MAX);
    replica.now = HOUR;
    expect_round(&mut replica, 2);
    replica
}

fn expect_round(replica: &mut Replica, highest_sequence: u64) {
    assert_eq!(replica.poll(), Some(TierTask::Collect { pointer: replica.current() }));
    replica.end(TierOutcome::Collected { highest_sequence });
}

#[test]
fn a_round_waits_for_a_backup_and_keeps_its_pointer_meanwhile() {
    let mut replica = Replica::uploaded(TierMode::Tiered);
    assert_eq!(replica.poll(), None);
    assert!(!replica.effects.contains(&TierEffect::FindBackup), "no request after a start");
    let pointer = replica.current();
    let committed_at = replica.metadata_offset;
    replica.now = HOUR;
    for backup in [None, Some(committed_at - 1)] {
        replica.backup_offset = backup;
        assert_eq!(replica.poll(), None);
        assert!(replica.effects.contains(&TierEffect::FindBackup));
    }
    assert_eq!(replica.append(1).roll().upload(), Some(10..11));
    replica.backup_offset = Some(committed_at);
    assert_eq!(replica.poll(), Some(TierTask::Collect { pointer }));
}

#[test]
fn objects_outlive_their_pointer_by_the_delete_delay() {
    let mut replica = collected();
    replica.now += HOUR;
    replica.turn_off();
    assert_eq!(replica.poll(), None);
    replica.now += 59_999;
    assert_eq!(replica.poll(), None);
    replica.now += 1;
    expect_round(&mut replica, 2);
}

#[test]
fn a_partition_that_only_grows_is_listed_once_a_day() {
    let mut replica = collected();
    assert_eq!([replica.append(1).roll().upload(), replica.upload()], [Some(10..11), None]);
    replica.now += 24 * HOUR - 1;
    assert_eq!(replica.poll(), None);
    replica.now += 1;
    expect_round(&mut replica, 3);
}

#[test]
fn a_moved_start_a_failed_upload_and_a_new_leader_each_bring_a_round_within_the_hour() {
    let causes: [fn(&mut Replica); 3] = [
        |replica| {
            replica.log_start = 10;
            replica.commit();
        },
        |replica| {
            replica.append(1).roll().expect_upload();
            replica.end(TierOutcome::Failed);
            replica.settings.copy_disable = true;
        },
        |replica| replica.leader_epoch = Some(LeaderEpoch(2)),
    ];
    for cause in causes {
        let mut replica = collected();
        cause(&mut replica);
        assert_eq!(replica.poll(), None);
        replica.now += HOUR;
        expect_round(&mut replica, 2);
    }
}

#[test]
fn the_objects_of_a_deposed_leader_are_made_dead_even_if_nothing_is_uploaded() {
    let mut replica = collected();
    let pointer = replica.current();
    replica.now += 24 * HOUR;
    expect_round(&mut replica, 3);
    assert_eq!(replica.commit().pointer, pointer.next());
    assert_eq!(replica.poll(), None);
    replica.now += HOUR;
    expect_round(&mut replica, 3);
    replica.now += HOUR;
    assert_eq!(replica.poll(), None);
}

#[test]
fn an_absurd_sequence_in_the_bucket_causes_few_commits() {
    let mut replica = collected();
    replica.now += 24 * HOUR;
    expect_round(&mut replica, u64::MAX);
    for _ in 0..64 {
        replica.commit();
    }
    assert_eq!(replica.poll(), None);
}

#[test]
fn a_failed_round_is_repeated_with_the_newest_pointer_and_lets_uploads_pass() {
    let mut replica = collected();
    replica.now += 24 * HOUR;
    assert!(matches!(replica.poll(), Some(TierTask::Collect { .. })));
    replica.end(TierOutcome::Failed);
    assert_eq!([replica.append(1).roll().upload(), replica.upload()], [Some(10..11), None]);
    replica.now += 60_000;
    expect_round(&mut replica, 3);
}

#[test]
fn objects_outlive_their_pointer_by_the_grace_also_under_new_leaders() {
    let mut replica = Replica::uploaded(TierMode::Tiered);
    let before = replica.current();
    replica.backup_offset = Some(i64::MAX);
    replica.turn_off();
    let next_hour = |replica: &mut Replica, aged| {
        assert_eq!(replica.poll(), None);
        replica.aged = Some(aged);
        replica.now += HOUR;
        let task = replica.poll();
        task.inspect(|_| replica.end(TierOutcome::Collected { highest_sequence: 2 }))
    };
    for epoch in [1, 2] {
        replica.leader_epoch = Some(LeaderEpoch(epoch));
        assert_eq!(next_hour(&mut replica, TierPointer::EMPTY), None, "no backup is old enough");
        assert_eq!(next_hour(&mut replica, before), Some(TierTask::Collect { pointer: before }));
        assert_eq!(next_hour(&mut replica, before), None, "a listing would find nothing new");
    }
    let pointer = replica.current();
    assert_eq!(next_hour(&mut replica, pointer), Some(TierTask::Collect { pointer }));
    assert_eq!(next_hour(&mut replica, pointer), None);
}
