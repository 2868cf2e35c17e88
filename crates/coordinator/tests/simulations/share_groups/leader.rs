//! The service on the leader of the partition, around the real share partition.

use std::collections::BTreeSet;

use klamm_coordinator::share::partition::{
    Acknowledgement, AcquireMode, Fetch, LogBatch, SharePartition, WriteId,
};
use klamm_coordinator::share::state::{StateOperation, StateOutcome};
use klamm_coordinator::share::{DeadLetterRange, ShareState, StateError, StateWrite};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use super::log::Kind;
use super::model::Model;
use super::network::{
    Acknowledged, LeaderRequest, LoadId, MemberId, Message, StateRequest, StateSender, TIMEOUT_MS,
};
use super::world::{Environment, Flaw};

pub(crate) struct WaitingFetch {
    pub(crate) member: MemberId,
    pub(crate) mode: AcquireMode,
    pub(crate) records_max: u64,
    until: i64,
}

/// The leader of one epoch.
pub(crate) struct Leader {
    pub(crate) epoch: i32,
    /// A deposed leader has no lease and serves no fetches. It still takes acknowledgements and writes them.
    pub(crate) is_deposed: bool,
    pub(crate) load_id: LoadId,
    loaded: Option<Loaded>,
    fetches: Vec<WaitingFetch>,
    sessions: BTreeSet<MemberId>,
    closed_sessions: BTreeSet<MemberId>,
    retry_at: i64,
}

struct Loaded {
    id: LoadId,
    partition: SharePartition,
    model: Model,
    /// The write that has the first start offset.
    first_write: WriteId,
    /// The write in flight, with its number.
    write: Option<(u64, StateWrite)>,
    /// Offsets whose acknowledgements wait for a write.
    unconfirmed: Vec<(WriteId, Vec<i64>)>,
    dead_letters: Vec<DeadLetterRange>,
    wakeup: Option<Timestamp>,
}

impl Leader {
    pub(crate) fn new(epoch: i32, load_id: LoadId) -> Self {
        Self {
            epoch,
            is_deposed: false,
            load_id,
            loaded: None,
            fetches: Vec::new(),
            sessions: BTreeSet::new(),
            closed_sessions: BTreeSet::new(),
            retry_at: 0,
        }
    }

    /// Runs before anything else happens at this time. Waiting fetches are served only if the share partition
    /// has asked for it.
    pub(crate) fn on_time(&mut self, env: &mut Environment) {
        let now = env.network.now();
        self.fetches.retain(|fetch| fetch.until > env.network.time && !self.is_deposed);
        if let Some(loaded) = &mut self.loaded {
            loaded.model.catch_up(env, &loaded.partition);
            if loaded.wakeup.is_some_and(|wakeup| wakeup <= now.monotonic) {
                loaded.partition.on_tick(now);
                self.run_effects(env);
            } else if self.fetches.iter().any(|fetch| !loaded.model.is_at_limit(env, fetch.member)) {
                loaded.model.check_waiting(env, &loaded.partition);
            }
        }
        if env.network.time >= self.retry_at {
            self.retry_at = env.network.time + TIMEOUT_MS;
            match &self.loaded {
                Some(loaded) => loaded.repeat_requests(env),
                None if self.fetches.is_empty() => {}
                None => {
                    send(env, StateSender::Read(self.load_id), StateOperation::Read(LeaderEpoch(self.epoch)));
                }
            }
        }
    }

    /// The log or the settings have changed.
    pub(crate) fn on_changed(&mut self, env: &mut Environment) {
        if let Some(loaded) = &mut self.loaded {
            loaded.partition.set_config(env.config);
            loaded.partition.on_log_start_moved(Offset(env.log.start));
        }
        self.run_effects(env);
    }

