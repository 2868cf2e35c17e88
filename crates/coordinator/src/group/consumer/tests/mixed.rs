//! Tests groups with clients of both protocols.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use klamm_protocol::messages::leave_group_request::MemberIdentity;
use klamm_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use klamm_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest, SyncGroupResponse, consumer_protocol_assignment,
    consumer_protocol_subscription,
};
use klamm_protocol::{ErrorCode, Writer};
use klamm_types::PartitionId;

use super::coordinator::{Coordinator, GROUP, types};
use super::{answer, error, join, join_static, request};
use crate::RequestId;
use crate::group::consumer::classic::embedded;
use crate::group::consumer::reconciliation::Owned;
use crate::group::{Caller, GroupConfig, GroupRequest, GroupResponse};

/// The JoinGroup request of a classic client that subscribes to `topics` and owns `owned`.
pub(super) fn classic_join_of(
    image: &MetadataImage,
    member: &str,
    topics: &[String],
    owned: &Owned,
) -> JoinGroupRequest {
    let mut by_topic: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in owned {
        let name = image.topics.topic(*topic).map(|topic| topic.name.to_string());
        name.into_iter().for_each(|name| by_topic.entry(name).or_default().push(partition.0));
    }
    let owned = by_topic
        .into_iter()
        .map(|(topic, partitions)| consumer_protocol_subscription::TopicPartition { topic, partitions });
    let subscription = ConsumerProtocolSubscription {
        topics: topics.to_vec(),
        owned_partitions: owned.collect(),
        ..ConsumerProtocolSubscription::default()
    };
    let mut writer = Writer::new();
    writer.int16(1);
    subscription.encode(1, &mut writer).unwrap();
    let metadata = writer.finish().unwrap().into_bytes().unwrap();
    JoinGroupRequest {
        group_id: GROUP.to_owned(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 30_000,
        member_id: member.to_owned(),
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "cooperative-sticky".to_owned(), metadata }],
        ..JoinGroupRequest::default()
    }
}

fn assignment_of(numbers: &[i32], user_data: Option<&'static [u8]>) -> Bytes {
    encode_assignment(BTreeMap::from([("t".to_owned(), numbers.to_vec())]), user_data.map(Bytes::from_static))
}

/// Encodes an assignment with partitions by topic name, as the group leader does.
pub(super) fn encode_assignment(topics: BTreeMap<String, Vec<i32>>, user_data: Option<Bytes>) -> Bytes {
    let topics = topics
        .into_iter()
        .map(|(topic, partitions)| consumer_protocol_assignment::TopicPartition { topic, partitions });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data };
    let mut writer = Writer::new();
    writer.int16(1);
    assignment.encode(1, &mut writer).unwrap();
    writer.finish().unwrap().into_bytes().unwrap()
}

pub(super) fn caller() -> Caller {
    Caller { version: 5, client_id: "classic".into(), client_host: "/10.0.0.2".into(), ..Caller::default() }
}

impl Coordinator {
    /// The JoinGroup request of a classic client that owns these partitions of topic `t`.
    fn joining(&self, member: &str, owned: &[i32]) -> JoinGroupRequest {
        let owned = owned.iter().map(|partition| (self.topic("t"), PartitionId(*partition))).collect();
        classic_join_of(&self.image, member, &["t".to_owned()], &owned)
    }

    fn classic_join(&mut self, member: &str, owned: &[i32]) -> JoinGroupResponse {
        let request = self.joining(member, owned);
        self.join(request)
    }

    fn join(&mut self, request: JoinGroupRequest) -> JoinGroupResponse {
        let id = self.send(GroupRequest::Join(caller(), request));
        self.joined(id)
    }

    /// Sends a JoinGroup whose response comes later.
    fn start_join(&mut self, member: &str) -> RequestId {
        let request = self.joining(member, &[]);
        self.send(GroupRequest::Join(caller(), request))
    }

    fn sync(&mut self, request: SyncGroupRequest) -> SyncGroupResponse {
        let id = self.send(GroupRequest::Sync(caller(), request));
        match self.responses.remove(&id) {
            Some(GroupResponse::Sync(response)) => response,
            other => panic!("the Sync is not answered: {other:?}"),
        }
    }

    fn joined(&mut self, id: RequestId) -> JoinGroupResponse {
        match self.responses.remove(&id) {
            Some(GroupResponse::Join(response)) => response,
            other => panic!("the Join is not answered: {other:?}"),
        }
    }

    fn classic_heartbeat(&mut self, member: &str, generation_id: i32) -> ErrorCode {
        let (group_id, member_id) = (GROUP.to_owned(), member.to_owned());
        let heartbeat = HeartbeatRequest { group_id, generation_id, member_id, group_instance_id: None };
        let id = self.send(GroupRequest::Heartbeat(caller(), heartbeat));
        match self.responses.remove(&id) {
            Some(GroupResponse::Heartbeat(response)) => ErrorCode::from_code(response.error_code).unwrap(),
            other => panic!("the Heartbeat is not answered: {other:?}"),
        }
    }

