//! Tests every request and deadline in every state: the error, the records written, and the next state.

use ErrorCode::{
    FencedInstanceId, GroupMaxSizeReached, IllegalGeneration, InconsistentGroupProtocol, InvalidGroupId,
    InvalidSessionTimeout, MemberIdRequired, None as Done, RebalanceInProgress, UnknownMemberId,
    UnknownServerError,
};
use klamm_protocol::messages::{
    OffsetCommitRequest, TxnOffsetCommitRequest, offset_commit_request, txn_offset_commit_request,
};

use super::*;

const EMPTY: &str = "Empty";
const PREPARING: &str = "PreparingRebalance";
const COMPLETING: &str = "CompletingRebalance";
const STABLE: &str = "Stable";
const STATES: [&str; 4] = [EMPTY, PREPARING, COMPLETING, STABLE];

/// The result of a request: its error, or `None` while it is pending; the next state; the number of records
/// written.
type Outcome = (Option<ErrorCode>, &'static str, usize);

/// A group in `state`. The first client is (or was) the leader, the second a follower. No request is pending.
fn group_in(state: &str) -> (TestShard, Vec<Client>) {
    let (mut test, mut clients) = stable_group(3);
    let third = clients.pop().unwrap();
    match state {
        STABLE => {
            test.call(third.leave());
            test.join_all(&mut clients);
            test.sync_all(&clients);
        }
        COMPLETING => {
            test.call(third.leave());
            test.join_all(&mut clients);
        }
        PREPARING => drop(test.call(third.leave())),
        _ => {
            for client in clients.iter().chain([&third]) {
                test.call(client.leave());
            }
        }
    }
    assert_eq!(test.state().name(), state);
    (test, clients)
}

fn outcome(test: &mut TestShard, request: GroupRequest) -> Outcome {
    let before = test.log.len();
    let id = test.send(request);
    let error = test.response(id).map(|response| error_of(&response));
    (error, test.state().name(), test.log.len() - before)
}

/// Sends a request to a group in each state. `request` creates it from the clients.
fn assert_row(request: impl Fn(&[Client]) -> GroupRequest, expected: [Outcome; 4]) {
    for (state, expected) in STATES.into_iter().zip(expected) {
        let (mut test, clients) = group_in(state);
        assert_eq!(outcome(&mut test, request(&clients)), expected, "in {state}");
    }
}

#[test]
fn join_without_id_gives_an_id_and_changes_nothing() {
    let id_given = |state| (Some(MemberIdRequired), state, 0);
    assert_row(|_| Client::new().join(), STATES.map(id_given));
}

#[test]
fn join_of_a_new_member_starts_a_rebalance() {
    let old_protocol = |_: &[Client]| GroupRequest::Join(caller(3), Client::new().join_request());
    assert_row(old_protocol, [(None, PREPARING, 0); 4]);
    let new_static = |_: &[Client]| Client::with_instance("i").join();
    assert_row(new_static, [(None, PREPARING, 0); 4]);
}

#[test]
fn join_of_a_pending_member_starts_a_rebalance() {
    for state in STATES {
        let (mut test, _) = group_in(state);
        let mut client = Client::new();
        let request = test.begin_join(&mut client);
        assert_eq!((test.response(request), test.state().name()), (None, PREPARING), "in {state}");
        assert_eq!(test.classic(GROUP).pending.len(), 0);
    }
}

#[test]
fn join_of_a_known_member() {
    assert_row(
        |clients| clients[0].join(),
        [
            (Some(UnknownMemberId), EMPTY, 0),
            (None, PREPARING, 0),
            (Some(Done), COMPLETING, 0),
            (None, PREPARING, 0),
        ],
    );
    assert_row(
        |clients| clients[1].join(),
        [
            (Some(UnknownMemberId), EMPTY, 0),
            (None, PREPARING, 0),
            (Some(Done), COMPLETING, 0),
            (Some(Done), STABLE, 0),
        ],
    );
    let changed = |clients: &[Client]| Client { topics: vec!["t", "u"], ..clients[1].clone() }.join();
    assert_row(
        changed,
        [(Some(UnknownMemberId), EMPTY, 0), (None, PREPARING, 0), (None, PREPARING, 0), (None, PREPARING, 0)],
    );
}

#[test]
fn a_join_that_changes_nothing_repeats_the_generation() {
    for (state, leader_gets) in [(COMPLETING, 2), (STABLE, 0)] {
        let (mut test, clients) = group_in(state);
        let generation = clients[0].generation;
        let response = join_response(Some(test.call(clients[1].join())));
        assert_eq!((response.generation_id, response.members.len()), (generation, 0));
        assert_eq!((response.leader, response.protocol_name), (clients[0].id.clone(), Some("range".into())));
        if leader_gets > 0 {
            let response = join_response(Some(test.call(clients[0].join())));
            assert_eq!((response.generation_id, response.members.len()), (generation, leader_gets));
        }
    }
}

#[test]
fn a_join_during_completion_sends_all_back() {
    let (mut test, clients) = group_in(COMPLETING);
    let waiting = test.send(clients[1].sync(&[]));
    let mut third = Client::new();
    test.begin_join(&mut third);
    assert_eq!(sync_response(test.response(waiting)).error_code, RebalanceInProgress.code());
}

#[test]
fn the_last_join_completes_the_rebalance() {
    let (mut test, mut clients) = group_in(PREPARING);
    let first = test.begin_join(&mut clients[0]);
    assert_eq!(test.response(first), None);
    let second = test.begin_join(&mut clients[1]);
    let response = test.end_join(&mut clients[0], first);
    assert_eq!((response.generation_id, response.members.len()), (2, 2));
    test.end_join(&mut clients[1], second);
    assert_eq!(test.state(), State::CompletingRebalance);
}

#[test]
fn sync_in_each_state() {
    assert_row(
        |clients| clients[1].sync(&[]),
        [
            (Some(UnknownMemberId), EMPTY, 0),
            (Some(RebalanceInProgress), PREPARING, 0),
            (None, COMPLETING, 0),
            (Some(Done), STABLE, 0),
        ],
    );
    // The leader's SyncGroup writes the group's record.
    assert_row(
        |clients| clients[0].sync(&[]),
        [
            (Some(UnknownMemberId), EMPTY, 0),
            (Some(RebalanceInProgress), PREPARING, 0),
            (Some(Done), STABLE, 1),
            (Some(Done), STABLE, 0),
        ],
    );
}

#[test]
fn heartbeat_in_each_state() {
    assert_row(
        |clients| clients[1].heartbeat(),
        [
            (Some(UnknownMemberId), EMPTY, 0),
            (Some(RebalanceInProgress), PREPARING, 0),
            (Some(Done), COMPLETING, 0),
            (Some(Done), STABLE, 0),
        ],
    );
}

#[test]
fn leave_in_each_state() {
    assert_row(
        |clients| clients[1].leave(),
        [
            (Some(UnknownMemberId), EMPTY, 0),
            (Some(Done), PREPARING, 0),
            (Some(Done), PREPARING, 0),
            (Some(Done), PREPARING, 0),
        ],
    );
}

#[test]
fn the_departure_of_the_last_missing_member_completes_the_rebalance() {
    for leaves in [true, false] {
        let (mut test, mut clients) = group_in(PREPARING);
        let request = test.begin_join(&mut clients[0]);
        if leaves {
            test.call(clients[1].leave());
        } else {
            test.advance(i64::from(SESSION_MS));
        }
        assert_eq!(test.end_join(&mut clients[0], request).members.len(), 1);
    }
}

#[test]
fn session_expiry_in_each_state() {
    for (state, after) in [(COMPLETING, PREPARING), (STABLE, PREPARING), (PREPARING, PREPARING)] {
        let (mut test, clients) = group_in(state);
        test.advance(i64::from(SESSION_MS) - 1);
        test.call(clients[0].heartbeat());
        test.advance(1);
        assert_eq!((test.state().name(), test.classic(GROUP).members.len()), (after, 1), "in {state}");
        assert_eq!(error_of(&test.call(clients[1].heartbeat())), UnknownMemberId);
    }
}

/// Sends heartbeats for `client` while time passes.
fn keep_alive(test: &mut TestShard, client: &Client, millis: i32) {
    for _ in 0..millis / 1_000 {
        test.advance(1_000);
        test.call(client.heartbeat());
    }
}

#[test]
fn members_that_do_not_sync_are_removed() {
    // Heartbeats alone are not enough to stay in the group.
    for leader_syncs in [false, true] {
        let (mut test, clients) = group_in(COMPLETING);
        if leader_syncs {
            test.call(clients[0].sync(&[]));
            assert_eq!(test.state(), State::Stable);
        }
        for _ in 0..REBALANCE_MS / 1_000 - 1 {
            test.advance(1_000);
            assert_eq!(error_of(&test.call(clients[0].heartbeat())), Done);
            assert_eq!(error_of(&test.call(clients[1].heartbeat())), Done);
        }
        test.advance(1_000);
        let left = if leader_syncs { vec![clients[0].id.as_str()] } else { Vec::new() };
        let members: Vec<&str> = test.classic(GROUP).members.iter().map(|(id, _)| id.as_ref()).collect();
        assert_eq!(members, left);
        assert_eq!(test.state().name(), if leader_syncs { PREPARING } else { EMPTY });
    }
}

fn commit_request(client: &Client) -> GroupRequest {
    let partition = offset_commit_request::OffsetCommitRequestPartition::default();
    let topic = offset_commit_request::OffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: client.generation,
        member_id: client.id.clone(),
        topics: vec![topic],
        ..Default::default()
    };
    GroupRequest::CommitOffsets(caller(9), request)
}

