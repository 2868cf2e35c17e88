//! Tests the expiry and deletion of offsets in groups with members, and the deletion of such groups.

use klamm_metadata::{DefaultsOwner, DeletionDefaults, MetadataDelta};
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use klamm_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use klamm_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, TxnOffsetCommitRequest};
use klamm_types::{BrokerId, ProducerId, TopicId};

use super::*;
use crate::test_trash::TrashStep;

impl TestShard {
    fn commit_for(&mut self, client: &Client, topics: &[&str]) {
        assert_eq!(self.try_commit_for(client, topics), ErrorCode::None);
    }

    fn try_commit_for(&mut self, client: &Client, topics: &[&str]) -> ErrorCode {
        let topics = topics.iter().map(|name| OffsetCommitRequestTopic {
            name: (*name).into(),
            partitions: vec![OffsetCommitRequestPartition::default()],
            ..OffsetCommitRequestTopic::default()
        });
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: client.generation,
            member_id: client.id.clone(),
            topics: topics.collect(),
            ..OffsetCommitRequest::default()
        };
        let response = self.call(GroupRequest::CommitOffsets(caller(9), request));
        error_of(&response)
    }

    fn topics_with_offsets(&self) -> Vec<String> {
        let fetch = OffsetFetchRequestGroup { group_id: GROUP.into(), topics: None, ..Default::default() };
        self.shard
            .fetch_offsets(&self.image, &fetch, false)
            .topics
            .into_iter()
            .map(|topic| topic.name)
            .collect()
    }

    fn delete_offset(&mut self, topic: &str) -> (i16, i16) {
        let request = OffsetDeleteRequest {
            group_id: GROUP.into(),
            topics: vec![OffsetDeleteRequestTopic {
                name: topic.into(),
                partitions: vec![OffsetDeleteRequestPartition::default()],
            }],
        };
        let response = self.call(GroupRequest::DeleteOffsets(caller(0), request));
        let GroupResponse::DeleteOffsets(response) = response else { panic!("{response:?}") };
        let partition = response.topics.first().map_or(0, |topic| topic.partitions[0].error_code);
        (response.error_code, partition)
    }
}

const RETENTION_MS: i32 = 30_000;

fn forgetful_shard() -> TestShard {
    TestShard::new(GroupConfig {
        offsets_retention_ms: i64::from(RETENTION_MS),
        offsets_retention_check_interval_ms: 1_000,
        ..GroupConfig::default()
    })
}

/// A stable group whose offsets expire within half a minute.
fn forgetful_group(count: usize) -> (TestShard, Vec<Client>) {
    let (mut test, mut clients) = (forgetful_shard(), vec![Client::new(); count]);
    test.join_all(&mut clients);
    test.sync_all(&clients);
    (test, clients)
}

fn keep_alive(test: &mut TestShard, clients: &[Client], millis: i32) {
    for _ in 0..millis / 1_000 {
        test.advance(1_000);
        for client in clients {
            test.call(client.heartbeat());
        }
    }
}

#[test]
fn offsets_of_an_empty_group_expire_after_its_last_member_left() {
    let (mut test, clients) = forgetful_group(1);
    test.commit_for(&clients[0], &["t"]);
    keep_alive(&mut test, &clients, 2 * RETENTION_MS);
    test.call(clients[0].leave());
    test.advance(i64::from(RETENTION_MS) - 1_000);
    assert_eq!(test.topics_with_offsets(), ["t"]);
    // An administrator resets the offset, which restarts its retention time.
    test.commit_for(&Client::new(), &["t"]);
    test.advance(i64::from(RETENTION_MS) - 1_000);
    assert_eq!(test.topics_with_offsets(), ["t"]);
    test.advance(2_000);
    assert!(test.shard.group(GROUP).is_none(), "the group goes with its last offset");
}

#[test]
fn offsets_stay_without_an_agreed_time_and_within_the_retention_of_another_broker() {
    let mut test = forgetful_shard();
    test.commit_for(&Client::new(), &["t"]);
    test.now = test.now.plus_millis(2 * i64::from(RETENTION_MS));
    test.step(|shard, context, effects| {
        crate::Shard::on_tick(shard, &crate::Context { agreed: None, ..context.clone() }, effects);
    });
    let owner = DefaultsOwner::Broker(BrokerId(2));
    let mut delta = MetadataDelta::new(test.image.as_ref().clone());
    delta.replay(&DeletionDefaults::parse("offsets.retention.minutes=2").record(owner)).unwrap();
    test.image = delta.image().clone().into();
    test.advance(59_000);
    assert_eq!(test.topics_with_offsets(), ["t"]);
    test.advance(2_000);
    assert!(test.shard.group(GROUP).is_none());
}

