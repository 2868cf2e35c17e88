//! Simulates consumers on an unreliable network. Requests arrive late, twice, out of order or never, and
//! consumers and coordinators fail. Safety is checked after every step. Once the faults stop, the group must
//! become stable.

use std::collections::BTreeMap;

use klamm_protocol::messages::OffsetCommitRequest;
use klamm_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use klamm_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use klamm_types::Timestamp;
use proptest::prelude::*;

use super::super::super::GroupRecord;
use super::super::super::test_shard::LogEntry;
use super::*;

const SESSION_MS: i32 = 6_000;
const REBALANCE_MS: i32 = 8_000;
const HEARTBEAT_MS: i64 = 2_000;
const PARTITIONS: u8 = 4;
const SIZE_MAX: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// Delivers a request, not necessarily the oldest.
    Deliver(usize),
    /// Delivers a request that will arrive again.
    Duplicate(usize),
    Lose(usize),
    /// Delivers a request whose records cannot be appended.
    FailAppend(usize),
    /// The next response is lost.
    LoseResponse,
    Wait(i64),
    Commit(usize),
    Leave(usize),
    ChangeTopics(usize),
    /// A consumer crashes and restarts with only its configuration.
    Restart(usize),
    FailOver,
}

fn event() -> impl Strategy<Value = Event> {
    let any_packet = || 0..6usize;
    let any_consumer = || 0..SIZE_MAX;
    prop_oneof![
        30 => any_packet().prop_map(Event::Deliver),
        20 => (1..4_000i64).prop_map(Event::Wait),
        6 => any_packet().prop_map(Event::Duplicate),
        3 => any_packet().prop_map(Event::Lose),
        3 => any_packet().prop_map(Event::FailAppend),
        3 => Just(Event::LoseResponse),
        6 => any_consumer().prop_map(Event::Commit),
        2 => any_consumer().prop_map(Event::Leave),
        2 => any_consumer().prop_map(Event::ChangeTopics),
        3 => any_consumer().prop_map(Event::Restart),
        1 => Just(Event::FailOver),
    ]
}

#[derive(Clone, PartialEq, Debug)]
enum Phase {
    Join,
    /// The leader has the ids of all members.
    Sync(Vec<String>),
    Member,
}

/// A consumer that behaves like real clients, with one request at a time.
struct Consumer {
    client: Client,
    /// The version of JoinGroup. Version 3 has no separate step to get a member id.
    version: i16,
    phase: Phase,
    /// The pending request, and its timeout.
    waiting: Option<(u64, Timestamp)>,
    /// When the consumer sends its next request.
    due: Timestamp,
    owned: Vec<u8>,
}

struct Packet {
    consumer: usize,
    sequence: u64,
    request: GroupRequest,
}

struct World {
    test: TestShard,
    consumers: Vec<Consumer>,
    network: Vec<Packet>,
    requests_sent: u64,
    /// The consumer and sequence of each request that has arrived.
    arrived: BTreeMap<RequestId, (usize, u64)>,
    loses_response: bool,
    /// Numbers the coordinators, since a generation may occur again with the next one.
    coordinator: u32,
    leaders: BTreeMap<(u32, i32), String>,
    next_offset: i64,
    committed: BTreeMap<i32, i64>,
}

impl World {
    fn new() -> Self {
        let config = GroupConfig { classic_size_max: SIZE_MAX, ..GroupConfig::default() };
        let consumer = |number| {
            let instance = (number == 0).then(|| "static".to_owned());
            Consumer {
                client: Client { instance, ..Client::new() },
                version: if number == 1 { 3 } else { 9 },
                phase: Phase::Join,
                waiting: None,
                due: Timestamp(0),
                owned: Vec::new(),
            }
        };
        Self {
            test: TestShard::new(config),
            consumers: (0..SIZE_MAX).map(consumer).collect(),
            network: Vec::new(),
            requests_sent: 0,
            arrived: BTreeMap::new(),
            loses_response: false,
            coordinator: 0,
            leaders: BTreeMap::new(),
            next_offset: 1,
            committed: BTreeMap::new(),
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Deliver(at) => self.deliver(at),
            Event::Duplicate(at) if !self.network.is_empty() => {
                let packet = &self.network[at % self.network.len()];
                let (consumer, request) = (packet.consumer, packet.request.clone());
                // The response to the duplicate is ignored.
                self.network.push(Packet { consumer, sequence: 0, request });
                self.deliver(at);
            }
            Event::Lose(at) if !self.network.is_empty() => drop(self.network.remove(at % self.network.len())),
            Event::FailAppend(at) if !self.network.is_empty() => {
                let packet = self.network.remove(at % self.network.len());
                self.test.request_with_failing_append(packet.request);
            }
            Event::LoseResponse => self.loses_response = true,
            Event::Wait(millis) => self.test.advance(millis),
            Event::Commit(at) => self.commit(at),
            Event::Leave(at) => {
                let request = self.consumers[at].client.leave();
                self.post(at, request, 0);
                self.consumers[at].start_over();
            }
            Event::ChangeTopics(at) => {
                let client = &mut self.consumers[at].client;
                client.topics = if client.topics == ["t"] { vec!["t", "u"] } else { vec!["t"] };
                self.consumers[at].join_again(self.test.now);
            }
            Event::Restart(at) => self.consumers[at].start_over(),
            Event::FailOver => {
                self.test.fail_over();
                self.arrived.clear();
                self.coordinator += 1;
            }
            Event::Duplicate(_) | Event::Lose(_) | Event::FailAppend(_) => {}
        }
        self.collect_responses();
        for at in 0..self.consumers.len() {
            self.act(at);
        }
        self.check();
    }

