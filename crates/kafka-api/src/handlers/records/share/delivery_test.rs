//! Which records a fetch gets, and when.

use klamm_record::{BatchBuilder, Codec, Compression, NewRecord, TransactionResult};

use super::*;
use crate::fixtures::broker::{stamped, wall};
use crate::fixtures::tiered::{marker, transactional};

#[tokio::test]
async fn a_response_has_only_the_batches_with_acquired_records() {
    let queue = Queue::new().await;
    for _ in 0..4 {
        queue.produce(2).await;
    }
    let mut member = queue.member(1);
    let fetched = member.send(ShareFetchRequest { max_records: 5, ..fetch() }).await;
    assert_eq!(fetched.acquired(), [(0, 5, 1)]);
    assert_eq!(fetched.batches(), [0, 2, 4]);
    assert_eq!(fetched.lock_timeout_ms, 30_000);

    queue.set("share.record.lock.duration.ms", "20000").await;
    let fetched = member.send(with_acks(fetch(), &[(0, 0, ACCEPT), (1, 1, RELEASE), (2, 5, ACCEPT)])).await;
    assert_eq!(fetched.acquired(), [(1, 1, 2), (6, 7, 1)]);
    assert_eq!(fetched.batches(), [0, 6]);
    assert_eq!(fetched.lock_timeout_ms, 20_000);
    assert_eq!(queue.stored_start(), Some(1));

    let metrics = queue.test.share_partitions.metrics();
    assert_eq!([metrics.deliveries.get(), metrics.redeliveries.get()], [9, 1]);
    assert_eq!(metrics.acknowledgements.each_ref().map(|counter| counter.get()), [0, 5, 1, 0, 0]);
    let bytes_out = queue.test.partition(0).traffic().bytes_out.get();
    assert_eq!(bytes_out, 5 * batch(&["v"; 2]).len() as u64, "what is only read ahead does not count");
}

/// KAFKA-18936.
#[tokio::test]
async fn only_the_first_batch_may_exceed_max_bytes_and_partitions_take_turns() {
    let queue = Queue::new().await;
    for partition in [0, 0, 1, 1] {
        queue.append(partition, batch(&["a"])).await;
    }
    let mut member = queue.member(1);
    let mut served = Vec::new();
    for _ in 0..4 {
        let fetched = member.send(ShareFetchRequest { max_bytes: 1, ..fetch_from(&[0, 1]) }).await;
        assert_eq!(fetched.batches().len(), 1);
        served.push(fetched.partitions.iter().position(|(_, batches)| !batches.is_empty()).unwrap());
    }
    assert_ne!(served[1], served[2], "{served:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_members_share_a_batch_under_a_record_limit() {
    let queue = Queue::new().await;
    let mut waiting = Vec::new();
    for number in 0..20 {
        let request = ShareFetchRequest { share_acquire_mode: 1, max_records: 2, ..fetch() };
        waiting.push(queue.idle_member(number).await.start(request));
    }
    queue.produce(40).await;
    let mut acquired = Vec::new();
    for fetch in waiting {
        acquired.extend(fetch.await.unwrap().acquired());
    }
    acquired.sort_unstable();
    assert_eq!(acquired, (0..20).map(|i| (2 * i, 2 * i + 1, 1)).collect::<Vec<_>>());
}

/// KAFKA-19227.
#[tokio::test]
async fn a_moved_start_offset_wakes_a_fetch_that_waits_for_the_window() {
    let queue = Queue::new().await;
    queue.set("share.partition.max.record.locks", "100").await;
    queue.produce(100).await;
    queue.produce(1).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 99, 1)]);
    let waiting = queue.idle_member(2).await.start(fetch());
    member.confirm(0, 0, ACCEPT).await;
    assert_eq!(waiting.await.unwrap().acquired(), [(100, 100, 1)]);
}

#[tokio::test]
async fn a_fetch_that_waits_for_min_bytes_does_not_hold_up_others() {
    let queue = Queue::new().await;
    let min_bytes = i32::try_from(2 * batch(&["v"]).len()).unwrap();
    let picky = queue.idle_member(1).await.start(ShareFetchRequest { min_bytes, ..fetch() });
    let other = queue.idle_member(2).await.start(fetch());
    queue.produce(1).await;
    assert_eq!(other.await.unwrap().acquired(), [(0, 0, 1)]);
    queue.produce(1).await;
    queue.produce(1).await;
    assert_eq!(picky.await.unwrap().acquired(), [(1, 2, 1)]);

    queue.produce(1).await;
    let mut late = queue.member(3);
    while late.send(ShareFetchRequest { min_bytes, max_wait_ms: 10, ..fetch() }).await.acquired().is_empty() {
    }
}

#[tokio::test]
async fn an_expired_lock_wakes_a_fetch() {
    let queue = Queue::started_with(&[("group.share.min.record.lock.duration.ms", "1000")]).await;
    queue.set("share.record.lock.duration.ms", "1000").await;
    queue.produce(1).await;
    let mut slow = queue.member(1);
    assert_eq!(slow.take().await, [(0, 0, 1)]);
    assert_eq!(queue.member(2).take().await, [(0, 0, 2)]);
    assert_eq!(slow.acknowledge(0, 0, ACCEPT).await.unwrap(), ErrorCode::InvalidRecordState);
    assert_eq!(queue.loaded(), 1);
    assert!(queue.test.share_partitions.metrics().expired.get() >= 1);
}

