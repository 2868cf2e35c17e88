//! All parts together, their faults, and the checks at the end of a run.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_coordinator::Shard;
use klamm_coordinator::group::{
    GroupConfig, GroupQuery, GroupRequest, GroupResponse, GroupShard, ShareGroupConfig, ShareQuery,
    ShareRequest, ShareResponse,
};
use klamm_coordinator::share::partition::{Delays, PartitionConfig};
use klamm_coordinator::share::state::{ShareShard, StateConfig, StateOperation};
use klamm_types::{Offset, PartitionId};

use super::changes::Change;
use super::history::{History, key};
use super::leader::Leader;
use super::log::{BATCH_RECORDS_MAX, Kind, Log, OFFSETS_MAX};
use super::member::{HEARTBEAT_INTERVAL_MS, Member};
use super::network::{DELAY_MAX_MS, MemberId, Message, Network, StateRequest, StateSender};
use super::replicated::{GROUP, PARTITIONS, Replicated, TOPIC_ID};

const STEP_MS: i64 = 10;
const FAULTS_MS: i64 = 20_000;
const SESSION_TIMEOUT_MS: i32 = 1200;
const SNAPSHOT_INTERVAL_MS: i64 = 1500;
/// How long the share coordinator remembers a deletion.
const DELETION_FENCE_MS: i64 = 300_000;

/// A bug in the simulated service, which shows that the checks find it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Flaw {
    ConfirmsBeforeWrite,
    DropsDeadLetters,
    DeliversAborted,
    IgnoresHeaders,
}

/// What leaders and their models see.
pub(crate) struct Environment {
    pub(crate) network: Network,
    pub(crate) log: Log,
    pub(crate) config: PartitionConfig,
    /// `share.auto.offset.reset`
    pub(crate) starts_at_latest: bool,
    pub(crate) history: History,
    pub(crate) flaw: Option<Flaw>,
}

pub(crate) struct World {
    env: Environment,
    groups: Replicated<GroupShard, Option<MemberId>>,
    states: Replicated<ShareShard, StateRequest>,
    changes: Vec<Change>,
    /// All leaders that the partition has had. The last one is the current leader.
    leaders: Vec<Leader>,
    members: Vec<Member>,
    /// No member starts before this time, so that an administrator finds the group empty.
    empty_until: i64,
}

impl World {
    pub(crate) fn new(seed: u64, flaw: Option<Flaw>) -> Self {
        let mut network = Network::new(seed);
        let share = ShareGroupConfig {
            session_timeout_ms: SESSION_TIMEOUT_MS,
            heartbeat_interval_ms: HEARTBEAT_INTERVAL_MS,
            assignment_interval_ms: 100,
            state_change_timeout_ms: 1000,
            ..ShareGroupConfig::default()
        };
        let groups = GroupShard::new(Arc::new(GroupConfig { share, ..GroupConfig::default() }));
        let states = ShareShard::new(StateConfig {
            updates_per_snapshot: 20,
            snapshot_interval_ms: SNAPSHOT_INTERVAL_MS,
        });
        let mut log = Log::default();
        log.reads_committed = network.random.one_in(2);
        let mut history = History::default();
        history.has_dead_letter_topic = network.random.one_in(2);
        let config = random_config(&mut network, history.has_dead_letter_topic);
        Self {
            groups: Replicated::new(&mut network, groups),
            states: Replicated::new(&mut network, states),
            changes: Vec::new(),
            leaders: vec![Leader::new(1, network.new_id())],
            members: Vec::new(),
            empty_until: 0,
            env: Environment {
                starts_at_latest: network.random.one_in(2),
                network,
                log,
                config,
                history,
                flaw,
            },
        }
    }

