//! Which records a fetch gets.

use super::*;

#[test]
fn whole_batches_are_acquired_and_ranges_end_after_the_batch_size() {
    let mut queue = Queue::with_defaults(&[3, 3, 3, 3, 3]);
    let mode = AcquireMode::BatchOptimized { batch_size: 4 };
    assert_eq!(queue.fetch_with("a", mode, 10), [(0, 5, 1), (6, 11, 1)]);
    assert_eq!(queue.fetch_with("b", mode, 0), []);
    assert_eq!(queue.fetch_with("b", mode, 1), [(12, 14, 1)]);
    assert!(!queue.is_fetchable());
    assert_eq!(queue.partition.take_write(), None, "acquiring is not stored");
}

#[test]
fn members_share_a_batch_under_a_record_limit() {
    let mut queue = Queue::with_defaults(&[10, 10]);
    assert_eq!(queue.fetch_exactly("a", 4), [(0, 3, 1)]);
    assert_eq!(queue.fetch_exactly("b", 8), [(4, 11, 1)]);
    queue.acknowledge("a", 1, 2, RELEASE);
    assert_eq!(queue.fetch_exactly("c", 3), [(1, 2, 2), (12, 12, 1)]);
}

fn with_member_locks(max: u64) -> PartitionConfig {
    PartitionConfig { member_locks_max: Some(max), ..PartitionConfig::default() }
}

#[test]
fn the_limit_of_a_member_splits_batches_in_both_modes_and_counts_what_it_holds() {
    let mut queue = Queue::new(with_member_locks(3), &[8, 100]);
    assert_eq!(queue.fetch("a"), [(0, 2, 1)]);
    assert_eq!(queue.fetch("a"), []);
    assert!(queue.partition.is_at_limit("a") && queue.is_fetchable());
    assert_eq!(queue.fetch_exactly("b", 2), [(3, 4, 1)]);
    assert_eq!(queue.fetch_exactly("b", 2), [(5, 5, 1)]);
    assert_eq!(queue.fetch("c"), [(6, 8, 1)]);
    queue.acknowledge("a", 0, 2, RENEW);
    assert_eq!(queue.fetch("a"), []);
    queue.acknowledge("a", 0, 0, ACCEPT);
    queue.acknowledge("a", 2, 2, RELEASE);
    assert_eq!(queue.fetch("a"), [(2, 2, 2), (9, 9, 1)]);
    queue.advance_to(LOCK_MS);
    assert_eq!(queue.fetch("b"), [(1, 1, 2), (2, 2, 3), (3, 3, 2)], "expired locks do not count");
}

#[test]
fn a_lowered_limit_of_a_member_takes_no_lock_away() {
    let mut queue = Queue::with_defaults(&[5, 5]);
    assert_eq!(queue.fetch_exactly("a", 5), [(0, 4, 1)]);
    queue.partition.set_config(with_member_locks(2));
    queue.acknowledge("a", 0, 2, ACCEPT);
    assert_eq!(queue.fetch("a"), []);
    queue.acknowledge("a", 3, 3, ACCEPT);
    assert_eq!(queue.fetch("a"), [(5, 5, 1)]);
}

#[test]
fn one_held_record_stops_the_partition_but_a_full_window_redelivers() {
    let mut queue = Queue::new(with_locks(10), &[4, 4, 4, 4]);
    assert_eq!(queue.fetch("a"), [(0, 11, 1)], "the window is exceeded by the rest of a batch");
    queue.acknowledge("a", 1, 9, ACCEPT);
    assert!(!queue.is_fetchable());
    queue.acknowledge("a", 10, 11, RELEASE);
    assert_eq!(queue.fetch("b"), [(10, 11, 2)], "KAFKA-19555: a release does not extend the window");
    queue.acknowledge("a", 0, 0, ACCEPT);
    assert!(queue.is_fetchable(), "KAFKA-19227: a moved start offset wakes fetches");
    assert_eq!(queue.fetch("a"), [(12, 15, 1)]);
}

#[test]
fn a_record_limit_keeps_the_window_exactly() {
    let mut queue = Queue::new(with_locks(10), &[8, 8]);
    assert_eq!(queue.fetch_exactly("a", 100), [(0, 9, 1)]);
    assert_eq!(queue.fetch("b"), []);
}

#[test]
fn a_redelivery_takes_no_new_records_of_its_batch_beyond_the_window() {
    let mut queue = Queue::new(with_locks(10), &[8, 8]);
    queue.fetch_exactly("a", 100);
    queue.acknowledge("a", 8, 9, RELEASE);
    assert_eq!(queue.fetch("b"), [(8, 9, 2)]);
}

