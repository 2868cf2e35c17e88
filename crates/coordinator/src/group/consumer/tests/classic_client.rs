//! A classic client that revokes partitions incrementally, like `cooperative-sticky`. It can be the group
//! leader.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::join_group_response::JoinGroupResponseMember;
use klamm_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use klamm_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse,
};
use klamm_types::{Timestamp, TopicName};

use super::coordinator::{Coordinator, GROUP};
use super::mixed::{caller, classic_join_of, encode_assignment};
use super::simulation::{Fate, REQUEST_TIMEOUT_MS};
use crate::RequestId;
use crate::group::consumer::classic::embedded;
use crate::group::consumer::reconciliation::Owned;
use crate::group::{Caller, GroupRequest, GroupResponse};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Join,
    Sync,
    Heartbeat,
}

#[derive(Clone, Debug)]
pub(super) struct ClassicClient {
    instance: Option<String>,
    member: String,
    pub(super) names: Vec<String>,
    generation: i32,
    pub(super) owned: Owned,
    phase: Phase,
    /// The pending request.
    waiting: Option<RequestId>,
    /// The assignments that it computed as the leader.
    assignments: Vec<SyncGroupRequestAssignment>,
    /// The topics with their partition counts when it became the leader. If they change, it starts a
    /// rebalance.
    topics: Option<BTreeMap<String, usize>>,
    pub(super) next_at: Timestamp,
    pub(super) losses: u32,
}

impl ClassicClient {
    pub(super) fn new(instance: Option<String>, now: Timestamp) -> Self {
        Self {
            instance,
            member: String::new(),
            names: Vec::new(),
            generation: -1,
            owned: Owned::new(),
            phase: Phase::Join,
            waiting: None,
            assignments: Vec::new(),
            topics: None,
            next_at: now,
            losses: 0,
        }
    }

    pub(super) fn subscribe(&mut self, names: Vec<String>, now: Timestamp) {
        self.names = names;
        self.on_disconnect(now);
        self.phase = Phase::Join;
    }

    /// The connection was lost, so there will be no response.
    pub(super) fn on_disconnect(&mut self, now: Timestamp) {
        if self.waiting.take().is_some() && self.phase == Phase::Sync {
            self.phase = Phase::Join;
        }
        self.next_at = now;
    }

    pub(super) fn act(&mut self, coordinator: &mut Coordinator, fate: &Fate) {
        let now = coordinator.now;
        let Some(id) = self.waiting else {
            if fate.request_lost {
                return self.on_timeout(now);
            }
            self.waiting = Some(self.send(coordinator));
            return;
        };
        let Some(response) = coordinator.responses.remove(&id) else {
            // The response is still pending.
            self.next_at = now.plus_millis(100);
            return;
        };
        if fate.response_lost {
            return self.on_timeout(now);
        }
        self.waiting = None;
        self.losses = 0;
        let code = match response {
            GroupResponse::Join(response) => self.on_join(&coordinator.image, response),
            GroupResponse::Sync(response) => self.on_sync(&coordinator.image, &response),
            GroupResponse::Heartbeat(response) => {
                self.next_at = now.plus_millis(3_000);
                let image = &coordinator.image;
                let is_outdated =
                    self.topics.as_ref().is_some_and(|known| sizes(image, known.keys()) != *known);
                self.phase = if is_outdated { Phase::Join } else { Phase::Heartbeat };
                response.error_code
            }
            other => panic!("{other:?}"),
        };
        self.on_error(ErrorCode::from_code(code).unwrap(), now);
    }

    fn on_timeout(&mut self, now: Timestamp) {
        self.losses += 1;
        self.on_disconnect(now.plus_millis(REQUEST_TIMEOUT_MS));
    }

    fn on_error(&mut self, error: ErrorCode, now: Timestamp) {
        match error {
            ErrorCode::None | ErrorCode::MemberIdRequired => {}
            ErrorCode::RebalanceInProgress => self.phase = Phase::Join,
            ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration | ErrorCode::FencedInstanceId => {
                if error != ErrorCode::IllegalGeneration {
                    self.member.clear();
                }
                self.owned.clear();
                self.generation = -1;
                self.phase = Phase::Join;
            }
            ErrorCode::GroupMaxSizeReached => self.next_at = now.plus_millis(5_000),
            other => panic!("{other:?}"),
        }
        if self.phase != Phase::Heartbeat && error != ErrorCode::GroupMaxSizeReached {
            self.next_at = now;
        }
    }

