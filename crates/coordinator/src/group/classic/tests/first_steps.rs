//! Tests the life of a group of ordinary consumers, from the first member to the last.

use klamm_protocol::messages::OffsetCommitRequest;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};

use super::*;
use crate::Shard;

fn commit(test: &mut TestShard, client: &Client, offset: i64) -> ErrorCode {
    let partition = OffsetCommitRequestPartition {
        partition_index: 0,
        committed_offset: offset,
        ..OffsetCommitRequestPartition::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![partition],
        ..OffsetCommitRequestTopic::default()
    };
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: client.generation,
        member_id: client.id.clone(),
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    error_of(&test.call(GroupRequest::CommitOffsets(caller(9), request)))
}

fn committed(test: &TestShard) -> i64 {
    let topic =
        OffsetFetchRequestTopics { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let fetch =
        OffsetFetchRequestGroup { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
    test.shard.fetch_offsets(&test.image, &fetch, false).topics[0].partitions[0].committed_offset
}

#[test]
fn consumers_join_commit_and_leave() {
    let mut test = TestShard::new(GroupConfig::default());
    let mut clients = [Client::new(), Client::new()];

    // An empty group waits for more members.
    let first = test.begin_join(&mut clients[0]);
    test.advance(2_000);
    let second = test.begin_join(&mut clients[1]);
    test.advance(3_999);
    assert_eq!(test.response(first), None);
    test.advance(1);
    let response = test.end_join(&mut clients[0], first);
    assert_eq!((response.generation_id, response.members.len()), (1, 2));
    assert_eq!(response.leader, clients[0].id);
    let response = test.end_join(&mut clients[1], second);
    assert_eq!((response.members.len(), response.leader.as_str()), (0, clients[0].id.as_str()));

    // The second member waits for the leader's assignments.
    let ids = [clients[0].id.as_str(), clients[1].id.as_str()];
    let waiting = test.send(clients[1].sync(&[]));
    assert_eq!(test.response(waiting), None);
    let response = sync_response(Some(test.call(clients[0].sync(&ids))));
    assert_eq!(response.assignment, clients[0].id);
    assert_eq!(sync_response(test.response(waiting)).assignment, clients[1].id);

    assert_eq!(error_of(&test.call(clients[0].heartbeat())), ErrorCode::None);
    assert_eq!(commit(&mut test, &clients[0], 7), ErrorCode::None);
    assert_eq!(committed(&test), 7);
    test.fail_over();
    assert_eq!(committed(&test), 7);
    assert_eq!(error_of(&test.call(clients[0].heartbeat())), ErrorCode::None);

    // When one member leaves, the other one gets an error for its next heartbeat.
    assert_eq!(error_of(&test.call(clients[0].leave())), ErrorCode::None);
    assert_eq!(error_of(&test.call(clients[1].heartbeat())), ErrorCode::RebalanceInProgress);
    let request = test.begin_join(&mut clients[1]);
    let response = test.end_join(&mut clients[1], request);
    assert_eq!((response.generation_id, response.leader), (2, clients[1].id.clone()));
    test.sync_all(&clients[1..]);
    assert_eq!(commit(&mut test, &clients[0], 8), ErrorCode::UnknownMemberId);
    assert_eq!(committed(&test), 7);

    assert_eq!(error_of(&test.call(clients[1].leave())), ErrorCode::None);
    assert_eq!(test.state(), State::Empty);
    test.fail_over();
    assert_eq!((test.state(), committed(&test)), (State::Empty, 7));
    assert_eq!(test.shard.next_wakeup().map(|at| at > test.now), Some(true));
}

#[test]
fn a_silent_member_is_removed_after_its_session_timeout() {
    let (mut test, clients) = stable_group(2);
    test.advance(i64::from(SESSION_MS) - 1);
    assert_eq!(error_of(&test.call(clients[0].heartbeat())), ErrorCode::None);
    test.advance(1);
    assert_eq!(error_of(&test.call(clients[0].heartbeat())), ErrorCode::RebalanceInProgress);
    assert_eq!(test.classic(GROUP).members.len(), 1);
}
