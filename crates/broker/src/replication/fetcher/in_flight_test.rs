//! Tests of the pending fetches.

use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

use super::*;

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: TopicId([1; 16]), partition: PartitionId(partition) }
}

fn fetch(offset: i64) -> FollowerFetch {
    FollowerFetch {
        broker: BrokerId(1),
        broker_epoch: BrokerEpoch(1),
        leader_epoch: LeaderEpoch(1),
        offset: Offset(offset),
        flushed_offset: Offset(0),
        last_epoch: LeaderEpoch::NONE,
        log_start_offset: Offset(0),
        high_watermark: Offset(0),
        flushed_start_offset: Offset(0),
        lacks_until: Offset(0),
    }
}

fn sent(fetches: &mut InFlightFetches<()>) -> Vec<(u64, i64)> {
    let request = fetches.take_request().unwrap_or_default();
    request.fetches.iter().map(|fetch| (fetch.fetch_id, fetch.offset)).collect()
}

#[test]
fn a_fetch_is_sent_once_and_answered_once() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Free);
    assert_eq!(sent(&mut fetches), [(1, 10), (2, 20)]);
    assert!(fetches.take_request().is_none());
    assert!(fetches.take(1).is_some());
    assert!(fetches.take(1).is_none());
    assert_eq!(fetches.len(), 1);
}

#[test]
fn held_fetches_are_released_in_turn_and_ask_for_what_was_granted() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Held);
    fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Held);
    assert!(fetches.take_request().is_none());
    let mut grant = Some(Admission::Granted(500));
    assert!(fetches.release_held(|()| grant.take().unwrap_or(Admission::Held)));
    let [released] = &fetches.take_request().unwrap().fetches[..] else { panic!() };
    assert_eq!((released.offset, released.bytes_max), (10, Some(500)));
    assert!(fetches.has_held());
}

#[test]
fn a_new_fetch_replaces_the_earlier_one_of_its_partition() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    fetches.add(key(0), (), FetchId(2), fetch(11), Admission::Free);
    assert_eq!(sent(&mut fetches), [(2, 11)]);
    fetches.add(key(0), (), FetchId(3), fetch(12), Admission::Free);
    assert!(matches!(fetches.receive(2, Bytes::new(), false), Ok(Received::Unwanted)));
    assert_eq!(sent(&mut fetches), [(3, 12)]);
}

#[test]
fn cancelling_tells_the_leader_only_of_what_it_knows() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    assert!(!fetches.cancel(key(0), FetchId(1)));
    assert!(fetches.take_request().is_none() && fetches.len() == 0);
    fetches.add(key(0), (), FetchId(2), fetch(10), Admission::Free);
    assert_eq!(sent(&mut fetches), [(2, 10)]);
    assert!(!fetches.cancel(key(0), FetchId(1)));
    assert_eq!(fetches.len(), 1, "the cancelled fetch is another one");
    assert!(fetches.cancel(key(0), FetchId(2)));
    assert_eq!(fetches.take_request().unwrap().cancelled, [2]);
}

#[test]
fn a_lost_stream_voids_what_was_sent_and_in_part_received() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Free);
    assert_eq!(sent(&mut fetches).len(), 2);
    assert!(fetches.cancel(key(1), FetchId(1)));
    let part = batch_of(100).slice(..50);
    assert!(matches!(fetches.receive(1, part, true), Ok(Received::Part)));
    fetches.on_stream_lost();
    let request = fetches.take_request().unwrap();
    assert!(request.cancelled.is_empty());
    assert_eq!(request.fetches.len(), 1);
    let Ok(Received::Whole(_, bytes)) = fetches.receive(1, batch_of(100), false) else { panic!() };
    assert_eq!(bytes, batch_of(100));
}

