//! A coordinator with a Streams group, which checks the invariants after every heartbeat, and requests for
//! it.

mod assignment;
mod members;
mod offsets;
mod simulation;
mod topologies;

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use klamm_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::record::{Role, Task, Tasks, listed_tasks, task_list};
use super::topology::layout::Layout;
use super::{StreamsConfig, StreamsGroup};
use crate::Shard;
use crate::group::StreamsHeartbeatOutcome;
use crate::group::consumer::tests::coordinator::{Coordinator, GROUP, types};
use crate::group::test_shard::caller;
use crate::group::{GroupConfig, GroupRecord, GroupRequest, GroupResponse, GroupShard};

type Request = StreamsGroupHeartbeatRequest;
type Response = StreamsGroupHeartbeatResponse;

struct Test {
    coordinator: Coordinator,
    version: i16,
}

impl Test {
    /// A coordinator that assigns tasks without delay.
    fn new(topics: &[(&str, i32)]) -> Self {
        let mut streams = StreamsConfig::default();
        streams.defaults.initial_rebalance_delay_ms = 0;
        streams.defaults.assignment_interval_ms = 0;
        Self::with_config(streams, topics)
    }

    fn with_config(streams: StreamsConfig, topics: &[(&str, i32)]) -> Self {
        let mut coordinator = Coordinator::new(GroupConfig { streams, ..GroupConfig::default() });
        for (name, partitions) in topics {
            coordinator.grow_topic(name, *partitions);
        }
        Self { coordinator, version: 1 }
    }

    /// Creates a coordinator with the topics of [`counting`].
    fn counting(partitions: i32) -> Self {
        Self::new(&[("in", partitions), ("store", partitions)])
    }

    fn call(&mut self, request: GroupRequest) -> GroupResponse {
        let id = self.coordinator.send(request);
        self.coordinator.responses.remove(&id).expect("the request is answered at once")
    }

    fn outcome(&mut self, request: Request) -> StreamsHeartbeatOutcome {
        let written = self.coordinator.log.len();
        let response = self.call(GroupRequest::StreamsHeartbeat(caller(self.version), Box::new(request)));
        let GroupResponse::StreamsHeartbeat(outcome) = response else { panic!("{response:?}") };
        if outcome.response.error_code != 0 {
            assert_eq!(self.coordinator.log.len(), written, "a rejected heartbeat has written records");
        } else if outcome.response.member_epoch > 0 {
            self.check_invariants();
        }
        *outcome
    }

    /// Sends a heartbeat that must succeed.
    fn send(&mut self, request: Request) -> Response {
        let response = self.outcome(request).response;
        assert_eq!(response.error_code, 0, "{response:?}");
        assert!(response.status.is_some(), "the client would keep its earlier statuses");
        response
    }

    fn error(&mut self, request: Request) -> ErrorCode {
        ErrorCode::from_code(self.outcome(request).response.error_code).unwrap()
    }

    /// A heartbeat in which `member` reports all its assigned tasks as owned.
    fn confirm(&mut self, member: &str) -> Response {
        let assignment = self.group().assignment(member);
        self.send(owning(member, assignment.epoch, &assignment.assigned))
    }

    fn settle(&mut self) {
        for _ in 0..4 {
            for member in self.group().members.keys() {
                self.confirm(member);
            }
        }
        assert_eq!(self.group().state_name(), "Stable");
    }

    fn group(&self) -> StreamsGroup {
        self.coordinator.shard.streams_group(GROUP).cloned().unwrap_or_default()
    }

    /// The types of the records that `action` writes.
    fn written(&mut self, action: impl FnOnce(&mut Self)) -> Vec<i16> {
        let start = self.coordinator.log.len();
        action(self);
        types(&self.coordinator.log[start..])
    }