#[tokio::test]
async fn read_committed_delivers_nothing_aborted_or_undecided() {
    let queue = Queue::new().await;
    queue.set("share.isolation.level", "read_committed").await;
    for records in [
        transactional(1, 0),
        transactional(2, 0),
        marker(1, TransactionResult::Abort),
        transactional(1, 1),
        marker(2, TransactionResult::Commit),
        marker(1, TransactionResult::Commit),
        transactional(2, 1),
    ] {
        queue.append(0, records).await;
    }
    let mut member = queue.member(1);
    let fetched = member.send(fetch()).await;
    assert_eq!(fetched.acquired(), [(1, 1, 1), (3, 3, 1)]);
    assert_eq!(fetched.batches(), [1, 3]);
    let rest = member.send(with_acks(without_wait(), &[(1, 1, ACCEPT), (3, 3, ACCEPT)])).await;
    assert_eq!(rest.acquired(), []);
    assert_eq!(queue.stored_start(), Some(6));

    let waiting = member.start(fetch());
    queue.append(0, marker(2, TransactionResult::Abort)).await;
    queue.produce(1).await;
    assert_eq!(waiting.await.unwrap().acquired(), [(8, 8, 1)]);
}

#[tokio::test]
async fn deleted_records_are_not_delivered() {
    let queue = Queue::new().await;
    queue.produce(4).await;
    let mut member = queue.member(1);
    let one = ShareFetchRequest { share_acquire_mode: 1, max_records: 1, ..fetch() };
    assert_eq!(member.send(one).await.acquired(), [(0, 0, 1)]);
    queue.test.partition(0).delete_records(Some(Offset(3)), Duration::from_secs(10)).done().await.unwrap();
    assert_eq!(member.take().await, [(3, 3, 1)]);
    member.confirm(0, 0, ACCEPT).await;
    assert_eq!(queue.stored_start(), Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_delays_its_record_and_no_other() {
    let queue = Queue::new().await;
    queue.set("klamm.share.delivery.delay.max.ms", "3600000").await;
    let mut member = queue.idle_member(1).await;
    let now = wall();
    let due = now.plus_millis(300);
    let mut builder = BatchBuilder::new(Compression::new(Codec::Snappy, 0).unwrap());
    for value in
        [now.plus_millis(600_000).0.to_string(), due.0.to_string(), "soon".to_owned(), "0".to_owned()]
    {
        let headers = [(&b"klamm-deliver-at"[..], Some(value.as_bytes()))];
        builder.append(&NewRecord { headers: &headers, ..NewRecord::new(now, None, None) }).unwrap();
    }
    queue.append(0, builder.build().unwrap().into()).await;
    let mut delivered = Vec::new();
    while delivered.len() < 3 {
        delivered.extend(member.take().await.into_iter().flat_map(|(first, last, _)| first..=last));
        assert!(!delivered.contains(&1) || wall() >= due);
    }
    delivered.sort_unstable();
    assert_eq!(delivered, [1, 2, 3]);
    assert_eq!(queue.test.share_partitions.overview(1).listed[0].stats.waiting, 1);

    let waiting = member.start(fetch());
    queue.set("klamm.share.delivery.delay.max.ms", "0").await;
    assert_eq!(waiting.await.unwrap().acquired(), [(0, 0, 1)]);
}

#[tokio::test]
async fn a_fetch_finds_a_due_record_behind_more_waiting_ones_than_it_reads_at_once() {
    let queue = Queue::new().await;
    queue.set("klamm.share.delivery.delay.ms", "600000").await;
    let value = "x".repeat(500_000);
    for _ in 0..36 {
        queue.append(0, batch(&[&value])).await;
    }
    queue.append(0, stamped(wall().plus_millis(-600_000), &["old"])).await;
    assert_eq!(queue.member(1).take().await, [(36, 36, 1)]);
}

/// A batch of eight records, of which only those at the places in `due` do not wait for ten minutes.
fn mostly_waiting(compression: Compression, due: &[usize]) -> Bytes {
    let later = wall().plus_millis(600_000).0.to_string();
    let mut builder = BatchBuilder::new(compression);
    for place in 0..8 {
        let headers = [(&b"klamm-deliver-at"[..], (!due.contains(&place)).then_some(later.as_bytes()))];
        builder.append(&NewRecord { headers: &headers, ..NewRecord::new(wall(), None, None) }).unwrap();
    }
    builder.build().unwrap().into()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_few_due_records_of_an_uncompressed_batch_come_without_the_others() {
    let queue = Queue::new().await;
    queue.set("klamm.share.delivery.delay.max.ms", "3600000").await;
    let snappy = Compression::new(Codec::Snappy, 0).unwrap();
    let none = Compression::NONE;
    for (compression, due) in
        [(none, &[2, 7][..]), (none, &[0]), (none, &[1, 2, 3]), (snappy, &[4]), (none, &[5])]
    {
        queue.append(0, mostly_waiting(compression, due)).await;
    }
    let mut member = queue.member(1);
    let fetched = member.send(fetch()).await;
    assert_eq!(fetched.acquired(), [(2, 2, 1), (7, 8, 1), (17, 19, 1), (28, 28, 1), (37, 37, 1)]);
    assert_eq!(fetched.partitions[0].1, [0, 8, 16, 24, 32]);
    assert_eq!(fetched.copied, [2, 7, 8, 37]);

    // The batch now begins below the log start, and a change of the settings drops what was read.
    queue.test.partition(0).delete_records(Some(Offset(1)), Duration::from_secs(10)).done().await.unwrap();
    queue.set("share.record.lock.duration.ms", "20000").await;
    let fetched = member.send(with_acks(fetch(), &[(2, 2, RELEASE)])).await;
    assert_eq!((fetched.acquired(), fetched.copied), (vec![(2, 2, 2)], vec![2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn scattered_records_at_low_offsets_do_not_starve_the_higher_ones() {
    let queue = Queue::new().await;
    queue.set("klamm.share.delivery.delay.max.ms", "3600000").await;
    for _ in 0..6 {
        queue.append(0, mostly_waiting(Compression::NONE, &[1])).await;
        queue.append(0, mostly_waiting(Compression::NONE, &[])).await;
    }
    let release = |offsets: &[i64]| {
        let ranges: Vec<_> = offsets.iter().map(|&offset| (offset, offset, RELEASE)).collect();
        with_acks(ShareFetchRequest { max_records: 4, ..fetch() }, &ranges)
    };
    let mut member = queue.member(1);
    queue.set("share.delivery.count.limit", "10").await;
    assert_eq!(member.send(fetch()).await.copied, [1, 17, 33, 49, 65, 81]);
    // A change of the settings drops what was read.
    queue.set("share.record.lock.duration.ms", "20000").await;
    assert_eq!(member.send(release(&[1, 17, 33, 49, 65, 81])).await.copied, [1, 17, 33, 49]);
    assert_eq!(member.send(release(&[1, 17, 33, 49])).await.copied, [65, 81]);
    assert_eq!(member.send(release(&[65, 81])).await.copied, [1, 17, 33, 49]);
}

#[tokio::test]
async fn a_released_record_comes_again_after_its_backoff() {
    let queue = Queue::new().await;
    queue.set("klamm.share.retry.backoff.ms", "100").await;
    queue.produce(1).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 0, 1)]);
    let released = wall();
    assert_eq!(member.send(with_acks(fetch(), &[(0, 0, RELEASE)])).await.acquired(), [(0, 0, 2)]);
    assert!(wall() >= released.plus_millis(100));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_at_its_limit_gets_an_empty_response_early_and_holds_up_no_other() {
    let queue = Queue::new().await;
    queue.set("klamm.share.member.max.record.locks", "2").await;
    let mut third = queue.member(3);
    third.send(ShareFetchRequest { max_wait_ms: 20, ..fetch_from(&[0, 1]) }).await;
    queue.produce(40).await;
    let mut first = queue.member(1);
    let fetched = first.send(fetch()).await;
    assert_eq!((fetched.acquired(), fetched.copied), (vec![(0, 1, 1)], vec![0, 1]));
    let at_limit = first.start(fetch());
    assert_eq!(queue.member(2).take().await, [(2, 3, 1)]);
    assert_eq!(at_limit.await.unwrap().acquired(), []);
    assert_eq!(first.send(with_acks(fetch(), &[(0, 0, ACCEPT)])).await.acquired(), [(4, 4, 1)]);

    queue.append(1, batch(&["v"; 40])).await;
    let fetched = third.send(fetch_from(&[0, 1])).await;
    assert_eq!(fetched.copied.len(), 2, "the limit also holds for a response with several partitions");
    for _ in 0..2 {
        let more = third.send(fetch_from(&[0, 1])).await;
        assert!(more.copied.is_empty(), "the limit holds for all partitions of the leader together");
    }
}

/// The partitions take turns, so the two rounds begin at different ones.
#[tokio::test]
async fn a_last_delivery_comes_without_the_records_of_other_partitions() {
    for empty_fetches in 1..=2 {
        let queue = Queue::new().await;
        queue.set("share.delivery.count.limit", "3").await;
        let mut member = queue.member(1);
        for _ in 0..empty_fetches {
            member.send(ShareFetchRequest { max_wait_ms: 20, ..fetch_from(&[0, 1]) }).await;
        }
        queue.produce(1).await;
        let release = || with_acks(fetch_from(&[0, 1]), &[(0, 0, RELEASE)]);
        member.send(fetch_from(&[0, 1])).await;
        member.send(release()).await;
        queue.append(1, batch(&["v"])).await;
        assert_eq!(member.send(release()).await.batches().len(), 1);
        assert_eq!(member.send(fetch_from(&[0, 1])).await.batches().len(), 1);
    }
}
