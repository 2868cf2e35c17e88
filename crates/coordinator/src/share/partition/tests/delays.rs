//! Backoff, the delay of a group, and due times in headers.

use super::*;

const OFF: Delays =
    Delays { retry_backoff_ms: 0, retry_backoff_max_ms: 0, delivery_delay_ms: 0, delivery_delay_max_ms: 0 };
const BACKOFF: Delays = Delays { retry_backoff_ms: 1000, retry_backoff_max_ms: 3000, ..OFF };
const HEADERS: Delays = Delays { delivery_delay_max_ms: 60_000, ..OFF };

fn with_delays(delays: Delays) -> PartitionConfig {
    PartitionConfig { delays, ..with_locks(10) }
}

impl Queue {
    /// Produces a batch whose records are due at these times; 0 stands for a record without the header.
    fn produce_due_at(&mut self, times: &[i64]) {
        let batch = self.produce(times.len() as i64);
        let with_header = batch.offsets.clone().zip(times).filter(|(_, time)| **time != 0);
        batch.due_times =
            with_header.map(|(offset, time)| (Offset(offset), Timestamp(WALL + time))).collect();
    }
}

#[test]
fn the_backoff_doubles_up_to_its_maximum_and_a_new_leader_keeps_it() {
    let mut queue = Queue::new(with_delays(BACKOFF), &[1]);
    queue.fetch("a");
    for (count, wait) in (2..).zip([1000, 2000, 3000, 3000]) {
        queue.acknowledge("a", 0, 0, RELEASE);
        if count % 2 == 0 {
            queue.reload();
        }
        let due = queue.time + wait;
        assert_eq!(queue.next_wakeup(), Some(due));
        queue.advance_to(due - 1);
        assert_eq!(queue.fetch("a"), []);
        assert_eq!(queue.lag(), 1);
        queue.advance_to(due);
        assert_eq!(queue.next_wakeup(), None, "a due record wakes the service once");
        assert_eq!(queue.fetch("a"), [(0, 0, count)]);
    }
}

#[test]
fn an_expiry_has_a_backoff_and_the_end_of_a_session_has_none() {
    let mut queue = Queue::new(with_delays(BACKOFF), &[1]);
    queue.fetch("a");
    queue.advance_to(LOCK_MS);
    assert_eq!(queue.fetch("b"), []);
    queue.advance_to(LOCK_MS + 1000);
    assert_eq!(queue.fetch("b"), [(0, 0, 2)]);
    queue.partition.release_member(queue.now(), "b");
    assert_eq!(queue.fetch("c"), [(0, 0, 3)]);
}

#[test]
fn a_batch_is_due_after_the_delay_of_its_group_whatever_lies_before_it() {
    let mut queue = Queue::new(with_delays(Delays { delivery_delay_ms: 500, ..OFF }), &[]);
    queue.produce(50).timestamp = Timestamp(WALL + 10_000);
    queue.produce(2);
    queue.produce(1).timestamp = Timestamp::NONE;
    assert_eq!(queue.fetch("a"), [(52, 52, 1)]);
    assert_eq!(queue.next_wakeup(), Some(500));
    assert_eq!(queue.partition.stats(queue.now()).waiting, 52);
    queue.advance_to(500);
    assert_eq!(queue.fetch("a"), [(50, 51, 1)]);
    assert_eq!(queue.decoded_batches, 0);
}

#[test]
fn each_record_comes_at_the_time_in_its_header_and_a_batch_is_decoded_once_by_each_leader() {
    let mut queue = Queue::new(with_delays(HEADERS), &[]);
    queue.produce_due_at(&[300, 0, 100, -5, 200, 100]);
    assert_eq!(queue.fetch("a"), [(1, 1, 1), (3, 3, 1)]);
    queue.advance_to(100);
    assert_eq!(queue.fetch("a"), [(2, 2, 1), (5, 5, 1)]);
    assert_eq!(queue.decoded_batches, 1);
    queue.acknowledge("a", 1, 3, ACCEPT);
    queue.reload();
    assert_eq!(queue.fetch("a"), [(5, 5, 1)]);
    assert_eq!(queue.next_wakeup(), Some(200));
    queue.advance_to(300);
    assert_eq!(queue.fetch("a"), [(0, 0, 1), (4, 4, 1)]);
    assert_eq!(queue.decoded_batches, 2);
}

