//! Cuts and commits.

use klamm_replica::tier::*;
use klamm_types::*;

use super::replica::{HOUR, RECORD_BYTES, Replica};

#[test]
fn rolled_segments_are_uploaded_one_by_one_and_the_active_one_after_the_interval() {
    let mut replica = Replica::started(TierMode::Tiered);
    replica.append(10).roll().append(5).roll().append(3);
    assert_eq!([replica.upload(), replica.upload(), replica.upload()], [Some(0..10), Some(10..15), None]);
    replica.now = HOUR - 1;
    replica.append(2);
    assert_eq!(replica.upload(), None);
    assert_eq!(replica.machine.status().due_at, Some(Timestamp(HOUR)));
    replica.now = HOUR;
    assert_eq!([replica.upload(), replica.upload()], [Some(15..20), None]);
    assert_eq!(replica.machine.status(), &TierStatus::default());
    replica.append(1).roll();
    assert_eq!(replica.upload(), Some(20..21));
}

#[test]
fn nothing_is_uploaded_by_a_follower_or_while_copies_are_off() {
    let changes: [fn(&mut Replica); 3] = [
        |replica| replica.leader_epoch = None,
        |replica| replica.settings.copy_disable = true,
        |replica| replica.settings.mode = TierMode::Off,
    ];
    for change in changes {
        for mut replica in [Replica::new(TierMode::Tiered), Replica::started(TierMode::Tiered)] {
            change(&mut replica);
            replica.append(10).roll();
            assert_eq!(replica.poll(), None);
            assert_eq!(replica.machine.status(), &TierStatus::default());
        }
    }
}

#[test]
fn an_open_transaction_holds_back_only_the_records_from_its_start() {
    let mut replica = Replica::started(TierMode::Tiered);
    replica.append(10).roll();
    replica.open_at = Some(4);
    assert_eq!(replica.upload(), None);
    replica.now = HOUR;
    assert_eq!([replica.upload(), replica.upload()], [Some(0..4), None]);
    assert_eq!(replica.machine.status().pending_since, Some(Timestamp(0)));
    replica.open_at = None;
    assert_eq!(replica.upload(), Some(4..10));
}

#[test]
fn either_lag_releases_a_segment() {
    for by_size in [false, true] {
        let mut replica = Replica::started(TierMode::Tiered);
        replica.settings.copy_lag_ms = Some(2 * HOUR);
        replica.settings.copy_lag_bytes = Some(5 * RECORD_BYTES);
        replica.append(10).roll().append(4);
        assert_eq!(replica.upload(), None);
        replica.now = 2 * HOUR - 1;
        assert_eq!(replica.upload(), None);
        assert_eq!(replica.machine.status().due_at, None);
        if by_size {
            replica.append(1);
        } else {
            replica.now += 1;
        }
        assert_eq!(replica.upload(), Some(0..10));
    }
}

#[test]
fn a_timestamp_in_the_future_does_not_hold_back_a_segment() {
    let mut replica = Replica::started(TierMode::Tiered);
    replica.settings.copy_lag_ms = Some(1_000);
    replica.append(10).active().max_timestamp = Timestamp(i64::MAX);
    assert_eq!(replica.roll().upload(), None);
    replica.now = 1_000;
    assert_eq!(replica.upload(), Some(0..10));
}

#[test]
fn neither_an_election_nor_a_restart_begins_the_interval_again() {
    let mut replica = Replica::uploaded(TierMode::Tiered);
    replica.leader_epoch = None;
    assert_eq!(replica.append(1).poll(), None);
    replica.now = HOUR;
    replica.leader_epoch = Some(LeaderEpoch(2));
    assert_eq!(replica.upload(), Some(10..11));
    replica.now = 2 * HOUR;
    replica.append(1).machine = Tiering::new();
    assert_eq!(replica.upload(), Some(11..12));
}

