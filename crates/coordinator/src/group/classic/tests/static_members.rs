//! Tests static members (KIP-345): a restart within the session timeout moves no partitions.

use ErrorCode::{FencedInstanceId, None as Done, RebalanceInProgress, UnknownMemberId};

use super::*;

/// A stable group with a static leader, a static follower and a dynamic follower.
fn group() -> (TestShard, Vec<Client>) {
    let mut test = TestShard::new(GroupConfig::default());
    let mut clients = vec![Client::with_instance("a"), Client::with_instance("b"), Client::new()];
    test.join_all(&mut clients);
    test.sync_all(&clients);
    (test, clients)
}

/// The client after a restart, without a member id.
fn restarted(client: &Client) -> Client {
    Client { id: String::new(), generation: -1, ..client.clone() }
}

#[test]
fn a_restart_keeps_generation_and_assignment() {
    let (mut test, clients) = group();
    let before = test.log.len();
    let mut new = restarted(&clients[1]);
    let request = test.begin_join(&mut new);
    let response = test.end_join(&mut new, request);
    assert_eq!((response.generation_id, response.leader.as_str()), (1, clients[0].id.as_str()));
    assert_ne!(new.id, clients[1].id);
    assert_eq!(test.log.len(), before + 1, "the new id is written");
    assert_eq!(test.state(), State::Stable);
    assert_eq!(sync_response(Some(test.call(new.sync(&[])))).assignment, clients[1].id);

    test.fail_over();
    assert_eq!(error_of(&test.call(new.heartbeat())), Done);
    assert_eq!(error_of(&test.call(clients[1].heartbeat())), FencedInstanceId);
}

#[test]
fn a_leader_that_restarts_assigns_nothing() {
    let (mut test, clients) = group();
    let mut new = restarted(&clients[0]);
    let request = test.begin_join(&mut new);
    let response = test.end_join(&mut new, request);
    assert_eq!((response.skip_assignment, response.members.len()), (true, 3));
    assert_eq!(response.leader, new.id);

    // Clients before version 9 do not know this flag. Their response names another member as the leader.
    let old = restarted(&new);
    let response = join_response(Some(test.call(GroupRequest::Join(caller(8), old.join_request()))));
    assert_eq!((response.skip_assignment, response.members.len()), (false, 0));
    assert_eq!(response.leader, new.id);
    assert_ne!(response.member_id, new.id);
    assert_eq!(test.state(), State::Stable);
}

#[test]
fn a_restart_rebalances_if_the_client_wants_something_else() {
    let restart = |change: fn(&mut Client)| {
        let (mut test, clients) = group();
        let mut new = restarted(&clients[1]);
        change(&mut new);
        test.begin_join(&mut new);
        test.state()
    };
    let rebalances = State::PreparingRebalance { initial_delay: None };
    assert_eq!(restart(|client| client.topics = vec!["t", "u"]), rebalances);
    // One vote of three does not change the protocol.
    assert_eq!(restart(|client| client.protocols = vec!["other", "range"]), State::Stable);
}

#[test]
fn a_restart_before_the_assignment_starts_over() {
    // Otherwise the leader would assign to the old member id, and the new one would get nothing.
    let mut test = TestShard::new(GroupConfig::default());
    let mut clients = vec![Client::with_instance("a"), Client::with_instance("b")];
    test.join_all(&mut clients);
    let waiting = test.send(clients[1].sync(&[]));
    let mut new = restarted(&clients[1]);
    let request = test.begin_join(&mut new);
    assert_eq!(sync_response(test.response(waiting)).error_code, FencedInstanceId.code());
    assert_eq!(test.response(request), None);
    assert_eq!(error_of(&test.call(clients[0].sync(&[]))), RebalanceInProgress);
    let leader = test.begin_join(&mut clients[0]);
    assert_eq!(test.end_join(&mut clients[0], leader).members.len(), 2);
    clients[1] = new;
    test.end_join(&mut clients[1], request);
    test.sync_all(&clients);
}

#[test]
fn a_second_client_with_the_same_instance_takes_over() {
    let (mut test, mut clients) = group();
    test.call(clients[2].leave());
    let waiting = test.begin_join(&mut clients[1]);
    let mut second = restarted(&clients[1]);
    let request = test.begin_join(&mut second);
    assert_eq!(join_response(test.response(waiting)).error_code, FencedInstanceId.code());
    assert_eq!(test.response(request), None);
    assert_eq!(error_of(&test.call(clients[1].join())), FencedInstanceId);
}

#[test]
fn absent_static_members_stay_until_their_session_ends() {
    let (mut test, mut clients) = group();
    test.call(clients[2].leave());
    let request = test.begin_join(&mut clients[0]);
    assert_eq!(test.response(request), None);
    test.advance(i64::from(SESSION_MS) - 1);
    assert_eq!(test.response(request), None);
    test.advance(1);
    assert_eq!(test.end_join(&mut clients[0], request).members.len(), 1);
}

#[test]
fn a_rebalance_goes_on_without_absent_static_members() {
    let (mut test, mut clients) = group();
    test.call(clients[2].leave());
    let request = test.begin_join(&mut clients[0]);
    for _ in 0..REBALANCE_MS / 1_000 {
        test.advance(1_000);
        test.call(clients[1].heartbeat());
    }
    let response = test.end_join(&mut clients[0], request);
    assert_eq!((response.generation_id, response.members.len()), (2, 2), "it keeps its place");
}

#[test]
fn an_administrator_removes_a_member_by_its_instance_id() {
    let (mut test, clients) = group();
    let admin = |instance: &str| Client { instance: Some(instance.into()), ..Client::new() };
    assert_eq!(error_of(&test.call(admin("unknown").leave())), UnknownMemberId);
    assert_eq!(error_of(&test.call(admin("b").leave())), Done);
    assert_eq!(error_of(&test.call(clients[1].heartbeat())), UnknownMemberId);
    assert_eq!(test.classic(GROUP).members.len(), 2);
}

#[test]
fn several_members_leave_with_one_request() {
    let (mut test, clients) = group();
    let member = |id: &str| MemberIdentity { member_id: id.into(), ..MemberIdentity::default() };
    let leave = |version, members: Vec<MemberIdentity>| {
        let member_id = members[0].member_id.clone();
        let members = if version >= 3 { members } else { Vec::new() };
        let request = LeaveGroupRequest { group_id: GROUP.into(), member_id, members };
        GroupRequest::Leave(caller(version), request)
    };
    let members = vec![member(&clients[2].id), member("unknown"), member(&clients[2].id)];
    let response = leave_response(test.call(leave(3, members)));
    let errors: Vec<i16> = response.members.iter().map(|member| member.error_code).collect();
    assert_eq!(errors, [0, UnknownMemberId.code(), UnknownMemberId.code()]);
    assert_eq!(response.error_code, 0);

    let response = leave_response(test.call(leave(2, vec![member(&clients[2].id)])));
    assert_eq!((response.error_code, response.members), (UnknownMemberId.code(), Vec::new()));
    let response = leave_response(test.call(leave(0, vec![member(&clients[0].id)])));
    assert_eq!((response.error_code, response.members), (0, Vec::new()));
}