fn transactional_commit_request(client: &Client) -> GroupRequest {
    let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default();
    let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: client.generation,
        member_id: client.id.clone(),
        topics: vec![topic],
        ..TxnOffsetCommitRequest::default()
    };
    GroupRequest::CommitTransactionalOffsets(caller(3), request)
}

fn anonymous(_: &[Client]) -> Client {
    Client { id: String::new(), ..Client::new() }
}

#[test]
fn commit_in_each_state() {
    let rejected = |error, state| (Some(error), state, 0);
    let accepted = |state| (Some(Done), state, 1);
    assert_row(
        |clients| commit_request(&clients[1]),
        [
            rejected(UnknownMemberId, EMPTY),
            accepted(PREPARING),
            rejected(RebalanceInProgress, COMPLETING),
            accepted(STABLE),
        ],
    );
    assert_row(
        |clients| commit_request(&anonymous(clients)),
        [
            accepted(EMPTY),
            rejected(UnknownMemberId, PREPARING),
            rejected(UnknownMemberId, COMPLETING),
            rejected(UnknownMemberId, STABLE),
        ],
    );
    assert_row(
        |clients| transactional_commit_request(&clients[1]),
        [rejected(UnknownMemberId, EMPTY), accepted(PREPARING), accepted(COMPLETING), accepted(STABLE)],
    );
    // Old producers send no member id.
    assert_row(|clients| transactional_commit_request(&anonymous(clients)), STATES.map(accepted));
}

