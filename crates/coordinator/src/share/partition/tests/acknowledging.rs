//! How locks end, and which acknowledgements are refused.

use klamm_types::ErrorCode;

use super::*;
use crate::share::DeliveryState::{Acknowledged, Archived, Archiving, Available};

#[test]
fn each_offset_gets_its_own_type() {
    let mut queue = Queue::with_defaults(&[7]);
    queue.fetch("a");
    queue.try_acknowledge("a", &[(0, 5, &[RELEASE, ACCEPT, ACCEPT, REJECT, RENEW, GAP])]).unwrap();
    queue.commit_all();
    let expected = [
        state_batch(0, 0, Available, 1),
        state_batch(1, 2, Acknowledged, 1),
        state_batch(3, 3, Archived, 1),
        state_batch(5, 5, Archived, 1),
    ];
    assert_eq!(queue.stored.batches, expected);
    assert_eq!(queue.lag(), 3);
    assert_eq!(queue.partition.stats(queue.now()).acquired, 2);
}

#[test]
fn a_refused_request_changes_nothing() {
    use ErrorCode::{InvalidRecordState, InvalidRequest};
    let mut queue = Queue::with_defaults(&[20]);
    queue.fetch_exactly("a", 6);
    queue.fetch_exactly("b", 4);
    queue.acknowledge("a", 4, 4, ACCEPT);
    let cases: [(i64, i64, &[i8], ErrorCode); 11] = [
        (1, 2, &[ACCEPT], InvalidRequest),
        (3, 2, &[ACCEPT], InvalidRequest),
        (-5, -1, &[ACCEPT], InvalidRequest),
        (2, 3, &[], InvalidRequest),
        (2, 3, &[ACCEPT; 3], InvalidRequest),
        (2, 3, &[ACCEPT, 5], InvalidRequest),
        (2, 3, &[-1], InvalidRequest),
        (9, 10, &[ACCEPT], InvalidRequest),
        (2, i64::MAX, &[ACCEPT], InvalidRequest),
        (3, 5, &[ACCEPT], InvalidRecordState),
        (5, 6, &[RENEW], InvalidRecordState),
    ];
    for (first, last, types, code) in cases {
        let result = queue.try_acknowledge("a", &[(0, 1, &[ACCEPT]), (first, last, types)]);
        assert_eq!(result.map_err(AcknowledgeError::code), Err(code), "{first} to {last}: {types:?}");
    }
    let renewal = Acknowledgement { first: Offset(0), last: Offset(0), types: &[RENEW] };
    let result = queue.partition.acknowledge(queue.now(), "a", &[renewal], false);
    assert_eq!(result, Err(AcknowledgeError::UnexpectedRenewal));
    assert_eq!(queue.partition.take_write(), None);
    queue.acknowledge("a", 0, 3, ACCEPT);
}

#[test]
fn a_new_leader_knows_no_locks() {
    let mut queue = Queue::with_defaults(&[5]);
    queue.fetch("a");
    queue.reload();
    let result = queue.try_acknowledge("a", &[(0, 4, &[ACCEPT])]);
    assert_eq!(result.map_err(AcknowledgeError::code), Err(ErrorCode::InvalidRecordState));
    assert_eq!(queue.fetch("b"), [(0, 4, 1)]);
}

#[test]
fn a_lock_expires_on_time_unless_it_is_renewed() {
    let mut queue = Queue::with_defaults(&[4]);
    queue.fetch("a");
    assert_eq!(queue.next_wakeup(), Some(LOCK_MS));
    queue.advance_to(LOCK_MS - 1);
    assert_eq!(queue.try_acknowledge("a", &[(2, 3, &[RENEW])]), Ok(WriteId::NONE));
    queue.time = LOCK_MS;
    assert!(queue.try_acknowledge("a", &[(0, 1, &[ACCEPT])]).is_err(), "it needs no tick");
    assert_eq!(queue.next_wakeup(), Some(2 * LOCK_MS - 1));
    assert_eq!(queue.fetch("b"), [(0, 1, 2)], "it does not wait for the write");
    queue.acknowledge("a", 2, 3, ACCEPT);
    assert_eq!(queue.partition.stats(queue.now()).expired_total, 2);
}