#[test]
fn a_higher_flushed_offset_reaches_the_leader_once_whatever_became_of_the_fetch() {
    let flushed = |to| FollowerFetch { flushed_offset: Offset(to), ..fetch(10) };
    let offsets = |fetches: &mut InFlightFetches<()>| {
        let request = fetches.take_request().unwrap_or_default();
        [request.fetches, request.flushed]
            .map(|of| of.iter().filter_map(|f| f.flushed_offset).collect::<Vec<_>>())
    };
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    fetches.report_flushed(key(0), flushed(1));
    assert_eq!(offsets(&mut fetches), [vec![1], vec![]], "not sent yet");
    fetches.report_flushed(key(0), flushed(2));
    fetches.report_flushed(key(0), flushed(3));
    assert_eq!(offsets(&mut fetches), [vec![], vec![3]], "sent");
    fetches.report_flushed(key(0), flushed(4));
    fetches.on_stream_lost();
    assert_eq!(offsets(&mut fetches), [vec![4], vec![]], "to be sent again");
    fetches.take(1).unwrap();
    fetches.report_flushed(key(0), flushed(5));
    assert_eq!(offsets(&mut fetches), [vec![], vec![5]], "answered");
    fetches.report_flushed(key(0), flushed(6));
    fetches.add(key(0), (), FetchId(2), flushed(6), Admission::Free);
    assert_eq!(offsets(&mut fetches), [vec![6], vec![]], "followed by the next one");
    assert!(fetches.take_request().is_none());
}

/// Bytes that begin like a batch of this size.
fn batch_of(size: usize) -> Bytes {
    let mut bytes = vec![3; size];
    bytes[LENGTH_FIELD].copy_from_slice(&i32::try_from(size - 12).unwrap().to_be_bytes());
    Bytes::from(bytes)
}

#[test]
fn parts_of_a_large_batch_become_one() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    let batch = batch_of(1000);
    assert!(matches!(fetches.receive(1, batch.slice(..400), true), Ok(Received::Part)));
    assert!(matches!(fetches.receive(1, batch.slice(400..800), true), Ok(Received::Part)));
    let Ok(Received::Whole(fetch, bytes)) = fetches.receive(1, batch.slice(800..), false) else {
        panic!("the last part completes the batch")
    };
    assert_eq!((fetch.id, bytes), (FetchId(1), batch));
}

#[test]
fn parts_that_make_no_batch_are_refused() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    let short = Bytes::from_static(b"0123456789");
    assert!(matches!(fetches.receive(1, short, true), Err(WireError::PartTooSmall { fetch_id: 1 })));
    let batch = batch_of(100);
    assert!(matches!(fetches.receive(1, batch.clone(), true), Ok(Received::Part)));
    assert!(matches!(
        fetches.receive(1, batch, true),
        Err(WireError::PartsTooLarge { fetch_id: 1, size_max: 100 })
    ));
}

#[test]
fn what_is_held_goes_out_when_it_is_released() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Held);
    fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Held);
    assert!(fetches.take_request().is_none() && fetches.has_held());
    assert!(!fetches.cancel(key(1), FetchId(1)));
    assert!(!fetches.release_held(|()| Admission::Held) && fetches.release_held(|()| Admission::Free));
    assert_eq!(sent(&mut fetches), [(1, 10)]);
    assert!(!fetches.has_held());
}

#[test]
fn what_waits_for_a_dead_leader_stays_bounded() {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    for id in 0..10_000 {
        fetches.add(key(0), (), FetchId(id), fetch(10), Admission::Free);
    }
    assert!(fetches.unsent.len() < 100);
    assert_eq!(sent(&mut fetches), [(10_000, 10)]);
}

/// Answers the first fetch of partition 0 from offset 10 with records up to 12, and continues it.
fn continued_fetches() -> InFlightFetches<()> {
    continued_after(false)
}

fn continued_after(is_acknowledged: bool) -> InFlightFetches<()> {
    let mut fetches = InFlightFetches::new(BatchMemory::new(0));
    fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
    assert_eq!(sent(&mut fetches), [(1, 10)]);
    let answered = fetches.take(1).unwrap();
    fetches.on_continued(1, &answered, pb::Continuation { offset: 12, last_epoch: -1 }, is_acknowledged);
    fetches
}

fn reports(fetches: &mut InFlightFetches<()>) -> Vec<(u64, Option<i64>)> {
    let request = fetches.take_request().unwrap_or_default();
    assert_eq!(request.fetches, []);
    request.flushed.iter().map(|fetch| (fetch.fetch_id, fetch.flushed_offset)).collect()
}

#[test]
fn a_continued_fetch_is_sent_only_with_an_acknowledgement() {
    let flushed = |to| FollowerFetch { flushed_offset: Offset(to), ..fetch(12) };
    let mut fetches = continued_fetches();
    assert!(!fetches.add(key(0), (), FetchId(2), fetch(12), Admission::Free));
    assert!(fetches.take_request().is_none());
    fetches.report_flushed(key(0), flushed(11));
    assert_eq!(fetches.take(1).unwrap().id, FetchId(2));
    assert_eq!(reports(&mut fetches), [(1, Some(11))], "also if its response comes first");

    let mut fetches = continued_fetches();
    assert!(fetches.add(key(0), (), FetchId(2), flushed(12), Admission::Free));
    assert_eq!(reports(&mut fetches), [(1, None)]);
    assert!(fetches.cancel(key(0), FetchId(2)));
}