#[test]
fn the_age_of_a_long_backlog_is_never_understated() {
    let mut replica = Replica::started(TierMode::Tiered);
    replica.leader_epoch = None;
    for second in 0..100 {
        replica.now = second * 1_000;
        replica.append(1).roll().poll();
    }
    replica.leader_epoch = Some(LeaderEpoch(2));
    for second in 0..100 {
        assert_eq!(replica.upload(), Some(second..second + 1));
        assert!(replica.machine.status().pending_since.is_some_and(|since| since.0 <= second * 1_000));
    }
    assert_eq!(replica.machine.status().pending_since, Some(Timestamp(99_000)));
}

#[test]
fn a_proposal_without_an_answer_is_sent_again_unchanged_until_the_image_has_it() {
    let mut replica = Replica::started(TierMode::Tiered);
    let upload = replica.append(10).roll().append(10).roll().expect_upload();
    replica.finish_upload(&upload);
    let proposal = replica.expect_proposal();
    for pause in [500, 1_000, 2_000] {
        replica.end(TierOutcome::Failed);
        assert_eq!(replica.poll(), None);
        assert_eq!(replica.machine.retry_at(Timestamp(replica.now)), Some(Timestamp(replica.now + pause)));
        replica.now += pause;
        assert_eq!(replica.expect_proposal(), proposal);
    }
    replica.end(TierOutcome::Failed);
    replica.publish(proposal.pointer);
    replica.now += 4_000;
    assert_eq!(replica.upload(), Some(10..20));
}

#[test]
fn the_next_upload_waits_until_the_image_has_the_last_one() {
    let mut replica = Replica::started(TierMode::Tiered);
    let upload = replica.append(10).roll().append(10).roll().expect_upload();
    assert_eq!(replica.poll(), None, "one task at a time");
    replica.finish_upload(&upload);
    let proposal = replica.expect_proposal();
    replica.end(TierOutcome::Accepted);
    assert_eq!(replica.poll(), None);
    replica.publish(proposal.pointer);
    assert_eq!(replica.expect_upload().previous, Some(proposal.pointer));
}

#[test]
fn a_rejected_or_failed_upload_is_made_again_after_a_pause() {
    for is_rejected in [false, true] {
        let mut replica = Replica::started(TierMode::Tiered);
        let upload = replica.append(10).roll().expect_upload();
        if is_rejected {
            replica.finish_upload(&upload);
            replica.expect_proposal();
        }
        replica.end(if is_rejected { TierOutcome::Rejected } else { TierOutcome::Failed });
        assert_eq!(replica.poll(), None);
        replica.now += 500;
        assert_eq!(replica.expect_upload(), upload);
    }
}

#[test]
fn an_upload_from_an_earlier_epoch_or_before_turning_off_is_not_proposed() {
    let changes: [fn(&mut Replica); 2] = [
        |replica| replica.leader_epoch = Some(LeaderEpoch(3)),
        |replica| {
            replica.turn_off();
            replica.settings.mode = TierMode::Tiered;
        },
    ];
    for change in changes {
        let mut replica = Replica::started(TierMode::Tiered);
        let upload = replica.append(10).roll().expect_upload();
        assert!(!replica.machine.is_task_obsolete());
        change(&mut replica);
        assert_eq!(replica.poll(), None);
        assert!(replica.machine.is_task_obsolete());
        replica.finish_upload(&upload);
        assert_ne!(replica.expect_upload(), upload);
    }
}

#[test]
fn a_new_leader_continues_inside_its_own_segment() {
    let mut replica = Replica::uploaded(TierMode::Tiered);
    replica.segments.truncate(1);
    replica.append(7).roll().leader_epoch = Some(LeaderEpoch(2));
    assert_eq!(replica.upload(), Some(10..17));
}