#[test]
fn heartbeats_and_commits_renew_the_session() {
    for state in [PREPARING, STABLE] {
        let (mut test, clients) = group_in(state);
        for _ in 0..5 {
            test.advance(i64::from(SESSION_MS) - 1);
            test.call(clients[0].heartbeat());
            test.call(commit_request(&clients[1]));
        }
        assert_eq!(test.classic(GROUP).members.len(), 2);
    }
}

#[test]
fn join_is_checked_in_order() {
    let (mut test, mut clients) = stable_group(2);
    let mut join = |change: &dyn Fn(&mut JoinGroupRequest)| {
        let mut request = clients[1].join_request();
        change(&mut request);
        error_of(&test.call(GroupRequest::Join(caller(9), request)))
    };
    let wrong_protocol = |request: &mut JoinGroupRequest| request.protocols[0].name = "other".into();
    assert_eq!(join(&|request| request.group_id.clear()), InvalidGroupId);
    for timeout in [5_999, 1_800_001] {
        assert_eq!(
            join(&|request| {
                request.session_timeout_ms = timeout;
                request.group_id = "absent".into();
            }),
            InvalidSessionTimeout
        );
    }
    let huge = join(&|request| request.protocols[0].metadata = vec![0; 9 << 20].into());
    assert_eq!(huge, UnknownServerError, "it would fill the memory, and no record could hold it");
    assert_eq!(join(&|request| request.group_id = "absent".into()), UnknownMemberId);
    assert_eq!(join(&wrong_protocol), InconsistentGroupProtocol);
    assert_eq!(join(&|request| request.protocol_type = "connect".into()), InconsistentGroupProtocol);
    assert_eq!(join(&|request| request.protocols.clear()), InconsistentGroupProtocol);
    assert_eq!(
        join(&|request| {
            wrong_protocol(request);
            request.member_id = "unknown".into();
        }),
        InconsistentGroupProtocol
    );
    assert_eq!(join(&|request| request.member_id = "unknown".into()), UnknownMemberId);
    assert_eq!(join(&|request| request.group_instance_id = Some("unknown".into())), UnknownMemberId);
    assert!(test.shard.group("absent").is_none(), "a refused Join creates no group");

    // A member may change to a protocol that the others support. The only member may also change the protocol
    // type.
    clients[1].protocols = vec!["other", "range"];
    let request = test.begin_join(&mut clients[1]);
    assert_eq!(test.response(request), None);

    let (mut test, clients) = stable_group(1);
    let request = JoinGroupRequest { protocol_type: "connect".into(), ..clients[0].join_request() };
    let response = join_response(Some(test.call(GroupRequest::Join(caller(9), request))));
    assert_eq!((response.generation_id, response.protocol_type.as_deref()), (2, Some("connect")));
}