    /// Sends SyncGroup as the leader, and returns the partitions that the client gets.
    fn classic_sync(
        &mut self,
        member: &str,
        generation: i32,
        assign: &[(&str, Bytes)],
    ) -> Result<Vec<i32>, ErrorCode> {
        let assignments = assign.iter().map(|(member, assignment)| SyncGroupRequestAssignment {
            member_id: (*member).to_owned(),
            assignment: assignment.clone(),
        });
        let sync = SyncGroupRequest {
            group_id: GROUP.to_owned(),
            generation_id: generation,
            member_id: member.to_owned(),
            group_instance_id: None,
            protocol_type: Some("consumer".to_owned()),
            protocol_name: Some("cooperative-sticky".to_owned()),
            assignments: assignments.collect(),
        };
        let response = self.sync(sync);
        match ErrorCode::from_code(response.error_code).unwrap() {
            ErrorCode::None => {
                let assignment = embedded::read_assignment(&response.assignment).unwrap();
                Ok(assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect())
            }
            error => Err(error),
        }
    }

    /// A stable classic group with one member, which owns both partitions.
    fn with_classic_group(config: GroupConfig, user_data: Option<&'static [u8]>) -> (Self, String) {
        let mut coordinator = Self::new(config);
        coordinator.grow_topic("t", 2);
        let member = coordinator.classic_join("", &[]).member_id;
        let pending = coordinator.start_join(&member);
        coordinator.pass(3_000);
        assert_eq!(coordinator.joined(pending).generation_id, 1);
        let assigned = assignment_of(&[0, 1], user_data);
        assert_eq!(coordinator.classic_sync(&member, 1, &[(&member, assigned)]), Ok(vec![0, 1]));
        (coordinator, member)
    }
}

#[test]
fn a_classic_group_takes_a_new_client_in_and_goes_back_when_it_leaves() {
    let (mut coordinator, old) = Coordinator::with_classic_group(GroupConfig::default(), None);
    let written = coordinator.log.len();
    assert_eq!(answer(&coordinator.heartbeat(join("new", &["t"]))), (2, Some(vec![])));
    assert_eq!(types(&coordinator.log[written..]), [-2, 5, 3, 7, 6, 8, 5, 3, 7, 7, 6, 8]);
    assert_eq!(coordinator.state(), ("Reconciling", 2, 2));

    // The old member keeps its generation until a heartbeat response makes it rejoin.
    assert_eq!(coordinator.classic_heartbeat(&old, 1), ErrorCode::RebalanceInProgress);
    let joined = coordinator.classic_join(&old, &[0, 1]);
    assert_eq!((joined.error_code, joined.generation_id, joined.leader.as_str()), (0, 1, ""));
    assert_eq!(coordinator.classic_sync(&old, 1, &[]), Ok(vec![0]), "it has to give one back");
    assert_eq!(coordinator.classic_heartbeat(&old, 1), ErrorCode::RebalanceInProgress);
    assert_eq!(answer(&coordinator.heartbeat(request("new", 2))), (2, None));
    assert_eq!(coordinator.classic_join(&old, &[0]).generation_id, 2);
    assert_eq!(coordinator.classic_sync(&old, 2, &[]), Ok(vec![0]));
    assert_eq!(coordinator.classic_heartbeat(&old, 2), ErrorCode::None);
    assert_eq!(answer(&coordinator.heartbeat(request("new", 2))), (2, Some(vec![1])));
    assert_eq!(coordinator.state(), ("Stable", 2, 2));
    coordinator.check_replay();

    let written = coordinator.log.len();
    coordinator.heartbeat(request("new", -1));
    assert_eq!(types(&coordinator.log[written..]), [-8, -8, -7, -7, -6, -5, -5, -4, -3, 2]);
    assert!(coordinator.shard.consumer_group(GROUP).is_none());
    assert_eq!(coordinator.classic_heartbeat(&old, 2), ErrorCode::RebalanceInProgress);
    let joined = coordinator.classic_join(&old, &[0]);
    assert_eq!((joined.generation_id, joined.leader), (3, old.clone()));
    let assigned = assignment_of(&[0, 1], None);
    assert_eq!(coordinator.classic_sync(&old, 3, &[(&old, assigned)]), Ok(vec![0, 1]));
}