    fn send(&self, coordinator: &mut Coordinator) -> RequestId {
        let (group_id, group_instance_id) = (GROUP.to_owned(), self.instance.clone());
        let (generation_id, member_id) = (self.generation, self.member.clone());
        let request = match self.phase {
            Phase::Join => {
                let request = classic_join_of(&coordinator.image, &self.member, &self.names, &self.owned);
                let request = JoinGroupRequest { session_timeout_ms: 45_000, group_instance_id, ..request };
                GroupRequest::Join(Caller { version: 9, ..caller() }, request)
            }
            Phase::Sync => {
                let request = SyncGroupRequest {
                    group_id,
                    generation_id,
                    member_id,
                    group_instance_id,
                    protocol_type: Some("consumer".to_owned()),
                    protocol_name: Some("cooperative-sticky".to_owned()),
                    assignments: self.assignments.clone(),
                };
                GroupRequest::Sync(caller(), request)
            }
            Phase::Heartbeat => {
                let request = HeartbeatRequest { group_id, generation_id, member_id, group_instance_id };
                GroupRequest::Heartbeat(caller(), request)
            }
        };
        coordinator.send(request)
    }

    fn on_join(&mut self, image: &MetadataImage, response: JoinGroupResponse) -> i16 {
        if response.error_code == ErrorCode::MemberIdRequired.code() {
            self.member = response.member_id;
        } else if response.error_code == 0 {
            self.member = response.member_id;
            self.generation = response.generation_id;
            self.phase = Phase::Sync;
            self.assignments.clear();
            self.topics = None;
            if response.leader == self.member {
                let mut names = BTreeSet::new();
                for member in &response.members {
                    names.extend(embedded::read_subscription(&member.metadata).unwrap().topics);
                }
                self.topics = Some(sizes(image, names.iter()));
                if !response.skip_assignment {
                    self.assignments = assign(image, &response.members);
                }
            }
        }
        response.error_code
    }

    fn on_sync(&mut self, image: &MetadataImage, response: &SyncGroupResponse) -> i16 {
        if response.error_code == 0 {
            let assignment = embedded::read_assignment(&response.assignment).unwrap();
            let topics = assignment.assigned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
            let assigned = embedded::partitions(image, topics);
            // Another member waits for the revoked partitions, so rejoin at once.
            let gives_back = !self.owned.is_subset(&assigned);
            self.phase = if gives_back { Phase::Join } else { Phase::Heartbeat };
            self.owned = assigned;
        } else {
            self.phase = Phase::Join;
        }
        response.error_code
    }
}

/// The partition count of each topic, or 0 if the topic does not exist.
fn sizes<'a>(image: &MetadataImage, names: impl Iterator<Item = &'a String>) -> BTreeMap<String, usize> {
    let size = |name: &String| image.topics.topic_by_name(&TopicName::new(name).unwrap());
    names.map(|name| (name.clone(), size(name).map_or(0, |topic| topic.partition_count()))).collect()
}

/// Members keep their partitions up to an equal share. The rest goes to the member with the fewest
/// partitions, but only after the previous owner has revoked them.
fn assign(image: &MetadataImage, members: &[JoinGroupResponseMember]) -> Vec<SyncGroupRequestAssignment> {
    let subscriptions: Vec<_> =
        members.iter().map(|member| embedded::read_subscription(&member.metadata).unwrap()).collect();
    let names: BTreeSet<&String> =
        subscriptions.iter().flat_map(|subscription| &subscription.topics).collect();
    let topics = sizes(image, names.into_iter());
    let share = topics.values().sum::<usize>().div_ceil(members.len());
    let mut assigned = vec![BTreeMap::<String, Vec<i32>>::new(); members.len()];
    let mut loads = vec![0; members.len()];
    let has = |member: usize, name: &String, partition: i32| {
        let owned = &subscriptions[member].owned_partitions;
        owned.iter().any(|topic| topic.topic == *name && topic.partitions.contains(&partition))
    };
    for (name, size) in &topics {
        for partition in 0..i32::try_from(*size).unwrap() {
            let owner = (0..members.len()).find(|member| has(*member, name, partition));
            let subscribers =
                (0..members.len()).filter(|member| subscriptions[*member].topics.contains(name));
            let stays =
                owner.filter(|owner| loads[*owner] < share && subscriptions[*owner].topics.contains(name));
            let taker = stays.or_else(|| subscribers.min_by_key(|member| loads[*member])).unwrap();
            loads[taker] += 1;
            if owner.is_none_or(|owner| owner == taker) {
                assigned[taker].entry(name.clone()).or_default().push(partition);
            }
        }
    }
    let assignment = |(member, assigned): (&JoinGroupResponseMember, _)| SyncGroupRequestAssignment {
        member_id: member.member_id.clone(),
        assignment: encode_assignment(assigned, None::<Bytes>),
    };
    members.iter().zip(assigned).map(assignment).collect()
}