    fn check_invariants(&self) {
        let group = self.group();
        assert!(group.assignment_epoch() <= group.epoch(), "group-epochs-in-order");
        let mut active = BTreeSet::new();
        let mut hosted = BTreeSet::new();
        for (id, member) in group.members.iter() {
            let assignment = group.assignment(id);
            assert!(assignment.epoch <= group.assignment_epoch(), "group-epochs-in-order: {id}");
            for (task, _) in assignment.held().filter(|(_, role)| *role == Role::Active) {
                assert!(active.insert(task.clone()), "one-owner-per-task: {task:?}");
            }
            for task in assignment.held().map(|(task, _)| task.clone()).collect::<BTreeSet<_>>() {
                assert!(hosted.insert((&member.process_id, task)), "one-copy-per-process: {id}");
            }
        }
        let layout = Layout::new(group.topology.as_ref().unwrap(), &self.coordinator.image);
        let mut targets = group.targets.values().flat_map(|target| target.keys());
        assert!(targets.all(|task| layout.has(task)), "tasks-need-their-topics");
        if group.state_name() == "Stable" {
            let tasks: i32 = layout.tasks.values().sum();
            assert_eq!(active.len(), usize::try_from(tasks).unwrap(), "stable-group-runs-all-tasks");
        }
    }

    /// Checks `group-replay-matches`, with records that were encoded and decoded.
    fn check_replay(&self) {
        let stored =
            |shard: &GroupShard| format!("{:?}", shard.streams_group(GROUP).map(StreamsGroup::stored));
        let again = |record: &GroupRecord| {
            let (key, value) = GroupShard::encode(record);
            GroupShard::decode(&key, value.as_deref()).unwrap().unwrap()
        };
        for log in [&self.coordinator.log, &self.coordinator.compacted_log()] {
            let log: Vec<GroupRecord> = log.iter().map(again).collect();
            assert_eq!(stored(&self.coordinator.replayed(&log)), stored(&self.coordinator.shard));
        }
    }
}

fn internal(name: &str) -> TopicInfo {
    TopicInfo { name: name.to_owned(), ..TopicInfo::default() }
}

/// A subtopology with lists of topics, each separated by spaces: sources, repartition sources, sinks,
/// changelogs.
fn subtopology(id: &str, [sources, repartition, sinks, changelogs]: [&str; 4]) -> Subtopology {
    Subtopology {
        subtopology_id: id.to_owned(),
        source_topics: sources.split_whitespace().map(str::to_owned).collect(),
        repartition_source_topics: repartition.split_whitespace().map(internal).collect(),
        repartition_sink_topics: sinks.split_whitespace().map(str::to_owned).collect(),
        state_changelog_topics: changelogs.split_whitespace().map(internal).collect(),
        ..Subtopology::default()
    }
}

/// One subtopology, which reads `in` and has the changelog `store`.
fn counting() -> Vec<Subtopology> {
    vec![subtopology("0", ["in", "", "", "store"])]
}

fn beat(member: &str, member_epoch: i32) -> Request {
    Request { group_id: GROUP.to_owned(), member_id: member.to_owned(), member_epoch, ..Request::default() }
}

fn owning(member: &str, epoch: i32, tasks: &Tasks) -> Request {
    let entry = |id: &Arc<str>, partitions| TaskIds { subtopology_id: id.to_string(), partitions };
    let [active_tasks, standby_tasks, warmup_tasks] =
        Role::ALL.map(|role| Some(task_list(tasks, role, entry)));
    Request { active_tasks, standby_tasks, warmup_tasks, ..beat(member, epoch) }
}

/// The first letter of `member` is its process.
fn join_with(member: &str, subtopologies: Vec<Subtopology>) -> Request {
    Request {
        rebalance_timeout_ms: 30_000,
        process_id: Some(member[..1].to_owned()),
        topology: Some(Topology { epoch: 0, subtopologies }),
        ..owning(member, 0, &Tasks::new())
    }
}

fn join(member: &str) -> Request {
    join_with(member, counting())
}

fn task(partition: i32) -> Task {
    Task { subtopology: "0".into(), partition }
}

fn tasks(active: &[i32], standby: &[i32]) -> Tasks {
    let active = active.iter().map(|partition| (task(*partition), Role::Active));
    active.chain(standby.iter().map(|partition| (task(*partition), Role::Standby))).collect()
}

/// The tasks in a response, if it has any lists.
fn received(response: &Response) -> Option<Tasks> {
    let mut tasks = Tasks::new();
    let lists = [&response.active_tasks, &response.standby_tasks, &response.warmup_tasks];
    for (role, list) in Role::ALL.into_iter().zip(lists) {
        for ids in list.as_ref()? {
            tasks.extend(listed_tasks(&ids.subtopology_id, &ids.partitions).map(|task| (task, role)));
        }
    }
    Some(tasks)
}

fn statuses(response: &Response) -> Vec<i8> {
    response.status.iter().flatten().map(|status| status.status_code).collect()
}