#[test]
fn identity_is_checked_by_every_request() {
    let mut test = TestShard::new(GroupConfig::default());
    let mut clients = [Client::with_instance("i"), Client::new()];
    test.join_all(&mut clients);
    test.sync_all(&clients);
    let [member, other] = &clients;
    let cases = [
        (Client { instance: Some("unknown".into()), ..member.clone() }, UnknownMemberId),
        (Client { instance: Some("i".into()), ..other.clone() }, FencedInstanceId),
        (Client { id: "unknown".into(), ..other.clone() }, UnknownMemberId),
        (Client { generation: 0, ..other.clone() }, IllegalGeneration),
        (Client { generation: 2, ..other.clone() }, IllegalGeneration),
    ];
    for (client, expected) in cases {
        assert_eq!(error_of(&test.call(client.heartbeat())), expected, "Heartbeat of {client:?}");
        assert_eq!(error_of(&test.call(client.sync(&[]))), expected, "SyncGroup of {client:?}");
        if expected != IllegalGeneration {
            assert_eq!(error_of(&test.call(client.join())), expected, "JoinGroup of {client:?}");
            assert_eq!(error_of(&test.call(client.leave())), expected, "LeaveGroup of {client:?}");
        }
    }
    assert_eq!(test.state(), State::Stable);
}