    fn post(&mut self, consumer: usize, request: GroupRequest, sequence: u64) {
        self.network.push(Packet { consumer, sequence, request });
    }

    fn deliver(&mut self, at: usize) {
        if self.network.is_empty() {
            return;
        }
        let packet = self.network.remove(at % self.network.len());
        let offsets = match &packet.request {
            GroupRequest::CommitOffsets(_, request) => request.topics[0].partitions.clone(),
            _ => Vec::new(),
        };
        let id = self.test.send(packet.request);
        if let [offset] = offsets.as_slice() {
            let response = self.test.response(id).expect("commits are answered at once");
            if error_of(&response) == ErrorCode::None {
                self.committed.insert(offset.partition_index, offset.committed_offset);
            }
            return;
        }
        self.arrived.insert(id, (packet.consumer, packet.sequence));
    }

    fn collect_responses(&mut self) {
        for (id, response) in self.test.take_responses() {
            let Some((at, sequence)) = self.arrived.remove(&id) else { continue };
            self.check_response(&response);
            let expected = self.consumers[at].waiting.is_some_and(|(waiting, _)| waiting == sequence);
            if expected && !std::mem::take(&mut self.loses_response) {
                self.consumers[at].waiting = None;
                self.consumers[at].receive(response, self.test.now);
            }
        }
    }

    /// Sends the consumer's next request, if it is due.
    fn act(&mut self, at: usize) {
        let now = self.test.now;
        let consumer = &mut self.consumers[at];
        match consumer.waiting {
            Some((_, until)) if until > now => return,
            // The request timed out, as on a dead connection.
            Some(_) => consumer.join_again(now),
            None if consumer.due > now => return,
            None => {}
        }
        let request = consumer.next_request();
        self.requests_sent += 1;
        let patience = if consumer.phase == Phase::Join { i64::from(REBALANCE_MS) + 5_000 } else { 5_000 };
        consumer.waiting = Some((self.requests_sent, now.plus_millis(patience)));
        self.post(at, request, self.requests_sent);
    }

    fn commit(&mut self, at: usize) {
        let client = &self.consumers[at].client;
        let partition = OffsetCommitRequestPartition {
            partition_index: i32::try_from(at).unwrap(),
            committed_offset: self.next_offset,
            ..OffsetCommitRequestPartition::default()
        };
        self.next_offset += 1;
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![partition],
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: client.generation,
            member_id: client.id.clone(),
            group_instance_id: client.instance.clone(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        self.post(at, GroupRequest::CommitOffsets(caller(9), request), 0);
    }

    /// Checks `assignment-committed-first`: one leader per generation, and every assignment is in the log.
    fn check_response(&mut self, response: &GroupResponse) {
        match response {
            GroupResponse::Join(join) if !join.members.is_empty() && !join.skip_assignment => {
                let generation = (self.coordinator, join.generation_id);
                let leader = self.leaders.entry(generation).or_insert_with(|| join.member_id.clone());
                assert_eq!(*leader, join.member_id, "two leaders in {generation:?}");
            }
            GroupResponse::Sync(sync) if !sync.assignment.is_empty() => {
                let record = self.test.log.iter().rev().find_map(|entry| match entry {
                    LogEntry::Record(_, record) => match record.as_ref() {
                        GroupRecord::ClassicGroup { value, .. } => value.as_ref(),
                        _ => None,
                    },
                    LogEntry::EndTransaction(..) => None,
                });
                let members = &record.expect("a group with assignments is stored").members;
                assert!(members.iter().any(|member| member.assignment == sync.assignment));
            }
            _ => {}
        }
    }

    fn check(&self) {
        let Some(group) = self.test.shard.classic_group(GROUP) else { return };
        // `group-bounded-and-stable`: the group does not exceed its maximum size.
        if matches!(group.state, State::CompletingRebalance | State::Stable) {
            assert!(group.members.len() <= SIZE_MAX);
        }
        // `committed-offsets-stay`: acknowledged offsets do not change.
        let topic = OffsetFetchRequestTopics {
            name: "t".into(),
            partition_indexes: self.committed.keys().copied().collect(),
            ..OffsetFetchRequestTopics::default()
        };
        let fetch = OffsetFetchRequestGroup {
            group_id: GROUP.into(),
            topics: Some(vec![topic]),
            ..OffsetFetchRequestGroup::default()
        };
        let fetched = self.test.shard.fetch_offsets(&self.test.image, &fetch, true);
        let fetched = fetched.topics[0].partitions.iter().map(|partition| partition.committed_offset);
        assert!(fetched.eq(self.committed.values().copied()), "an acknowledged offset has changed");
    }

    /// Delivers every request at once and in order, for `millis`.
    fn run_without_faults(&mut self, millis: i64) {
        self.loses_response = false;
        let end = self.test.now.plus_millis(millis);
        while self.test.now < end {
            while !self.network.is_empty() {
                self.apply(Event::Deliver(0));
            }
            self.apply(Event::Wait(200));
        }
    }

    fn assert_at_rest(&self) {
        let group = self.test.classic(GROUP);
        assert_eq!(group.state, State::Stable);
        assert_eq!(group.members.len(), self.consumers.len());
        let mut owned: Vec<u8> = Vec::new();
        for consumer in &self.consumers {
            assert_eq!((&consumer.phase, consumer.client.generation), (&Phase::Member, group.generation));
            owned.extend(&consumer.owned);
        }
        owned.sort_unstable();
        assert_eq!(owned, (0..PARTITIONS).collect::<Vec<_>>(), "each partition has one owner");
    }
}

impl Consumer {
    fn start_over(&mut self) {
        self.client.id.clear();
        self.client.generation = -1;
        self.phase = Phase::Join;
        self.waiting = None;
        self.owned.clear();
    }

