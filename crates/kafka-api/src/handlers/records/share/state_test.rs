//! Loading, writing and unloading the state of share partitions.

use klamm_coordinator::share::{DeadLetterCause, StateError};
use klamm_metadata::{PartitionChanged, PartitionRegistration};
use klamm_types::{BrokerId, LeaderEpoch, PartitionEpoch};

use super::*;
use crate::fixtures::broker::{stamped, wall};

impl Queue {
    /// Begins a new leader epoch of partition 0.
    async fn elect(&self, leader: Option<i32>) {
        let image = self.test.plane.image();
        let old = image.topics.partition(topic_id(1), PartitionId(0)).unwrap();
        let new = PartitionRegistration {
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(old.leader_epoch.0 + 1),
            partition_epoch: PartitionEpoch(old.partition_epoch.0 + 1),
            ..PartitionRegistration::clone(old)
        };
        let change = PartitionChanged::between(topic_id(1), PartitionId(0), old, &new);
        self.test.learn(&[MetadataRecord::PartitionChanged(change)]).await;
    }

    fn writes(&self) -> usize {
        self.test.share_store.writes.lock().len()
    }
}

#[tokio::test]
async fn acknowledgements_during_a_write_share_the_next_one() {
    let queue = Queue::new().await;
    queue.produce(10).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 9, 1)]);
    queue.set_calls(Calls::Wait);
    let mut pending = vec![member.acknowledge(0, 0, ACCEPT)];
    until(|| queue.writes() == 1).await;
    pending.extend((1..10).map(|offset| member.acknowledge(offset, offset, ACCEPT)));
    tokio::task::yield_now().await;
    assert!(pending.iter().all(|response| !response.is_finished()));
    queue.set_calls(Calls::Succeed);
    for response in pending {
        assert_eq!(response.await.unwrap(), ErrorCode::None);
    }
    assert_eq!(queue.writes(), 2);
    assert_eq!(queue.stored_start(), Some(10));
}

#[tokio::test]
async fn a_failed_write_is_reported_and_repeated_before_the_partition_is_unloaded() {
    let queue = Queue::new().await;
    queue.produce(1).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 0, 1)]);
    queue.set_calls(Calls::Fail(StateError::Unavailable));
    assert_eq!(member.acknowledge(0, 0, ACCEPT).await.unwrap(), ErrorCode::CoordinatorNotAvailable);
    member.disconnect();
    until(|| queue.writes() > 2).await;
    assert_eq!(queue.loaded(), 1);
    queue.set_calls(Calls::Succeed);
    until(|| queue.loaded() == 0).await;
    assert_eq!(queue.stored_start(), Some(1));
}

#[tokio::test]
async fn a_fetch_gets_no_error_while_the_state_cannot_be_read() {
    let queue = Queue::new().await;
    queue.produce(1).await;
    queue.set_calls(Calls::Fail(StateError::Unavailable));
    queue.idle_member(1).await.disconnect();
    until(|| queue.loaded() == 0).await;
    let waiting = queue.idle_member(2).await.start(fetch());
    queue.set_calls(Calls::Succeed);
    assert_eq!(waiting.await.unwrap().acquired(), [(0, 0, 1)]);
}

#[tokio::test]
async fn the_first_start_offset_is_stored_without_an_acknowledgement() {
    for (reset, expected) in
        [("latest", 2), ("earliest", 0), ("by_duration:PT1H", 1), ("by_duration:PT1S", 2)]
    {
        let queue = Queue::new().await;
        queue.set("share.auto.offset.reset", reset).await;
        queue.test.share_store.initialize(share_key(0), 1, None);
        queue.append(0, stamped(wall().plus_millis(-7_200_000), &["old"])).await;
        queue.append(0, stamped(wall().plus_millis(-60_000), &["recent"])).await;
        let mut member = queue.member(1);
        let _waiting = member.start(fetch());
        until(|| queue.stored_start().is_some()).await;
        member.disconnect();
        until(|| queue.loaded() == 0).await;
        queue.produce(1).await;
        assert_eq!(queue.member(2).take().await[0].0, expected, "{reset}");
    }
}

