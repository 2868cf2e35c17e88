use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use klamm_protocol::messages::leave_group_request::MemberIdentity;
use klamm_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use klamm_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse,
    SyncGroupRequest, SyncGroupResponse,
};

use super::State;
use crate::RequestId;
use crate::group::test_shard::{TestShard, caller};
use crate::group::{GroupConfig, GroupRequest, GroupResponse};

mod faults;
mod first_steps;
mod offsets;
mod rebalances;
mod static_members;
mod table;

const GROUP: &str = "g";
const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 60_000;

/// A client with the data that it got from the coordinator.
#[derive(Clone, Debug, Default)]
struct Client {
    id: String,
    instance: Option<String>,
    generation: i32,
    /// The topics to subscribe to, with every protocol.
    topics: Vec<&'static str>,
    protocols: Vec<&'static str>,
}

impl Client {
    fn new() -> Self {
        Self { generation: -1, topics: vec!["t"], protocols: vec!["range"], ..Self::default() }
    }

    fn with_instance(instance: &str) -> Self {
        Self { instance: Some(instance.to_owned()), ..Self::new() }
    }

    fn subscription(&self) -> Bytes {
        let mut bytes = vec![0, 1, 0, 0, 0, u8::try_from(self.topics.len()).unwrap()];
        for topic in &self.topics {
            bytes.extend([0, u8::try_from(topic.len()).unwrap()]);
            bytes.extend(topic.as_bytes());
        }
        bytes.extend([0xff; 4]);
        bytes.into()
    }

    fn join_request(&self) -> JoinGroupRequest {
        JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "consumer".into(),
            protocols: self
                .protocols
                .iter()
                .map(|name| JoinGroupRequestProtocol { name: (*name).into(), metadata: self.subscription() })
                .collect(),
            reason: None,
        }
    }

    fn join(&self) -> GroupRequest {
        GroupRequest::Join(caller(9), self.join_request())
    }

    /// The leader assigns to each member its own id.
    fn sync(&self, members: &[&str]) -> GroupRequest {
        let assignments = members.iter().map(|id| SyncGroupRequestAssignment {
            member_id: (*id).into(),
            assignment: Bytes::copy_from_slice(id.as_bytes()),
        });
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into()),
            assignments: assignments.collect(),
        };
        GroupRequest::Sync(caller(5), request)
    }

    fn heartbeat(&self) -> GroupRequest {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
        };
        GroupRequest::Heartbeat(caller(4), request)
    }

    fn leave(&self) -> GroupRequest {
        let member = MemberIdentity {
            member_id: self.id.clone(),
            group_instance_id: self.instance.clone(),
            reason: None,
        };
        let request =
            LeaveGroupRequest { group_id: GROUP.into(), members: vec![member], ..Default::default() };
        GroupRequest::Leave(caller(5), request)
    }
}

fn join_response(response: Option<GroupResponse>) -> JoinGroupResponse {
    match response {
        Some(GroupResponse::Join(response)) => response,
        other => panic!("no answer to a Join: {other:?}"),
    }
}

fn sync_response(response: Option<GroupResponse>) -> SyncGroupResponse {
    match response {
        Some(GroupResponse::Sync(response)) => response,
        other => panic!("no answer to a Sync: {other:?}"),
    }
}

fn leave_response(response: GroupResponse) -> LeaveGroupResponse {
    match response {
        GroupResponse::Leave(response) => response,
        other => panic!("no answer to a Leave: {other:?}"),
    }
}

/// The error code of a response.
fn error_of(response: &GroupResponse) -> ErrorCode {
    let code = match response {
        GroupResponse::Join(response) => response.error_code,
        GroupResponse::Sync(response) => response.error_code,
        GroupResponse::Heartbeat(response) => response.error_code,
        GroupResponse::Leave(response) => {
            response.members.first().map_or(response.error_code, |member| member.error_code)
        }
        GroupResponse::CommitOffsets(response) => response.topics[0].partitions[0].error_code,
        GroupResponse::CommitTransactionalOffsets(response) => response.topics[0].partitions[0].error_code,
        other => panic!("{other:?} has no error"),
    };
    ErrorCode::from_code(code).unwrap()
}

impl TestShard {
    /// Joins until the JoinGroup is pending. A client without a member id gets one first.
    fn begin_join(&mut self, client: &mut Client) -> RequestId {
        let request = self.send(client.join());
        if client.instance.is_some() || !client.id.is_empty() {
            return request;
        }
        let response = join_response(self.response(request));
        assert_eq!(response.error_code, ErrorCode::MemberIdRequired.code());
        client.id = response.member_id;
        self.send(client.join())
    }

    /// Expects a successful JoinGroup response, and applies it to the client.
    fn end_join(&mut self, client: &mut Client, request: RequestId) -> JoinGroupResponse {
        let response = join_response(self.response(request));
        assert_eq!(response.error_code, 0, "{response:?}");
        client.id.clone_from(&response.member_id);
        client.generation = response.generation_id;
        response
    }

    /// Lets all clients join a new generation, up to the JoinGroup responses. The first client is the leader.
    fn join_all(&mut self, clients: &mut [Client]) {
        let requests: Vec<RequestId> = clients.iter_mut().map(|client| self.begin_join(client)).collect();
        match self.state() {
            State::PreparingRebalance { initial_delay: Some(_) } => self.advance(6_000),
            State::PreparingRebalance { initial_delay: None } => self.advance(i64::from(REBALANCE_MS)),
            _ => {}
        }
        for (client, request) in clients.iter_mut().zip(requests) {
            self.end_join(client, request);
        }
    }

    /// Lets all clients send SyncGroup, the leader last.
    fn sync_all(&mut self, clients: &[Client]) {
        let ids: Vec<&str> = clients.iter().map(|client| client.id.as_str()).collect();
        let leader = self.classic(GROUP).leader.clone().unwrap();
        let (leaders, others): (Vec<&Client>, Vec<&Client>) =
            clients.iter().partition(|client| client.id == leader.as_ref());
        let requests: Vec<(RequestId, &Client)> =
            others.into_iter().chain(leaders).map(|client| (self.send(client.sync(&ids)), client)).collect();
        for (request, client) in requests {
            let response = sync_response(self.response(request));
            assert_eq!((response.error_code, response.assignment.as_ref()), (0, client.id.as_bytes()));
        }
    }

    fn state(&self) -> State {
        self.classic(GROUP).state
    }
}

/// A stable group with `count` members.
fn stable_group(count: usize) -> (TestShard, Vec<Client>) {
    let mut test = TestShard::new(GroupConfig::default());
    let mut clients = vec![Client::new(); count];
    test.join_all(&mut clients);
    test.sync_all(&clients);
    assert_eq!(test.state(), State::Stable);
    (test, clients)
}
