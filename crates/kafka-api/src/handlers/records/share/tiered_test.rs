//! Share groups whose records only the object store has.

use klamm_record::TransactionResult;
use klamm_tier::{Fault, MemoryStore};

use super::*;
use crate::fixtures::tiered::{TieredBroker, marker, transactional};

async fn tiered_queue() -> (Queue, MemoryStore) {
    let TieredBroker { test, memory } = TieredBroker::new().await;
    (Queue::on(test).await, memory)
}

#[tokio::test]
async fn remote_records_are_delivered_and_redelivered_like_local_ones() {
    let (queue, memory) = tiered_queue().await;
    queue.set("share.isolation.level", "read_committed").await;
    queue.produce(2).await;
    queue.append(0, transactional(1, 0)).await;
    queue.append(0, marker(1, TransactionResult::Abort)).await;
    queue.test.upload(0, true).await;
    queue.produce(1).await;
    memory.set_delay(Duration::from_millis(20));
    let mut member = queue.member(1);
    let fetched = member.send(fetch()).await;
    assert_eq!(fetched.acquired(), [(0, 1, 1), (4, 4, 1)]);
    assert_eq!((fetched.partitions[0].1.as_slice(), fetched.copied.as_slice()), (&[0, 4][..], &[][..]));
    let again = member.send(with_acks(fetch(), &[(0, 0, ACCEPT), (1, 1, RELEASE), (4, 4, ACCEPT)])).await;
    assert_eq!(again.acquired(), [(1, 1, 2)]);
}

#[tokio::test]
async fn a_failing_store_is_reported_at_the_end_of_the_wait_and_skips_nothing() {
    let (queue, memory) = tiered_queue().await;
    queue.produce(1).await;
    queue.test.upload(0, true).await;
    queue.produce(1).await;
    memory.set_fault(Some(Fault::Refused));
    let mut member = queue.member(1);
    let started = tokio::time::Instant::now();
    let failed = member.send(ShareFetchRequest { max_wait_ms: 300, ..fetch() }).await;
    assert!(started.elapsed() >= Duration::from_millis(300));
    assert_eq!(failed.codes(), [(0, ErrorCode::KafkaStorageError, ErrorCode::None)]);
    let waiting = member.start(fetch());
    memory.set_fault(None);
    assert_eq!(waiting.await.unwrap().acquired(), [(0, 1, 1)]);
}

#[tokio::test]
async fn a_group_begins_by_duration_among_remote_records() {
    let (queue, _) = tiered_queue().await;
    queue.test.share_store.initialize(share_key(0), 1, None);
    queue.set("share.auto.offset.reset", "by_duration:PT1H").await;
    queue.append(0, crate::fixtures::broker::stamped(klamm_types::Timestamp(1_000), &["old"])).await;
    queue.produce(1).await;
    queue.test.upload(0, true).await;
    assert_eq!(queue.member(1).take().await, [(1, 1, 1)]);
}