#[test]
fn the_later_of_the_header_and_the_delay_of_the_group_counts() {
    let mut queue = Queue::new(with_delays(Delays { delivery_delay_ms: 200, ..HEADERS }), &[]);
    queue.produce_due_at(&[100, 0, 300]);
    queue.advance_to(199);
    assert_eq!(queue.fetch("a"), []);
    queue.advance_to(200);
    assert_eq!(queue.fetch("a"), [(0, 1, 1)]);
}

#[test]
fn a_header_is_limited_and_a_malformed_one_means_at_once() {
    let due = |delays: Delays, value: &[u8]| delays.due_by_header(Timestamp(1000), value).map(|due| due.0);
    assert_eq!(due(HEADERS, b"5000"), Some(5000));
    assert_eq!(due(HEADERS, b"9223372036854775807"), Some(61_000));
    assert_eq!(due(OFF, b"5000"), None);
    for malformed in [&b""[..], b"soon", b"5000.5", b" 5000", b"\xff", b"99999999999999999999"] {
        assert_eq!(due(HEADERS, malformed), None);
    }
}

#[test]
fn with_a_delay_the_limit_counts_held_records_and_not_the_window() {
    let mut queue = Queue::new(with_delays(HEADERS), &[]);
    queue.produce_due_at(&[5000; 100]);
    queue.produce(15);
    assert_eq!(queue.fetch_exactly("a", 500), [(100, 109, 1)]);
    assert!(!queue.is_fetchable());
    queue.acknowledge("a", 107, 109, ACCEPT);
    assert_eq!(queue.fetch_exactly("a", 500), [(110, 112, 1)]);
}

#[test]
fn reading_pauses_while_too_many_records_wait() {
    let mut queue = Queue::new(PartitionConfig { waiting_records_max: 4, ..with_delays(HEADERS) }, &[]);
    queue.produce_due_at(&[100, 200, 200, 200]);
    queue.produce(1);
    assert_eq!(queue.fetch("a"), []);
    assert!(!queue.is_fetchable());
    queue.advance_to(100);
    assert_eq!(queue.fetch("a"), [(0, 0, 1), (4, 4, 1)]);
}

#[test]
fn turning_delays_off_frees_the_waiting_records() {
    let mut queue = Queue::new(with_delays(Delays { retry_backoff_ms: 1000, ..HEADERS }), &[]);
    queue.produce_due_at(&[0, 5000]);
    queue.fetch("a");
    queue.acknowledge("a", 0, 0, RELEASE);
    queue.partition.set_config(with_delays(OFF));
    assert_eq!(queue.fetch("a"), [(0, 0, 2), (1, 1, 1)]);
    queue.reload();
    assert_eq!(queue.fetch("a"), [(0, 0, 2), (1, 1, 1)]);
}

#[test]
fn retention_deletes_waiting_records() {
    let mut queue = Queue::new(with_delays(HEADERS), &[]);
    queue.produce_due_at(&Vec::from_iter(100..200));
    queue.fetch("a");
    queue.partition.on_log_start_moved(Offset(99));
    assert_eq!(queue.next_wakeup(), Some(199));
    queue.commit_all();
    assert_eq!(queue.lag(), 1);
}

#[test]
fn a_wall_clock_that_is_set_back_delays_records_and_no_lock() {
    let mut queue = Queue::new(with_delays(HEADERS), &[]);
    queue.produce_due_at(&[100, 0]);
    queue.fetch("a");
    queue.advance_to(200);
    let set_back = Now { wall: Timestamp(WALL + 50), ..queue.now() };
    assert!(!queue.partition.is_fetchable(set_back, Offset(2)));
    assert_eq!(queue.partition.next_wakeup(set_back), Some(Timestamp(250)));
    queue.partition.on_tick(Now { monotonic: Timestamp(LOCK_MS), ..set_back });
    assert_eq!(queue.partition.stats(set_back).expired_total, 1);
}