    /// Returns how often each kind of event has happened.
    pub(crate) fn run(mut self) -> BTreeMap<&'static str, u64> {
        self.run_for(FAULTS_MS);
        self.env.network.has_faults = false;
        self.empty_until = 0;
        self.env.log.end_transaction(&mut self.env.network);
        self.on_changed();
        self.run_for(DELAY_MAX_MS);
        // A leader learns of a reset by its next write.
        self.env.log.append(&mut self.env.network, Kind::Data);
        self.on_changed();
        self.run_until("Q-8: records stay unfinished", |world| {
            let summary = world.states.committed.summary(&key(0));
            summary.is_some_and(|summary| summary.start_offset == Some(Offset(world.env.log.end())))
        });
        self.stop_members(i64::MAX);
        self.run_until("Q-7: the log of the states is not pruned", |world| {
            world.states.log_len() <= PARTITIONS.try_into().unwrap()
        });
        self.run_until("Q-7: a deleted group leaves state", |world| {
            world.groups.request(&mut world.env.network, None, GroupRequest::DeleteGroup(GROUP.into()));
            (0..PARTITIONS).all(|partition| world.states.committed.state(&key(partition)).is_none())
        });
        self.env.network.time += DELETION_FENCE_MS;
        self.run_until("Q-7: a deleted group leaves records", |world| world.states.log_len() == 0);
        self.env.network.events
    }

    fn run_for(&mut self, millis: i64) {
        (0..millis / STEP_MS).for_each(|_| self.step());
    }

    fn run_until(&mut self, failure: &str, is_reached: impl Fn(&mut Self) -> bool) {
        let deadline = self.env.network.time + 120_000;
        while !is_reached(self) {
            assert!(
                self.env.network.time < deadline,
                "{failure}: {:?}",
                self.states.committed.state(&key(0))
            );
            self.run_for(100);
        }
    }

    fn step(&mut self) {
        self.env.network.time += STEP_MS;
        self.leaders.iter_mut().for_each(|leader| leader.on_time(&mut self.env));
        let network = &mut self.env.network;
        let leader = self.leaders.last().unwrap().epoch;
        if self.members.len() < 3 && network.time >= self.empty_until && network.random.one_in(10) {
            self.members.push(Member::new(network.new_id(), leader));
        }
        self.members.iter_mut().for_each(|member| member.on_time(network, leader));
        self.changes.retain_mut(|change| change.on_time(network));
        self.groups.on_time(network);
        self.states.on_time(network);
        if network.has_faults {
            self.change_log();
            self.inject_fault();
        }
        while let Some(message) = self.env.network.receive() {
            self.on_message(message);
        }
        while !self.env.network.fails(3) && self.commit_group_step() {}
        while !self.env.network.fails(3) && self.commit_state_step() {}
        self.states.prune(self.states.committed.prunable_to());
    }

    fn change_log(&mut self) {
        let Environment { network, log, .. } = &mut self.env;
        let has_room = log.end() + 3 * BATCH_RECORDS_MAX < OFFSETS_MAX;
        match network.below(600) {
            0..18 if has_room => log.append(network, Kind::Data),
            18..24 if has_room => log.append(network, Kind::Undecided),
            24..30 => log.end_transaction(network),
            30..33 => log.compact(network),
            33 => log.delete_records(network),
            _ => return,
        }
        self.on_changed();
    }

    fn on_changed(&mut self) {
        self.leaders.iter_mut().for_each(|leader| leader.on_changed(&mut self.env));
    }

    fn inject_fault(&mut self) {
        let network = &mut self.env.network;
        match network.below(1000) {
            0..3 => {
                let old = self.leaders.last_mut().unwrap();
                old.is_deposed = true;
                let new = Leader::new(old.epoch + 1, network.new_id());
                self.leaders.retain(|_| network.random.one_in(2));
                self.leaders.push(new);
            }
            3..7 => self.fail_over_states(),
            7..10 => self.fail_over_groups(),
            10..15 if !self.members.is_empty() => self.members.remove(0).stop(network, true),
            15..17 => {
                self.env.config = random_config(network, self.env.history.has_dead_letter_topic);
                if self.env.config.delays.retry_backoff_ms == 0 {
                    self.env.history.end_backoffs();
                }
                self.on_changed();
            }
            17 => self.stop_members(self.env.network.time + 2000),
            18..80 if self.members.is_empty() => self.administer(),
            _ => {}
        }
    }

    fn stop_members(&mut self, until: i64) {
        self.empty_until = until;
        self.members.drain(..).for_each(|member| member.stop(&mut self.env.network, false));
    }

    fn administer(&mut self) {
        let network = &mut self.env.network;
        let offset = Offset((self.env.log.readable_end() - network.below(60)).max(0));
        let offsets = [(TOPIC_ID, [(PartitionId(0), Some(offset))].into())].into();
        let request = match network.below(3) {
            0 => GroupRequest::DeleteGroup(GROUP.into()),
            1 => GroupRequest::Share(GROUP.into(), ShareRequest::DeleteOffsets([TOPIC_ID].into())),
            _ => GroupRequest::Share(GROUP.into(), ShareRequest::AlterOffsets(offsets)),
        };
        self.groups.request(network, None, request);
    }

    fn fail_over_states(&mut self) {
        let replayed = self.states.fail_over(&mut self.env.network);
        for key in (0..PARTITIONS).map(key) {
            assert_eq!(replayed.state(&key), self.states.committed.state(&key), "Q-5");
            assert_eq!(replayed.summary(&key), self.states.committed.summary(&key), "Q-5");
        }
    }

    fn fail_over_groups(&mut self) {
        let replayed = self.groups.fail_over(&mut self.env.network);
        let context = self.groups.context(&mut self.env.network);
        for query in [ShareQuery::Describe, ShareQuery::Partitions] {
            let query = GroupQuery::Share(GROUP.into(), query);
            assert_eq!(
                replayed.query(&context, query.clone()),
                self.groups.committed.query(&context, query),
                "Q-5"
            );
        }
        // The old coordinator may have crashed, or may go on with its changes.
        self.changes.retain(|_| self.env.network.random.one_in(2));
    }

    fn commit_group_step(&mut self) -> bool {
        let network = &mut self.env.network;
        let Some((id, response)) = self.groups.commit_next() else { return false };
        if let GroupResponse::Share(
            ShareResponse::Begun(Ok(change)) | ShareResponse::Heartbeat(_, Some(change)),
        ) = &response
        {
            self.changes.push(Change::new(network, Arc::clone(change)));
        }
        // The response may be lost. It is never late, since a member does not read a connection that it has
        // given up.
        if let Some(member) = self.members.iter_mut().find(|member| Some(member.id) == id)
            && !network.fails(15)
        {
            member.on_heartbeat_response(&response);
        }
        true
    }

    fn commit_state_step(&mut self) -> bool {
        let Some((request, result)) = self.states.commit_next() else { return false };
        let Environment { network, history, log, .. } = &mut self.env;
        if request.partition == 0 && result.is_ok() {
            history.on_committed(network, &request, &self.states.committed, log);
        }
        let is_initialization = matches!(request.operation, StateOperation::Initialize { .. });
        if is_initialization
            && result.is_err()
            && self.states.committed.state(&key(request.partition)).is_none()
        {
            network.count("initialization after deletion");
        }
        network.send(Message::StateResponse(request, result));
        true
    }

    fn on_message(&mut self, message: Message) {
        let env = &mut self.env;
        let mut leaders = self.leaders.iter_mut();
        match message {
            Message::Group(member, request) => self.groups.request(&mut env.network, member, *request),
            Message::State(request) => {
                let operation = (key(request.partition), request.operation.clone());
                self.states.request(&mut env.network, request, operation);
            }
            Message::StateResponse(request, result) => match request.sender {
                StateSender::Read(load) | StateSender::Write(load, _) => {
                    if let Some(leader) = leaders.find(|leader| leader.load_id == load) {
                        leader.on_state_response(env, request.sender, result);
                    }
                }
                StateSender::Change(number) => {
                    if let Some(change) = self.changes.iter_mut().find(|change| change.number == number) {
                        change.on_response(&request, result.err(), &self.states.committed);
                    }
                }
            },
            Message::Leader(epoch, member, request) => {
                if let Some(leader) = leaders.find(|leader| leader.epoch == epoch) {
                    leader.on_request(env, member, request);
                }
            }
            Message::Fetched(id, ranges) => {
                if let Some(member) = self.members.iter_mut().find(|member| member.id == id) {
                    member.on_fetched(&mut env.network, &ranges);
                }
            }
            Message::DeadLetter(load, state_id, range) => {
                env.history.records(state_id).on_dead_letter(&range);
                env.network.count("dead letter");
                env.network.send(Message::DeadLetterWritten(load, range));
            }
            Message::DeadLetterWritten(load, range) => {
                if let Some(leader) = leaders.find(|leader| leader.load_id == load) {
                    leader.on_dead_letter_written(env, &range);
                }
            }
        }
    }
}

/// Small limits and short times, so that a run reaches them.
fn random_config(network: &mut Network, has_dead_letter_topic: bool) -> PartitionConfig {
    let mut sometimes = |millis| if network.random.one_in(3) { millis } else { 0 };
    let delays = Delays {
        retry_backoff_ms: sometimes(70),
        retry_backoff_max_ms: 400,
        delivery_delay_ms: sometimes(300),
        delivery_delay_max_ms: sometimes(2500),
    };
    PartitionConfig {
        lock_duration_ms: 300 + network.below(700),
        delivery_count_limit: (2 + network.below(6)).try_into().unwrap(),
        record_locks_max: 5 + network.random.below(40),
        member_locks_max: network.random.one_in(3).then(|| 1 + network.random.below(6)),
        has_dead_letter_topic,
        delays,
        waiting_records_max: if network.random.one_in(4) { 20 } else { 1000 },
    }
}