/// KAFKA-17541
#[test]
fn a_failing_batch_comes_in_ever_smaller_parts_and_last_deliveries_come_alone() {
    for batches in [&[8][..], &[1; 8]] {
        let mut queue = Queue::with_defaults(batches);
        for count in 1..=3 {
            assert_eq!(queue.fetch("a"), [(0, 7, count)]);
            queue.acknowledge("a", 0, 7, RELEASE);
        }
        queue.produce(5);
        assert_eq!(queue.fetch("a"), [(0, 3, 4)]);
        queue.acknowledge("a", 0, 3, RELEASE);
        assert_eq!(queue.fetch("a"), [(0, 0, 5)]);
        queue.acknowledge("a", 0, 0, RELEASE);
        assert_eq!(queue.start_offset(), 1);
        assert_eq!(queue.fetch("a"), [(1, 1, 5)]);
    }
}

#[test]
fn records_that_failed_often_are_not_added_to_others() {
    let mut queue = Queue::new(PartitionConfig { delivery_count_limit: 3, ..with_locks(100) }, &[4]);
    queue.fetch("a");
    queue.acknowledge("a", 2, 2, RELEASE);
    assert_eq!(queue.fetch("a"), [(2, 2, 2)]);
    queue.acknowledge("a", 0, 3, RELEASE);
    assert_eq!(queue.fetch("a"), [(0, 1, 2)]);
    assert_eq!(queue.fetch("a"), [(2, 2, 3)]);
    assert_eq!(queue.fetch("a"), [(3, 3, 2)]);
}

#[test]
fn with_a_limit_of_two_nothing_is_throttled() {
    let mut queue = Queue::new(with_dead_letters(), &[8]);
    queue.fetch("a");
    queue.acknowledge("a", 0, 7, RELEASE);
    assert_eq!(queue.fetch("a"), [(0, 7, 2)]);
}

#[test]
fn a_lowered_limit_gives_up_records_without_another_delivery() {
    let mut queue = Queue::with_defaults(&[2]);
    for _ in 0..2 {
        queue.fetch("a");
        queue.acknowledge("a", 0, 1, RELEASE);
    }
    queue.partition.set_config(with_dead_letters());
    assert_eq!(queue.fetch("a"), []);
    queue.commit_all();
    assert_eq!(queue.stored.batches, [state_batch(0, 1, DeliveryState::Archiving, 2)]);
}

#[test]
fn markers_aborted_batches_and_holes_are_archived_and_the_lag_reaches_zero() {
    let mut queue = Queue::new(with_locks(100), &[2, 3, 1, 1_000_000, 2, 1, 5]);
    queue.log[1].is_deliverable = false;
    queue.log[2].is_deliverable = false;
    queue.log[5].is_deliverable = false;
    queue.log.remove(6);
    queue.log.remove(3);
    assert_eq!(queue.fetch("a"), [(0, 1, 1)], "the next records are beyond the window");
    queue.acknowledge("a", 0, 1, ACCEPT);
    assert_eq!(queue.fetch("a"), [(1_000_006, 1_000_007, 1)]);
    queue.acknowledge("a", 1_000_006, 1_000_007, ACCEPT);
    assert_eq!(queue.lag(), 0);
}

/// KAFKA-17351
#[test]
fn released_records_whose_batch_is_compacted_are_archived() {
    let mut queue = Queue::with_defaults(&[3, 3]);
    queue.fetch("a");
    queue.acknowledge("a", 0, 5, RELEASE);
    queue.log.remove(0);
    assert_eq!(queue.fetch("a"), [(3, 5, 2)]);
    assert_eq!(queue.start_offset(), 3);
}

/// KAFKA-19954
#[test]
fn deleted_records_of_the_first_batch_are_not_delivered() {
    let mut queue = Queue::with_defaults(&[10]);
    queue.partition.on_log_start_moved(Offset(4));
    assert_eq!(queue.fetch("a"), [(4, 9, 1)]);
    assert_eq!(queue.fetch("b"), []);
}

#[test]
fn the_start_offset_follows_the_log_start_and_late_accepts_succeed() {
    let mut queue = Queue::new(with_dead_letters(), &[10]);
    queue.fetch("a");
    queue.partition.on_log_start_moved(Offset(6));
    queue.commit_all();
    assert_eq!(queue.lag(), 4);
    queue.acknowledge("a", 0, 7, ACCEPT);
    assert_eq!(queue.start_offset(), 8);
    assert_eq!(queue.partition.take_dead_letters(), []);
}

#[test]
fn a_start_offset_beyond_the_log_waits_for_it() {
    for start in [7, i64::MAX] {
        let mut queue = Queue::with_defaults(&[5]);
        queue.stored.start_offset = Some(Offset(start));
        queue.reload();
        assert_eq!(queue.fetch("a"), []);
        queue.produce(5);
        assert_eq!(queue.fetch("a").first(), (start == 7).then_some(&(7, 9, 1)));
    }
}