    pub(crate) fn on_request(&mut self, env: &mut Environment, member: MemberId, request: LeaderRequest) {
        if self.closed_sessions.contains(&member) {
            return;
        }
        self.sessions.insert(member);
        match request {
            LeaderRequest::Fetch(..) if self.is_deposed => {}
            LeaderRequest::Fetch(mode, records_max) => {
                self.fetches.push(WaitingFetch {
                    member,
                    mode,
                    records_max,
                    until: env.network.time + TIMEOUT_MS,
                });
            }
            LeaderRequest::Acknowledge(ranges) => {
                self.loaded.iter_mut().for_each(|loaded| loaded.acknowledge(env, member, &ranges));
            }
            LeaderRequest::Close => {
                self.sessions.remove(&member);
                self.closed_sessions.insert(member);
                self.fetches.retain(|fetch| fetch.member != member);
                if let Some(loaded) = &mut self.loaded {
                    loaded.partition.release_member(env.network.now(), &member.to_string());
                    loaded.model.release_member(env, member);
                }
            }
        }
        self.run_effects(env);
    }

    pub(crate) fn on_state_response(
        &mut self,
        env: &mut Environment,
        sender: StateSender,
        result: Result<StateOutcome, StateError>,
    ) {
        let in_flight = self.loaded.as_ref().and_then(|loaded| loaded.write.as_ref());
        let is_in_flight =
            in_flight.is_some_and(|(number, _)| sender == StateSender::Write(self.load_id, *number));
        match (result, &mut self.loaded) {
            (Ok(StateOutcome::State(stored)), None) => self.load(env, &stored),
            (Ok(_), Some(loaded)) if is_in_flight => {
                loaded.write = None;
                loaded.partition.on_written();
            }
            (Err(_), _) if is_in_flight => {
                env.network.count("fenced write");
                self.unload(env);
            }
            _ => return,
        }
        self.run_effects(env);
    }

    fn load(&mut self, env: &mut Environment, stored: &ShareState) {
        let reset_offset = if env.starts_at_latest { env.log.readable_end() } else { env.log.start };
        let mut partition =
            SharePartition::load(env.config, LeaderEpoch(self.epoch), stored, Offset(reset_offset));
        partition.on_log_start_moved(Offset(env.log.start));
        self.loaded = Some(Loaded {
            id: self.load_id,
            first_write: if stored.start_offset.is_none() { partition.latest_write() } else { WriteId::NONE },
            partition,
            model: Model::load(stored, reset_offset, &env.config),
            write: None,
            unconfirmed: Vec::new(),
            dead_letters: Vec::new(),
            wakeup: None,
        });
    }

    fn unload(&mut self, env: &mut Environment) {
        self.loaded = None;
        self.load_id = env.network.new_id();
    }

    pub(crate) fn on_dead_letter_written(&mut self, env: &mut Environment, range: &DeadLetterRange) {
        if let Some(loaded) = &mut self.loaded {
            loaded.dead_letters.retain(|other| other != range);
            loaded.partition.on_dead_letters_written(range);
        }
        self.run_effects(env);
    }

    fn run_effects(&mut self, env: &mut Environment) {
        let Some(loaded) = &mut self.loaded else { return };
        loaded.model.catch_up(env, &loaded.partition);
        loaded.start_requests(env);
        if !self.is_deposed && loaded.partition.is_committed(loaded.first_write) {
            self.fetches.retain(|fetch| !loaded.try_fetch(env, fetch));
            loaded.start_requests(env);
        }
        for (write, offsets) in std::mem::take(&mut loaded.unconfirmed) {
            if !loaded.partition.is_committed(write) && env.flaw != Some(Flaw::ConfirmsBeforeWrite) {
                loaded.unconfirmed.push((write, offsets));
                continue;
            }
            for offset in offsets {
                env.history.records(loaded.model.state_id).on_confirmed(offset);
                env.network.count("confirmed");
            }
        }
        loaded.model.check(env, &loaded.partition);
        loaded.wakeup = loaded.partition.next_wakeup(env.network.now());
        if self.sessions.is_empty() && loaded.write.is_none() {
            self.unload(env);
        }
    }
}