#[test]
fn a_group_that_is_too_large_for_one_record_stays_a_consumer_group() {
    let mut coordinator = Coordinator::with_topics(&[("t", 4)]);
    coordinator.heartbeat(join("new", &["t"]));
    // The records of these members fit into a batch one by one, but not together.
    let topics: Vec<_> = (0..2_500).map(|number| format!("{number:0>160}")).collect();
    let old = [(); 3].map(|()| {
        let member = coordinator.classic_join("", &[]).member_id;
        let joining = classic_join_of(&coordinator.image, &member, &topics, &Owned::new());
        assert_eq!(coordinator.join(joining).error_code, 0);
        member
    });
    coordinator.heartbeat(request("new", -1));
    assert_eq!(coordinator.group().members.len(), old.len());
    assert!(
        !types(&coordinator.log).contains(&2),
        "every-wait-ends: no batch has room for the classic group"
    );

    // It is downgraded once it is small enough.
    let members = old[1..].iter().map(|id| MemberIdentity { member_id: id.clone(), ..Default::default() });
    let leave =
        LeaveGroupRequest { group_id: GROUP.to_owned(), members: members.collect(), ..Default::default() };
    coordinator.send(GroupRequest::Leave(caller(), leave));
    assert!(coordinator.shard.classic_group(GROUP).is_some());
}

#[test]
fn a_group_in_its_first_rebalance_is_converted() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    let old = coordinator.classic_join("", &[]).member_id;
    let pending = coordinator.start_join(&old);
    assert_eq!(answer(&coordinator.heartbeat(join("new", &["t"]))).0, 2);
    assert_eq!(coordinator.joined(pending).error_code, ErrorCode::RebalanceInProgress.code());
    let joined = coordinator.classic_join(&old, &[]);
    assert_eq!((joined.error_code, joined.generation_id), (0, 2));
    assert_eq!(coordinator.classic_sync(&old, 2, &[]).map(|partitions| partitions.len()), Ok(1));
    coordinator.check_replay();
}

#[test]
fn a_group_that_cannot_be_converted_stays_as_it_is() {
    let upgrades = |upgrades| GroupConfig { upgrades, ..GroupConfig::default() };
    let small = GroupConfig { consumer_size_max: 1, ..GroupConfig::default() };
    let cases = [
        ("the policy forbids it", upgrades(false), None, ErrorCode::GroupIdNotFound),
        (
            "the assignor stores data of its own",
            upgrades(true),
            Some(b"data".as_slice()),
            ErrorCode::GroupIdNotFound,
        ),
        ("there is no room", small, None, ErrorCode::GroupMaxSizeReached),
    ];
    for (name, config, user_data, code) in cases {
        let (mut coordinator, old) = Coordinator::with_classic_group(config, user_data);
        let written = coordinator.log.len();
        assert_eq!(error(&coordinator.heartbeat(join("new", &["t"]))), code, "{name}");
        assert_eq!(coordinator.log.len(), written, "{name}");
        assert_eq!(coordinator.classic_heartbeat(&old, 1), ErrorCode::None, "{name}");
    }
}

#[test]
fn empty_groups_convert_both_ways() {
    let (mut coordinator, old) = Coordinator::with_classic_group(GroupConfig::default(), None);
    coordinator.pass(10_000);
    let written = coordinator.log.len();
    assert_eq!(answer(&coordinator.heartbeat(join("new", &["t"]))), (2, Some(vec![0, 1])));
    assert_eq!(types(&coordinator.log[written..]), [-2, 5, 3, 7, 6, 8]);
    coordinator.heartbeat(request("new", -1));
    assert_eq!(coordinator.state().0, "Empty");

    let written = coordinator.log.len();
    assert_eq!(coordinator.classic_join(&old, &[]).error_code, ErrorCode::UnknownMemberId.code());
    assert_eq!((coordinator.log.len(), coordinator.state().0), (written, "Empty"), "it was refused");
    assert_eq!(coordinator.classic_join("", &[]).error_code, ErrorCode::MemberIdRequired.code());
    assert!(coordinator.shard.classic_group(GROUP).is_some());
    coordinator.check_replay();
}

#[test]
fn classic_members_have_deadlines_too() {
    let (mut coordinator, old) = Coordinator::with_classic_group(GroupConfig::default(), None);
    coordinator.heartbeat(join("new", &["t"]));
    // The member sends heartbeats, but never rejoins.
    for _ in 0..6 {
        assert_eq!(coordinator.classic_heartbeat(&old, 1), ErrorCode::RebalanceInProgress);
        coordinator.heartbeat(request("new", 2));
        coordinator.pass(5_000);
    }
    assert_eq!(coordinator.classic_heartbeat(&old, 1), ErrorCode::UnknownMemberId);
    assert_eq!(answer(&coordinator.heartbeat(request("new", 2))), (3, Some(vec![0, 1])));

    // Another member joins, but never sends SyncGroup.
    let late = coordinator.classic_join("", &[]);
    assert_eq!(late.error_code, ErrorCode::MemberIdRequired.code());
    let generation = coordinator.classic_join(&late.member_id, &[]).generation_id;
    for _ in 0..6 {
        assert_ne!(coordinator.classic_heartbeat(&late.member_id, generation), ErrorCode::UnknownMemberId);
        coordinator.heartbeat(request("new", 3));
        coordinator.pass(5_000);
    }
    assert_eq!(coordinator.classic_heartbeat(&late.member_id, generation), ErrorCode::UnknownMemberId);
}