#[test]
fn sync_names_the_protocol() {
    let (mut test, clients) = group_in(COMPLETING);
    let mut sync = |version, protocol_type: Option<&str>, name: Option<&str>| {
        let GroupRequest::Sync(_, mut request) = clients[0].sync(&[]) else { unreachable!() };
        request.protocol_type = protocol_type.map(str::to_owned);
        request.protocol_name = name.map(str::to_owned);
        error_of(&test.call(GroupRequest::Sync(caller(version), request)))
    };
    assert_eq!(sync(5, None, None), InconsistentGroupProtocol);
    assert_eq!(sync(5, Some("consumer"), Some("other")), InconsistentGroupProtocol);
    assert_eq!(sync(5, Some("connect"), Some("range")), InconsistentGroupProtocol);
    assert_eq!(sync(4, None, None), Done);
}

#[test]
fn absent_dynamic_members_are_left_behind() {
    let (mut test, mut clients) = group_in(PREPARING);
    let request = test.begin_join(&mut clients[1]);
    keep_alive(&mut test, &clients[0], REBALANCE_MS);
    let response = test.end_join(&mut clients[1], request);
    assert_eq!(
        (response.members.len(), response.leader),
        (1, clients[1].id.clone()),
        "the leader was absent"
    );
    assert_eq!(error_of(&test.call(clients[0].heartbeat())), UnknownMemberId);
}

#[test]
fn a_new_group_waits_for_more_members() {
    let mut test = TestShard::new(GroupConfig::default());
    let mut clients = vec![Client::new(); 30];
    let mut requests = Vec::new();
    // Each new member extends the wait by 3 s, up to the rebalance timeout of 60 s.
    for client in &mut clients {
        requests.push(test.begin_join(client));
        test.advance(2_500);
        if test.state() == State::CompletingRebalance {
            break;
        }
    }
    assert_eq!(requests.len(), 24, "60 s at one member per 2.5 s");
    for (client, request) in clients.iter_mut().zip(requests) {
        test.end_join(client, request);
    }
}

#[test]
fn the_protocol_is_the_one_most_members_prefer() {
    let mut test = TestShard::new(GroupConfig::default());
    let protocols = [vec!["a", "b", "c"], vec!["c", "b"], vec!["b", "x", "c"], vec!["y", "c", "b"]];
    let mut clients = protocols.map(|protocols| Client { protocols, ..Client::new() });
    test.join_all(&mut clients);
    // All support b and c. Of these two, the members prefer b, c, b, c. The first by name wins the tie.
    assert_eq!(test.classic(GROUP).protocol(), Some("b"));
    clients[0].protocols = vec!["c", "b"];
    test.join_all(&mut clients);
    assert_eq!(test.classic(GROUP).protocol(), Some("c"));
}

#[test]
fn a_new_member_that_waits_too_long_is_removed() {
    // Its client does not know its member id, and may have joined again with another one.
    let (mut test, mut clients) = stable_group(1);
    let slow = JoinGroupRequest { rebalance_timeout_ms: 600_000, ..clients[0].join_request() };
    let request = test.send(GroupRequest::Join(caller(9), slow));
    test.end_join(&mut clients[0], request);
    let new = test.send(GroupRequest::Join(caller(3), Client::new().join_request()));
    keep_alive(&mut test, &clients[0], 299_000);
    assert_eq!(test.response(new), None);
    keep_alive(&mut test, &clients[0], 1_000);
    assert_eq!(join_response(test.response(new)).error_code, UnknownMemberId.code());
    let request = test.begin_join(&mut clients[0]);
    assert_eq!(test.end_join(&mut clients[0], request).members.len(), 1);
}

#[test]
fn a_lost_handshake_delays_a_rebalance_by_three_seconds_at_most() {
    // The client never received its member id, and requests another one.
    let (mut test, mut clients) = group_in(PREPARING);
    test.call(Client::new().join());
    let mut retried = Client::new();
    let requests =
        [test.begin_join(&mut retried), test.begin_join(&mut clients[0]), test.begin_join(&mut clients[1])];
    assert_eq!(test.state().name(), PREPARING);
    test.advance(3_000);
    assert_eq!(test.end_join(&mut retried, requests[0]).generation_id, 2);
    // The member id stays valid for the session timeout.
    assert_eq!(test.classic(GROUP).pending.len(), 1);
    test.advance(i64::from(SESSION_MS) - 3_000);
    assert_eq!(test.classic(GROUP).pending.len(), 0);
}

