//! What is written, and what a leader makes of the stored state.

use super::*;
use crate::share::DeliveryState::{Acknowledged, Archived, Available};

#[test]
fn one_write_is_in_flight_and_the_next_has_all_later_changes() {
    let mut queue = Queue::with_defaults(&[10]);
    queue.fetch("a");
    let first_id = queue.try_acknowledge("a", &[(0, 1, &[ACCEPT])]).unwrap();
    let first = queue.partition.take_write().unwrap();
    assert_eq!(first.start_offset, Offset(2), "the write has the new start offset");
    let second_id = queue.try_acknowledge("a", &[(6, 7, &[ACCEPT])]).unwrap();
    assert_eq!(queue.try_acknowledge("a", &[(4, 5, &[ACCEPT])]), Ok(second_id));
    assert_eq!(queue.partition.take_write(), None);
    queue.commit(&first);
    assert!(queue.partition.is_committed(first_id) && !queue.partition.is_committed(second_id));
    let second = queue.partition.take_write().unwrap();
    assert_eq!(second.batches, [state_batch(4, 7, Acknowledged, 1)]);
    assert_eq!(second.complete_count, 4);
}

#[test]
fn a_repeated_accept_waits_for_the_write_of_the_first() {
    let mut queue = Queue::with_defaults(&[2]);
    queue.fetch("a");
    let id = queue.try_acknowledge("a", &[(0, 1, &[ACCEPT])]).unwrap();
    queue.partition.take_write().unwrap();
    assert_eq!(queue.try_acknowledge("a", &[(0, 1, &[ACCEPT])]), Ok(id));
    assert!(!queue.partition.is_committed(id));
}

#[test]
fn fetches_stop_while_the_coordinator_stores_nothing() {
    let mut queue = Queue::new(with_locks(10), &[5; 10]);
    let mut write = None;
    while let [(first, last, _)] = queue.fetch_exactly("a", 5)[..] {
        queue.try_acknowledge("a", &[(first, last, &[ACCEPT])]).unwrap();
        write = write.or(queue.partition.take_write());
    }
    assert_eq!(queue.start_offset(), 15);
    queue.commit(&write.unwrap());
    queue.commit_all();
    assert!(queue.is_fetchable());
}

#[test]
fn the_first_start_offset_is_stored_at_once() {
    let mut queue = Queue::with_defaults(&[5]);
    queue.stored.start_offset = None;
    queue.reload();
    assert!(!queue.partition.is_committed(queue.partition.latest_write()));
    queue.commit_all();
    queue.produce(3);
    queue.reload();
    assert!(queue.partition.is_committed(queue.partition.latest_write()));
    assert_eq!(queue.fetch("a"), [(5, 7, 1)]);
}

/// KAFKA-18494, KAFKA-19632
#[test]
fn holes_between_stored_ranges_are_delivered_and_nothing_twice() {
    let mut queue = Queue::with_defaults(&[20]);
    queue.stored.start_offset = Some(Offset(2));
    queue.stored.batches = vec![
        state_batch(4, 5, Acknowledged, 1),
        state_batch(8, 9, Available, 2),
        state_batch(12, 13, Archived, 5),
    ];
    queue.reload();
    assert_eq!(queue.fetch("a"), [(2, 3, 1), (6, 7, 1), (8, 9, 3), (10, 11, 1), (14, 19, 1)]);
}

/// KAFKA-17210. Kafka stores the start offset one write late, so its states begin with final records.
#[test]
fn loaded_final_records_do_not_fill_the_window() {
    let mut queue = Queue::new(with_locks(10), &[30, 5]);
    queue.stored.batches = vec![state_batch(0, 29, Acknowledged, 1)];
    queue.reload();
    assert_eq!(queue.fetch("a"), [(30, 34, 1)]);
    queue.commit_all();
    assert_eq!(queue.stored.start_offset, Some(Offset(30)));
}

/// KAFKA-19476
#[test]
fn a_late_write_does_not_bring_deleted_records_back() {
    let mut queue = Queue::with_defaults(&[5]);
    queue.fetch("a");
    queue.try_acknowledge("a", &[(0, 4, &[RELEASE])]).unwrap();
    let write = queue.partition.take_write().unwrap();
    queue.partition.on_log_start_moved(Offset(3));
    queue.commit(&write);
    assert_eq!(queue.start_offset(), 3);
    assert_eq!(queue.fetch("a"), [(3, 4, 2)]);
}