#[test]
fn offsets_of_a_stable_group_expire_if_no_member_subscribes_to_the_topic() {
    let (mut test, clients) = forgetful_group(2);
    test.commit_for(&clients[0], &["t", "u"]);
    keep_alive(&mut test, &clients, RETENTION_MS - 1_000);
    assert_eq!(test.topics_with_offsets(), ["t", "u"]);
    keep_alive(&mut test, &clients, 2_000);
    assert_eq!(test.topics_with_offsets(), ["t"]);
}

#[test]
fn offsets_do_not_expire_during_a_rebalance() {
    // The subscriptions are not known before all members have joined.
    let (mut test, mut clients) = forgetful_group(2);
    test.commit_for(&clients[0], &["u"]);
    test.begin_join(&mut clients[0]);
    keep_alive(&mut test, &clients[1..], RETENTION_MS + 10_000);
    assert!(matches!(test.state(), State::PreparingRebalance { .. }));
    assert_eq!(test.topics_with_offsets(), ["u"]);
}

#[test]
fn a_new_group_without_offsets_is_kept_while_a_client_may_join() {
    let (mut test, mut client) = (forgetful_shard(), Client::new());
    client.id = join_response(Some(test.call(client.join()))).member_id;
    test.advance(2_000);
    let request = test.send(client.join());
    assert_eq!(test.response(request), None);
    test.advance(3_000);
    test.end_join(&mut client, request);
}

#[test]
fn offsets_of_subscribed_topics_cannot_be_deleted() {
    let (mut test, clients) = stable_group(2);
    test.commit_for(&clients[0], &["t", "u"]);
    assert_eq!(test.delete_offset("t"), (0, ErrorCode::GroupSubscribedToTopic.code()));
    assert_eq!(test.delete_offset("u"), (0, 0));
    assert_eq!(test.topics_with_offsets(), ["t"]);
    for client in &clients {
        test.call(client.leave());
    }
    assert_eq!(test.delete_offset("t"), (0, 0));
    assert_eq!(test.topics_with_offsets(), [""; 0]);
}

#[test]
fn members_that_are_no_consumers_protect_all_offsets() {
    let mut test = TestShard::new(GroupConfig::default());
    let request = JoinGroupRequest { protocol_type: "connect".into(), ..Client::new().join_request() };
    test.send(GroupRequest::Join(caller(3), request));
    assert_eq!(test.delete_offset("t"), (ErrorCode::NonEmptyGroup.code(), 0));
}

#[test]
fn only_empty_groups_are_deleted_and_they_stay_away() {
    let (mut test, clients) = stable_group(1);
    test.commit_for(&clients[0], &["t"]);
    let delete = || GroupRequest::DeleteGroup(GROUP.into());
    assert_eq!(test.call(delete()), GroupResponse::DeleteGroup(ErrorCode::NonEmptyGroup));
    test.call(clients[0].leave());
    assert_eq!(test.call(delete()), GroupResponse::DeleteGroup(ErrorCode::None));
    assert_eq!(test.call(delete()), GroupResponse::DeleteGroup(ErrorCode::GroupIdNotFound));
    // The deleted group must not exist again after a change of the coordinator.
    test.fail_over();
    assert!(test.shard.group(GROUP).is_none());
}

#[test]
fn a_transaction_commits_its_offsets_during_a_rebalance() {
    let (mut test, mut clients) = stable_group(2);
    let topic = TxnOffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![TxnOffsetCommitRequestPartition::default()],
        ..TxnOffsetCommitRequestTopic::default()
    };
    let request = TxnOffsetCommitRequest {
        group_id: GROUP.into(),
        producer_id: 7,
        topics: vec![topic],
        ..TxnOffsetCommitRequest::default()
    };
    test.call(GroupRequest::CommitTransactionalOffsets(caller(3), request));
    test.begin_join(&mut clients[0]);
    assert!(matches!(test.state(), State::PreparingRebalance { .. }));
    assert_eq!(test.topics_with_offsets(), [""; 0]);
    test.end_transaction(ProducerId(7), true);
    assert_eq!(test.topics_with_offsets(), ["t"]);
}