#[test]
fn a_copy_grows_until_the_cleaner_has_passed_its_end() {
    let mut replica = Replica::started(TierMode::Copy);
    replica.append(10).roll().append(10).roll().append(1);
    assert_eq!(replica.upload(), Some(0..21));
    assert!(replica.current().is_copy && !replica.trims());
    replica.compacted_end = 20;
    assert_eq!(replica.append(4).roll().upload(), Some(21..25));
    replica.compacted_end = 30;
    assert_eq!(replica.append(5).roll().upload(), Some(0..30));
    assert_eq!(replica.upload(), None);
}

#[test]
fn a_copy_starts_over_when_it_is_twice_the_log_or_the_log_is_small() {
    let mut replica = Replica::uploaded(TierMode::Copy);
    replica.segments[0].size = 5 * RECORD_BYTES;
    assert_eq!(replica.poll(), None);
    replica.segments[0].size = 4 * RECORD_BYTES;
    let upload = replica.expect_upload();
    assert_eq!((upload.offsets, upload.previous), (Offset(0)..Offset(10), None));

    let mut replica = Replica::uploaded(TierMode::Copy);
    replica.settings.whole_copy_bytes_max = 11 * RECORD_BYTES;
    assert_eq!(replica.upload(), None);
    assert_eq!(replica.append(1).roll().upload(), Some(0..11));
    assert_eq!(replica.append(1).roll().upload(), Some(11..12));
}

#[test]
fn with_a_deadline_an_idle_copy_is_replaced_once_after_each_removal_and_election() {
    let changes: [fn(&mut Replica); 4] = [
        |replica| replica.cleaner_passes += 1,
        |replica| replica.compacted_end = 15,
        |replica| replica.leader_epoch = Some(LeaderEpoch(2)),
        |replica| replica.machine = Tiering::new(),
    ];
    for has_deadline in [false, true] {
        let mut replica = Replica::started(TierMode::Copy);
        replica.settings.has_compaction_deadline = has_deadline;
        assert_eq!(replica.append(10).roll().upload(), Some(0..10));
        assert_eq!(replica.append(5).roll().upload(), Some(10..15));
        for change in changes {
            change(&mut replica);
            assert_eq!([replica.upload(), replica.upload()], [has_deadline.then_some(0..15), None]);
        }
    }
}

#[test]
fn a_copy_is_replaced_again_if_that_failed_or_the_cleaner_ran_meanwhile() {
    let mut replica = Replica::uploaded(TierMode::Copy);
    replica.settings.has_compaction_deadline = true;
    replica.cleaner_passes = 1;
    let upload = replica.expect_upload();
    replica.end(TierOutcome::Failed);
    replica.now += 500;
    assert_eq!(replica.expect_upload(), upload);
    replica.finish_upload(&upload);
    replica.expect_proposal();
    replica.end(TierOutcome::Rejected);
    replica.now += 500;
    assert_eq!(replica.expect_upload(), upload);
    replica.cleaner_passes = 2;
    replica.finish_upload(&upload);
    replica.commit();
    assert_eq!([replica.upload(), replica.upload()], [Some(0..10), None]);
}

#[test]
fn the_copy_of_a_topic_that_is_no_longer_compacted_is_replaced() {
    let mut replica = Replica::uploaded(TierMode::Copy);
    replica.settings.mode = TierMode::Tiered;
    let dropped = replica.commit().pointer;
    assert!(dropped.is_empty() && !dropped.is_copy);
    assert_eq!(replica.upload(), Some(0..10));
    assert!(!replica.current().is_copy);
}

#[test]
fn tiered_records_stay_tiered_if_a_default_makes_the_topic_compacted() {
    let mut replica = Replica::uploaded(TierMode::Tiered);
    replica.local_start = 10;
    replica.settings.mode = TierMode::Copy;
    replica.compacted_end = 15;
    assert_eq!(replica.append(5).roll().upload(), Some(10..15));
    assert_eq!((replica.current().start, replica.current().is_copy), (Offset(0), false));
}