#[test]
fn after_acknowledged_records_the_credits_are_renewed_before_the_flush_ends() {
    let mut fetches = continued_after(true);
    assert!(fetches.add(key(0), (), FetchId(2), fetch(12), Admission::Free));
    assert_eq!(reports(&mut fetches), [(1, Some(0))]);
}

#[test]
fn another_fetch_than_the_assumed_one_gets_none_of_its_responses() {
    for (other, admission) in [
        (fetch(10), Admission::Free),
        (FollowerFetch { last_epoch: LeaderEpoch(0), ..fetch(12) }, Admission::Free),
        (FollowerFetch { leader_epoch: LeaderEpoch(2), ..fetch(12) }, Admission::Free),
        (FollowerFetch { broker_epoch: BrokerEpoch(2), ..fetch(12) }, Admission::Free),
        (fetch(12), Admission::Granted(500)),
    ] {
        let mut fetches = continued_fetches();
        assert!(fetches.add(key(0), (), FetchId(2), other, admission));
        assert!(matches!(fetches.receive(1, batch_of(100), false), Ok(Received::Unwanted)));
        assert_eq!(sent(&mut fetches), [(2, other.offset.0)]);
    }
}

#[test]
fn a_continuation_ends_with_an_early_response_and_with_its_stream() {
    let ends: [fn(&mut InFlightFetches<()>); 3] = [
        |fetches| assert!(matches!(fetches.receive(1, batch_of(100), false), Ok(Received::Unwanted))),
        |fetches| assert!(fetches.take(1).is_none()),
        InFlightFetches::on_stream_lost,
    ];
    for end in ends {
        let mut fetches = continued_fetches();
        end(&mut fetches);
        assert!(fetches.by_partition.is_empty() && fetches.assumed.is_empty());
        assert!(fetches.add(key(0), (), FetchId(2), fetch(12), Admission::Free));
        assert_eq!(sent(&mut fetches), [(2, 12)]);
    }

    let mut fetches = continued_fetches();
    fetches.add(key(0), (), FetchId(2), fetch(12), Admission::Free);
    fetches.on_stream_lost();
    assert_eq!(sent(&mut fetches), [(1, 12)], "a pending one is sent in full");
}

#[test]
fn a_batch_without_memory_is_fetched_again_later_and_holds_up_nothing() {
    let memory = BatchMemory::new(1 << 20);
    let batch = batch_of(3 << 20);
    let [mut first, mut second] = [(); 2].map(|()| InFlightFetches::new(memory.clone()));
    for fetches in [&mut first, &mut second] {
        fetches.add(key(0), (), FetchId(1), fetch(10), Admission::Free);
        fetches.add(key(1), (), FetchId(1), fetch(20), Admission::Free);
        sent(fetches);
    }
    assert!(matches!(first.receive(1, batch.slice(..400), true), Ok(Received::Part)));
    let Ok(Received::Deferred { wire_id, size }) = second.receive(1, batch.slice(..400), true) else {
        panic!("the memory is taken")
    };
    assert!(matches!(second.receive(1, batch.slice(400..), false), Ok(Received::Unwanted)));
    assert!(matches!(second.receive(2, batch_of(1 << 20).slice(..400), true), Ok(Received::Part)));
    second.report_flushed(key(0), FollowerFetch { flushed_offset: Offset(10), ..fetch(10) });
    let request = second.take_request().unwrap();
    assert_eq!((request.cancelled, request.flushed.len(), request.fetches.len()), (vec![1], 1, 0));

    let appending = first.receive(1, batch.slice(400..), false);
    assert!(memory.try_reserve(size).is_none());
    drop(appending);
    second.resume(wire_id, memory.try_reserve(size).unwrap());
    assert_eq!(sent(&mut second), [(wire_id, 10)]);
    assert!(matches!(second.receive(wire_id, batch.slice(..400), true), Ok(Received::Part)));
    assert!(
        matches!(second.receive(wire_id, batch.slice(400..), false), Ok(Received::Whole(_, whole)) if whole == batch)
    );
}