#[test]
fn a_bad_classic_request_gets_its_code() {
    let (mut coordinator, old) = Coordinator::with_classic_group(GroupConfig::default(), None);
    coordinator.heartbeat(join("new", &["t"]));
    let mut rejected = |change: fn(&mut JoinGroupRequest)| {
        let mut join = coordinator.joining("x", &[]);
        change(&mut join);
        ErrorCode::from_code(coordinator.join(join).error_code).unwrap()
    };
    assert_eq!(rejected(|join| join.session_timeout_ms = 1), ErrorCode::InvalidSessionTimeout);
    assert_eq!(
        rejected(|join| join.protocol_type = "connect".to_owned()),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        rejected(|join| join.protocols[0].name = "mine".to_owned()),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        rejected(|join| join.protocols[0].metadata = Bytes::new()),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(rejected(|join| join.group_instance_id = Some("i".to_owned())), ErrorCode::UnknownMemberId);
    assert_eq!(
        coordinator.classic_heartbeat("new", 2),
        ErrorCode::UnknownMemberId,
        "it speaks the new protocol"
    );
    assert_eq!(coordinator.classic_heartbeat(&old, 2), ErrorCode::IllegalGeneration);
    assert_eq!(coordinator.classic_sync(&old, 1, &[]), Err(ErrorCode::RebalanceInProgress));

    let named = |member: &str, instance: Option<&str>| MemberIdentity {
        member_id: member.to_owned(),
        group_instance_id: instance.map(str::to_owned),
        reason: None,
    };
    let members = vec![named("y", None), named("", Some("i")), named(&old, None)];
    let leave = LeaveGroupRequest { group_id: GROUP.to_owned(), members, ..LeaveGroupRequest::default() };
    let id = coordinator.send(GroupRequest::Leave(caller(), leave));
    let Some(GroupResponse::Leave(response)) = coordinator.responses.remove(&id) else { panic!("no answer") };
    let codes: Vec<i16> = response.members.iter().map(|member| member.error_code).collect();
    assert_eq!(codes, [ErrorCode::UnknownMemberId.code(), ErrorCode::UnknownMemberId.code(), 0]);
}

#[test]
fn a_static_client_may_start_again_with_the_other_protocol() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    coordinator.heartbeat(join_static("new", "i"));
    coordinator.heartbeat(join("other", &["t"]));
    let joining = coordinator.joining("", &[]);
    let joining = JoinGroupRequest { group_instance_id: Some("i".to_owned()), ..joining };
    let joined = coordinator.join(joining.clone());
    assert_eq!(joined.error_code, 0, "no member has to leave first");
    let id = coordinator.group().instances.get("i").cloned().unwrap();
    assert_eq!(id.as_ref(), joined.member_id);
    assert_eq!(answer(&coordinator.heartbeat(join_static("newer", "i"))).0, coordinator.state().2);

    // When the last KIP-848 client restarts with the classic protocol, the group becomes a classic group.
    coordinator.heartbeat(request("other", -1));
    let pending = coordinator.send(GroupRequest::Join(caller(), joining));
    assert!(coordinator.shard.consumer_group(GROUP).is_none());
    coordinator.pass(3_000);
    assert_eq!(coordinator.joined(pending).error_code, 0);
}

#[test]
fn a_conversion_survives_the_coordinator() {
    let (mut coordinator, old) = Coordinator::with_classic_group(GroupConfig::default(), None);
    coordinator.heartbeat(join("new", &["t"]));
    coordinator.classic_join(&old, &[0, 1]);
    coordinator.classic_sync(&old, 1, &[]).unwrap();
    coordinator.classic_join(&old, &[0]);
    assert_eq!(answer(&coordinator.heartbeat(request("new", 2))).1, Some(vec![1]));
    coordinator.heartbeat(request("new", -1));
    coordinator.fail_over();
    // No member is in the logged generation. Otherwise no member would rejoin and get the free partition.
    assert_eq!(coordinator.classic_heartbeat(&old, 2), ErrorCode::IllegalGeneration);
    let joined = coordinator.classic_join(&old, &[]);
    assert_eq!((joined.error_code, joined.leader), (0, old.clone()));

    // The KIP-848 client was only slow, and returns.
    assert_eq!(error(&coordinator.heartbeat(request("new", 2))), ErrorCode::UnknownMemberId);
    assert_eq!(error(&coordinator.heartbeat(join("new", &["t"]))), ErrorCode::None);
}