    fn join_again(&mut self, now: Timestamp) {
        self.phase = Phase::Join;
        self.waiting = None;
        self.due = now;
        self.owned.clear();
    }

    fn next_request(&self) -> GroupRequest {
        match &self.phase {
            Phase::Join => {
                let request = JoinGroupRequest {
                    session_timeout_ms: SESSION_MS,
                    rebalance_timeout_ms: REBALANCE_MS,
                    ..self.client.join_request()
                };
                GroupRequest::Join(caller(self.version), request)
            }
            Phase::Sync(members) => {
                let GroupRequest::Sync(caller, mut request) = self.client.sync(&[]) else { unreachable!() };
                let share =
                    |at: usize| (0..PARTITIONS).filter(move |p| usize::from(*p) % members.len() == at);
                let assignments = members.iter().enumerate().map(|(at, id)| SyncGroupRequestAssignment {
                    member_id: id.clone(),
                    assignment: share(at).collect(),
                });
                request.assignments = assignments.collect();
                GroupRequest::Sync(caller, request)
            }
            Phase::Member => self.client.heartbeat(),
        }
    }

    fn receive(&mut self, response: GroupResponse, now: Timestamp) {
        self.due = now;
        match (error_of(&response), response) {
            (ErrorCode::None, GroupResponse::Join(join)) => {
                self.client.id = join.member_id;
                self.client.generation = join.generation_id;
                let members = join.members.into_iter().map(|member| member.member_id);
                self.phase = Phase::Sync(if join.skip_assignment { Vec::new() } else { members.collect() });
            }
            (ErrorCode::MemberIdRequired, GroupResponse::Join(join)) => self.client.id = join.member_id,
            (ErrorCode::None, GroupResponse::Sync(sync)) => {
                self.owned = sync.assignment.to_vec();
                self.phase = Phase::Member;
            }
            (ErrorCode::None, _) => self.due = now.plus_millis(HEARTBEAT_MS),
            // A real client stops with these errors, and is restarted later.
            (ErrorCode::FencedInstanceId | ErrorCode::GroupMaxSizeReached, _) => {
                self.start_over();
                self.due = now.plus_millis(1_000);
            }
            (ErrorCode::UnknownMemberId | ErrorCode::IllegalGeneration, _) => self.start_over(),
            (ErrorCode::RebalanceInProgress, _) => self.join_again(now),
            (error, response) => panic!("{error}: {response:?}"),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_group_survives_all_faults_and_comes_to_rest(events in prop::collection::vec(event(), 1..150)) {
        let mut world = World::new();
        for event in events {
            world.apply(event);
        }
        // Members without a client stay until their session or sync timeout. Each removal starts a rebalance.
        world.run_without_faults(i64::from(2 * (SESSION_MS + REBALANCE_MS)));
        world.assert_at_rest();
        let generation = world.test.classic(GROUP).generation;
        world.run_without_faults(20_000);
        world.assert_at_rest();
        prop_assert_eq!(world.test.classic(GROUP).generation, generation, "nothing changed, yet the group moved");
    }
}