#[test]
fn a_failed_append_leaves_the_group_as_it_was() {
    let (mut test, clients) = group_in(COMPLETING);
    let waiting = test.send(clients[1].sync(&[]));
    test.request_with_failing_append(clients[0].sync(&[]));
    assert_eq!((test.state(), test.response(waiting)), (State::CompletingRebalance, None));
    assert_eq!(error_of(&test.call(clients[0].sync(&[]))), Done);
    assert_eq!(sync_response(test.response(waiting)).error_code, 0);
}

#[test]
fn a_full_group_takes_no_one_but_its_own() {
    let mut test = TestShard::new(GroupConfig { classic_size_max: 2, ..GroupConfig::default() });
    let mut clients = [Client::with_instance("i"), Client::new()];
    test.join_all(&mut clients);
    assert_eq!(error_of(&test.call(Client::new().join())), GroupMaxSizeReached, "during completion");
    test.sync_all(&clients);
    assert_eq!(error_of(&test.call(Client::new().join())), GroupMaxSizeReached);
    assert_eq!(error_of(&test.call(Client::with_instance("j").join())), GroupMaxSizeReached);
    // An existing static member may return without its member id.
    clients[0].id.clear();
    assert_eq!(error_of(&test.call(clients[0].join())), Done);

    // During a rebalance, clients that already have a member id are limited, too.
    let (mut test, mut clients) = (TestShard::new(test.config()), vec![Client::new(); 4]);
    for client in &mut clients {
        client.id = join_response(Some(test.call(client.join()))).member_id;
    }
    let joined: Vec<RequestId> = clients.iter().map(|client| test.send(client.join())).collect();
    let rejected = joined.iter().filter_map(|id| test.response(*id)).map(|response| error_of(&response));
    assert_eq!(rejected.collect::<Vec<_>>(), [GroupMaxSizeReached; 2]);
}

#[test]
fn a_group_above_the_limit_shrinks_after_a_load() {
    let (test, mut clients) = stable_group(4);
    let mut small = TestShard::new(GroupConfig { classic_size_max: 2, ..test.config() });
    small.log = test.log;
    small.fail_over();
    assert_eq!(small.state().name(), PREPARING);
    let requests: Vec<RequestId> = clients.iter_mut().map(|client| small.begin_join(client)).collect();
    let errors = requests.iter().map(|id| small.response(*id).map(|response| error_of(&response)));
    let errors: Vec<Option<ErrorCode>> = errors.collect();
    assert_eq!(errors, [Some(Done), Some(Done), Some(GroupMaxSizeReached), Some(GroupMaxSizeReached)]);
}

#[test]
fn after_a_load_every_member_has_a_full_session() {
    let (mut test, clients) = stable_group(2);
    test.advance(i64::from(SESSION_MS) - 1);
    test.fail_over();
    test.advance(i64::from(SESSION_MS) - 1);
    assert_eq!(error_of(&test.call(clients[0].heartbeat())), Done);
    test.advance(1);
    assert_eq!((test.state().name(), test.classic(GROUP).members.len()), (PREPARING, 1));
}

#[test]
fn a_rebalance_is_forgotten_by_the_next_coordinator() {
    let (mut test, mut clients) = stable_group(2);
    let request = test.begin_join(&mut clients[0]);
    let second = test.begin_join(&mut clients[1]);
    test.end_join(&mut clients[0], request);
    test.end_join(&mut clients[1], second);
    test.fail_over();
    assert_eq!((test.state(), test.classic(GROUP).generation), (State::Stable, 1));
    assert_eq!(error_of(&test.call(clients[0].heartbeat())), IllegalGeneration);
    test.join_all(&mut clients);
    test.sync_all(&clients);
}