/// KAFKA-19476
#[test]
fn a_lock_does_not_expire_while_its_accept_is_written() {
    let mut queue = Queue::with_defaults(&[4]);
    queue.fetch("a");
    queue.try_acknowledge("a", &[(1, 2, &[ACCEPT])]).unwrap();
    let write = queue.partition.take_write().unwrap();
    queue.advance_to(LOCK_MS);
    assert_eq!(queue.fetch("b"), [(0, 0, 2), (3, 3, 2)]);
    queue.commit(&write);
    assert_eq!(queue.fetch("b"), []);
}

/// KAFKA-18084
#[test]
fn a_released_record_waits_for_its_write() {
    let mut queue = Queue::with_defaults(&[2]);
    queue.fetch("a");
    queue.try_acknowledge("a", &[(0, 0, &[RELEASE])]).unwrap();
    let first = queue.partition.take_write().unwrap();
    queue.try_acknowledge("a", &[(1, 1, &[RELEASE])]).unwrap();
    assert_eq!(queue.fetch("b"), []);
    assert!(queue.try_acknowledge("a", &[(0, 0, &[ACCEPT])]).is_err());
    queue.commit(&first);
    assert_eq!(queue.fetch("b"), [(0, 0, 2)]);
}

/// KAFKA-19953
#[test]
fn the_end_of_a_session_releases_all_records_of_its_member_and_no_others() {
    let mut queue = Queue::with_defaults(&[6]);
    for member in ["a", "b", "a"] {
        queue.fetch_exactly(member, 2);
    }
    queue.partition.release_member(queue.now(), "a");
    assert_eq!(queue.fetch("c"), [(0, 1, 2), (4, 5, 2)]);
}

#[test]
fn a_given_up_record_is_stored_then_written_as_a_dead_letter_then_archived() {
    let mut queue = Queue::new(with_dead_letters(), &[3]);
    queue.fetch("a");
    queue.acknowledge("a", 1, 2, RELEASE);
    queue.fetch("a");
    queue.try_acknowledge("a", &[(0, 1, &[REJECT, RELEASE])]).unwrap();
    queue.advance_to(LOCK_MS);
    assert_eq!(queue.partition.take_dead_letters(), []);
    queue.commit_all();
    assert_eq!(queue.stored.batches, [state_batch(0, 0, Archiving, 1), state_batch(1, 2, Archiving, 2)]);
    let expected = [(0, 0, 1, DeadLetterCause::Rejected), (1, 2, 2, DeadLetterCause::DeliveryLimit)].map(
        |(first, last, delivery_count, cause)| DeadLetterRange {
            first: Offset(first),
            last: Offset(last),
            delivery_count,
            cause,
        },
    );
    assert_eq!(queue.partition.take_dead_letters(), expected);
    assert_eq!(queue.partition.take_dead_letters(), []);
    queue.reload();
    assert_eq!(queue.fetch("a"), []);
    assert_eq!(queue.partition.take_dead_letters(), expected, "a new leader resumes");
    assert_eq!(queue.lag(), 3);
    expected.iter().for_each(|range| queue.partition.on_dead_letters_written(range));
    queue.commit_all();
    assert_eq!(queue.lag(), 0);
}

#[test]
fn a_deleted_record_still_gets_its_dead_letter() {
    let mut queue = Queue::new(with_dead_letters(), &[5, 5, 5]);
    queue.fetch_exactly("a", 7);
    queue.acknowledge("a", 2, 2, REJECT);
    queue.partition.on_log_start_moved(Offset(12));
    queue.commit_all();
    assert_eq!(queue.start_offset(), 2);
    assert_eq!(queue.lag(), 4);
    queue.reload();
    assert_eq!(queue.partition.take_dead_letters().len(), 1);
    assert_eq!(queue.fetch("a"), [(12, 14, 1)]);
}

#[test]
fn without_its_topic_no_dead_letter_is_waited_for() {
    let mut queue = Queue::new(with_dead_letters(), &[3]);
    queue.fetch("a");
    queue.acknowledge("a", 0, 2, REJECT);
    queue.partition.set_config(PartitionConfig::default());
    assert_eq!(queue.start_offset(), 3);
    queue.reload();
    queue.commit_all();
    assert_eq!(queue.lag(), 0);
}