#[tokio::test]
async fn an_open_session_neither_hides_a_reset_nor_undoes_it() {
    let queue = Queue::new().await;
    queue.produce(2).await;
    let mut old = queue.member(1);
    assert_eq!(old.take().await, [(0, 1, 1)]);
    old.confirm(0, 0, ACCEPT).await;
    queue.test.share_store.initialize(share_key(0), 2, Some(Offset::ZERO));
    let mut new = queue.member(2);
    assert_eq!(new.take().await, [], "the old state is unloaded");
    assert_eq!(new.take().await, [(0, 1, 1)]);
    assert_eq!(old.acknowledge(1, 1, ACCEPT).await.unwrap(), ErrorCode::InvalidRecordState);

    queue.test.share_store.initialize(share_key(0), 3, Some(Offset::ZERO));
    assert_eq!(new.acknowledge(0, 1, ACCEPT).await.unwrap(), ErrorCode::NotLeaderOrFollower);
    assert_eq!(queue.stored_start(), Some(0));
}

#[tokio::test]
async fn the_end_of_the_leadership_fails_waiting_requests_and_drops_the_locks() {
    let queue = Queue::new().await;
    queue.produce(2).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 1, 1)]);
    let waiting = queue.idle_member(2).await.start(fetch());
    queue.set_calls(Calls::Wait);
    let unconfirmed = member.acknowledge(0, 0, ACCEPT);
    queue.elect(None).await;
    assert_eq!(unconfirmed.await.unwrap(), ErrorCode::NotLeaderOrFollower);
    assert_eq!(waiting.await.unwrap().codes()[0].1, ErrorCode::NotLeaderOrFollower);
    assert_eq!(queue.loaded(), 0);

    let elsewhere = queue.member(3).start(fetch_from(&[1]));
    queue.elect(Some(1)).await;
    assert_eq!(elsewhere.await.unwrap().acquired(), [], "its client can add the new partition now");
    queue.set_calls(Calls::Succeed);
    let mut acquired = Vec::new();
    while acquired.is_empty() {
        acquired = member.take().await;
    }
    assert_eq!(acquired.last().map(|(_, last, count)| (*last, *count)), Some((1, 1)));
}

#[tokio::test]
async fn a_leader_without_a_lease_hands_out_nothing_and_keeps_the_locks() {
    let queue = Queue::new().await;
    queue.produce(2).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 1, 1)]);
    member.confirm(0, 0, RELEASE).await;
    let until = queue.test.lease.until();
    queue.test.lease.end();
    assert_eq!(member.send(fetch()).await.codes()[0].1, ErrorCode::NotLeaderOrFollower);
    queue.test.lease.extend(until);
    assert_eq!(member.send(with_acks(fetch(), &[(1, 1, ACCEPT)])).await.acquired(), [(0, 0, 2)]);
}

#[tokio::test]
async fn a_rejected_record_is_finished_only_with_its_dead_letter() {
    let queue = Queue::new().await;
    queue.set("errors.deadletterqueue.topic.name", "dlq.t").await;
    let store = &queue.test.share_store;
    store.dead_letter_calls.send_replace(Calls::Wait);
    queue.produce(2).await;
    let mut member = queue.member(1);
    assert_eq!(member.take().await, [(0, 1, 1)]);
    member.confirm(0, 0, REJECT).await;
    member.confirm(1, 1, ACCEPT).await;
    member.disconnect();
    assert_eq!(queue.stored_start(), Some(0));
    store.dead_letter_calls.send_replace(Calls::Succeed);
    until(|| queue.loaded() == 0).await;
    assert_eq!(queue.stored_start(), Some(2));
    let letters: Vec<_> =
        store.dead_letters.lock().iter().map(|range| (range.first.0, range.cause)).collect();
    assert_eq!(letters, [(0, DeadLetterCause::Rejected)]);
}