#[test]
fn members_are_fenced_by_an_undelete_but_not_by_a_new_topic() {
    let [old, new] = [1, 2].map(|number| TopicId([number; 16]));
    let (mut test, clients) = stable_group(2);
    test.commit_for(&clients[0], &["t"]);
    test.change_trash(|step| step.delete(old).create(new, "t"));
    assert_eq!((test.state(), test.topics_with_offsets()), (State::Stable, Vec::new()));
    test.commit_for(&clients[0], &["t"]);
    test.change_trash(|step| step.delete(new).undelete(new, "aside").undelete(old, "t"));
    assert_eq!(test.topics_with_offsets(), ["aside", "t"]);
    // aiokafka commits once more, without its member id.
    for client in [&clients[0], &Client::new()] {
        assert_eq!(test.try_commit_for(client, &["t"]), ErrorCode::UnknownMemberId);
    }
    test.fail_over();
    assert_eq!(error_of(&test.call(clients[1].heartbeat())), ErrorCode::UnknownMemberId);
    test.advance(40_000);
    assert_eq!(test.try_commit_for(&Client::new(), &["t"]), ErrorCode::UnknownMemberId);

    let mut clients = vec![Client::new(); 2];
    test.join_all(&mut clients);
    test.sync_all(&clients);
    test.fail_over();
    test.advance(1_000);
    test.commit_for(&clients[0], &["t"]);
}

#[test]
fn a_coordinator_that_has_missed_both_the_deletion_and_the_undelete_fences_too() {
    let topic = TopicId([1; 16]);
    let (mut test, clients) = stable_group(1);
    test.commit_for(&clients[0], &["t"]);
    test.image =
        TrashStep::new(&test.image, test.wall()).delete(topic).undelete(topic, "t").finish().0.into();
    test.fail_over();
    assert_eq!(test.try_commit_for(&clients[0], &["t"]), ErrorCode::CoordinatorLoadInProgress);
    assert!(!test.has_rejoined(topic));
    test.advance(0);
    assert_eq!(test.try_commit_for(&clients[0], &["t"]), ErrorCode::UnknownMemberId);
    test.advance(50_000);
    assert_eq!((test.state(), test.topics_with_offsets()), (State::Empty, vec!["t".to_owned()]));
}

/// A group of `count` members that a swap has just fenced, and the undeleted topic.
fn swapped_group(count: usize) -> (TestShard, TopicId) {
    let [old, new] = [1, 2].map(|number| TopicId([number; 16]));
    let (mut test, clients) = stable_group(count);
    test.commit_for(&clients[0], &["t"]);
    test.change_trash(|step| step.delete(old).create(new, "t"));
    test.change_trash(|step| step.delete(new).undelete(old, "t"));
    (test, old)
}

#[test]
fn reads_wait_for_every_fenced_member_but_not_for_ever() {
    for returning in [1, 2] {
        let (mut test, topic) = swapped_group(2);
        let mut clients = vec![Client::new(); returning];
        test.join_all(&mut clients);
        assert!(!test.has_rejoined(topic));
        test.sync_all(&clients);
        test.advance(100);
        assert_eq!(test.has_rejoined(topic), returning == 2);
        test.advance(45_000);
        assert!(test.has_rejoined(topic));
        assert!(
            !test.shard.has_rejoined(&test.image, topic, test.wall()),
            "it does not know a later undelete"
        );
    }
}

#[test]
fn a_client_that_keeps_its_positions_gets_one_empty_assignment() {
    for fails_over in [false, true] {
        let (mut test, topic) = swapped_group(1);
        let mut clients = [Client::new()];
        let rejoin = |test: &mut TestShard, clients: &mut [Client]| {
            test.join_all(clients);
            let GroupRequest::Sync(mut caller, request) = clients[0].sync(&[&clients[0].id]) else {
                unreachable!()
            };
            caller.keeps_positions = true;
            sync_response(Some(test.call(GroupRequest::Sync(caller, request)))).assignment
        };
        assert_eq!(rejoin(&mut test, &mut clients)[..], [0; 10]);
        if fails_over {
            test.fail_over();
        }
        assert!(!test.has_rejoined(topic));
        for _ in 0..5 {
            test.call(clients[0].heartbeat());
            test.advance(2_000);
        }
        assert!(test.has_rejoined(topic));
        assert_eq!(error_of(&test.call(clients[0].heartbeat())), ErrorCode::RebalanceInProgress);
        assert_eq!(rejoin(&mut test, &mut clients), clients[0].id.as_bytes());
    }
}