impl Loaded {
    fn start_requests(&mut self, env: &mut Environment) {
        for range in self.partition.take_dead_letters() {
            if env.flaw == Some(Flaw::DropsDeadLetters) {
                self.partition.on_dead_letters_written(&range);
            } else {
                env.network.send(Message::DeadLetter(self.id, self.model.state_id, range));
                self.dead_letters.push(range);
            }
        }
        if let Some(write) = self.partition.take_write() {
            let number = env.network.new_id();
            send(env, StateSender::Write(self.id, number), StateOperation::Write(write.clone()));
            assert!(self.write.replace((number, write)).is_none(), "two writes are in flight");
        }
    }

    fn repeat_requests(&self, env: &mut Environment) {
        if let Some((number, write)) = &self.write {
            send(env, StateSender::Write(self.id, *number), StateOperation::Write(write.clone()));
        }
        for range in &self.dead_letters {
            env.network.send(Message::DeadLetter(self.id, self.model.state_id, *range));
        }
    }

    fn acknowledge(&mut self, env: &mut Environment, member: MemberId, ranges: &[Acknowledged]) {
        let from = self.partition.start_offset().0.max(env.log.start);
        let converted: Vec<_> = (ranges.iter())
            .map(|(first, last, types)| Acknowledgement { first: Offset(*first), last: Offset(*last), types })
            .collect();
        let write = self.partition.acknowledge(env.network.now(), &member.to_string(), &converted, true).ok();
        let done = self.model.acknowledge(env, member, ranges, from, write);
        match write {
            Some(write) => self.unconfirmed.push((write, done)),
            None => env.network.count("refused acknowledgement"),
        }
    }

    /// Returns whether the fetch has its response.
    fn try_fetch(&mut self, env: &mut Environment, waiting: &WaitingFetch) -> bool {
        let now = env.network.now();
        let end = Offset(env.log.readable_end());
        let is_at_limit = self.partition.is_at_limit(&waiting.member.to_string());
        assert_eq!(is_at_limit, self.model.is_at_limit(env, waiting.member), "Q-12: {}", waiting.member);
        if !self.partition.is_fetchable(now, end) {
            return false;
        }
        let mut fetch = Fetch::new(waiting.member.to_string().into(), waiting.mode, waiting.records_max);
        while let Some(offset) = self.partition.next_offset(now, &mut fetch, end) {
            // A response may be full after any batch.
            if self.acquire(env, &mut fetch, offset) && env.network.random.one_in(5) {
                break;
            }
        }
        self.model.deliver(env, waiting, &fetch, &self.partition);
        if fetch.records() > 0 {
            env.network.send(Message::Fetched(waiting.member, fetch.acquired().to_vec()));
        } else if is_at_limit {
            env.network.count("member at its limit");
        } else {
            assert!(!self.partition.is_fetchable(now, end), "Q-8: an empty pass would be repeated for ever");
        }
        fetch.records() > 0
    }

    fn acquire(&mut self, env: &Environment, fetch: &mut Fetch, offset: Offset) -> bool {
        let now = env.network.now();
        let Some(batch) = env.log.read(offset.0) else {
            return self.partition.acquire(
                now,
                fetch,
                &LogBatch::missing(offset..Offset(env.log.readable_end())),
            );
        };
        let first = Offset(batch.first);
        let last = Offset(batch.end() - 1);
        let mut due_times = Vec::new();
        if self.partition.needs_due_times(first, last) && env.flaw != Some(Flaw::IgnoresHeaders) {
            due_times.extend((batch.first..).zip(&batch.records).filter_map(|(offset, record)| {
                let header = record.deliver_at?.to_string();
                Some((
                    Offset(offset),
                    env.config.delays.due_by_header(Timestamp(record.timestamp), header.as_bytes())?,
                ))
            }));
        }
        let skips_aborted = env.log.reads_committed && env.flaw != Some(Flaw::DeliversAborted);
        let is_deliverable = batch.kind != Kind::Marker && !(skips_aborted && batch.kind == Kind::Aborted);
        let max_timestamp = Timestamp(batch.max_timestamp());
        self.partition.acquire(
            now,
            fetch,
            &LogBatch { first, last, max_timestamp, is_deliverable, due_times: &due_times },
        )
    }
}

fn send(env: &mut Environment, sender: StateSender, operation: StateOperation) {
    env.network.send(Message::State(StateRequest { sender, partition: 0, operation }));
}
