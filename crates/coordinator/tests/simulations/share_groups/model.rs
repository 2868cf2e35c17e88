//! What one leader must do from its load on, with one entry for each offset.

use klamm_coordinator::share::partition::{
    AcquireMode, Delays, Fetch, PartitionConfig, SharePartition, WriteId,
};
use klamm_coordinator::share::{DeliveryState, ShareState};

use super::history::{StateId, state_id};
use super::leader::WaitingFetch;
use super::log::{BATCH_RECORDS_MAX, OFFSETS_MAX};
use super::member::{ACCEPT, GAP, REJECT, RENEW};
use super::network::{Acknowledged, MemberId};
use super::world::Environment;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The record can be acquired from the end of its backoff on, which is 0 if it has none.
    Available {
        due: i64,
    },
    Acquired {
        member: MemberId,
        expires_at: i64,
    },
    Releasing {
        write: WriteId,
        due: i64,
    },
    /// The record is final or Archiving.
    Done,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    state: State,
    count: i16,
    /// Whether the record was available while a lowered limit forbade another delivery. Any fetch that
    /// reached it in that time has given it up.
    may_be_given_up: bool,
}

pub(crate) struct Model {
    pub(crate) state_id: StateId,
    entries: Vec<Entry>,
    /// All entries below this offset are done.
    start: i64,
}

impl Model {
    pub(crate) fn load(stored: &ShareState, reset_offset: i64, config: &PartitionConfig) -> Self {
        let start = stored.start_offset.map_or(reset_offset, |offset| offset.0);
        let entry = |offset| {
            let batch = stored.batches.iter().find(|batch| (batch.first.0..=batch.last.0).contains(&offset));
            let is_done =
                offset < start || batch.is_some_and(|batch| batch.state != DeliveryState::Available);
            let due = batch.and_then(|batch| batch.due).filter(|_| config.delays.retry_backoff_ms > 0);
            let state =
                if is_done { State::Done } else { State::Available { due: due.map_or(0, |due| due.0) } };
            Entry { state, count: batch.map_or(0, |batch| batch.delivery_count), may_be_given_up: false }
        };
        Self { state_id: state_id(stored), entries: (0..=OFFSETS_MAX).map(entry).collect(), start }
    }

    fn entry(&mut self, offset: i64) -> &mut Entry {
        &mut self.entries[usize::try_from(offset).unwrap()]
    }

    /// Applies the time, the settings, the log start and the committed writes.
    pub(crate) fn catch_up(&mut self, env: &mut Environment, partition: &SharePartition) {
        let has_backoff = env.config.delays.retry_backoff_ms > 0;
        for offset in self.start..env.log.end() {
            let entry = self.entry(offset);
            match entry.state {
                State::Acquired { expires_at, .. } if expires_at <= env.network.time => {
                    env.network.count("lock expired");
                    let due = backoff(env, entry.count);
                    self.fail(env, offset, State::Available { due });
                }
                State::Releasing { write, due } if partition.is_committed(write) => {
                    entry.state = State::Available { due: if has_backoff { due } else { 0 } };
                    if has_backoff {
                        env.history.records(self.state_id).on_release_confirmed(offset, due);
                    }
                }
                State::Available { .. } if !has_backoff => entry.state = State::Available { due: 0 },
                _ => {}
            }
            let entry = self.entry(offset);
            if offset < env.log.start {
                entry.state = State::Done;
            } else if entry.count >= env.config.delivery_count_limit
                && matches!(entry.state, State::Available { .. })
            {
                entry.may_be_given_up = true;
                env.history.records(self.state_id).given_up.insert(offset);
            }
        }
    }

    /// Ends a delivery that was not accepted.
    fn fail(&mut self, env: &mut Environment, offset: i64, unless_at_limit: State) {
        let entry = self.entry(offset);
        entry.state =
            if entry.count < env.config.delivery_count_limit { unless_at_limit } else { State::Done };
        if entry.state == State::Done {
            env.history.records(self.state_id).given_up.insert(offset);
        }
    }

    pub(crate) fn release_member(&mut self, env: &mut Environment, member: MemberId) {
        for offset in self.start..env.log.end() {
            if self.is_locked_by(offset, member) {
                self.fail(env, offset, State::Available { due: 0 });
            }
        }
    }

    fn is_locked_by(&mut self, offset: i64, holder: MemberId) -> bool {
        matches!(self.entry(offset).state, State::Acquired { member, .. } if member == holder)
    }

    /// Applies acknowledgements, of which those below `from` are ignored. `write` is `None` if the leader has
    /// refused them. Returns the offsets that are now done.
    pub(crate) fn acknowledge(
        &mut self,
        env: &mut Environment,
        member: MemberId,
        ranges: &[Acknowledged],
        from: i64,
        write: Option<WriteId>,
    ) -> Vec<i64> {
        let codes = ranges.iter().flat_map(|(first, last, types)| (*first..=*last).zip(types.iter().cycle()));
        let codes: Vec<(i64, &i8)> = codes.filter(|(offset, _)| *offset >= from).collect();
        let holds_all = codes.iter().all(|(offset, _)| self.is_locked_by(*offset, member));
        assert_eq!(write.is_some(), holds_all, "Q-1: member {member} acknowledges {ranges:?}");
        let Some(write) = write else { return Vec::new() };
        for &(offset, code) in &codes {
            let records = env.history.records(self.state_id);
            let entry = self.entry(offset);
            match *code {
                RENEW => entry.state = acquired(env, member),
                ACCEPT | GAP | REJECT => {
                    entry.state = State::Done;
                    if *code == REJECT { &mut records.given_up } else { &mut records.accepted }
                        .insert(offset);
                }
                _ => {
                    let due = backoff(env, entry.count);
                    self.fail(env, offset, State::Releasing { write, due });
                }
            }
        }
        codes
            .iter()
            .map(|(offset, _)| *offset)
            .filter(|offset| self.entry(*offset).state == State::Done)
            .collect()
    }

    /// Checks and applies what a fetch has acquired.
    pub(crate) fn deliver(
        &mut self,
        env: &mut Environment,
        asked: &WaitingFetch,
        fetch: &Fetch,
        partition: &SharePartition,
    ) {
        let WaitingFetch { member, mode, records_max, .. } = *asked;
        let excess = if mode == AcquireMode::RecordLimit { 0 } else { BATCH_RECORDS_MAX - 1 };
        assert!(fetch.records() <= records_max + excess.cast_unsigned(), "{fetch:?} exceeds its limit");
        assert!(fetch.acquired().is_sorted_by(|one, next| one.last < next.first), "Q-1: {fetch:?}");
        let allowed = env.config.record_locks_max.cast_signed() + excess;
        let limit = env.config.delivery_count_limit;
        for range in fetch.acquired() {
            let count = range.delivery_count;
            (range.first.0..=range.last.0).for_each(|offset| self.deliver_one(env, member, offset, count));
            if count > ((limit + 1) / 2).max(2) {
                let is_unmixed = fetch.acquired().iter().all(|other| other.delivery_count == count);
                assert!(
                    is_unmixed && (count < limit || fetch.records() == 1),
                    "Q-4: {fetch:?} is not throttled"
                );
                env.network.count(if count < limit { "throttled delivery" } else { "last delivery" });
            }
            if has_delay(&env.config.delays) {
                assert!(self.count_held() <= allowed, "Q-7: too many locks after {fetch:?}");
            } else if count == 1 {
                assert!(
                    range.last.0 < partition.start_offset().0 + allowed,
                    "Q-7: {fetch:?} passes the window"
                );
            }
        }
        if let Some(max) = env.config.member_locks_max.filter(|_| fetch.records() > 0) {
            assert!(self.locks_of(member) <= max, "Q-12: member {member} holds too much after {fetch:?}");
        }
    }

    fn locks_of(&self, holder: MemberId) -> u64 {
        let is_held = |state| matches!(state, State::Acquired { member, .. } if member == holder);
        self.count(is_held).cast_unsigned()
    }

    pub(crate) fn is_at_limit(&self, env: &Environment, member: MemberId) -> bool {
        env.config.member_locks_max.is_some_and(|max| self.locks_of(member) >= max)
    }

    fn deliver_one(&mut self, env: &mut Environment, member: MemberId, offset: i64, count: i16) {
        let wall = env.network.wall();
        assert!(
            offset < env.log.readable_end() && !env.log.is_skipped(offset),
            "Q-10: {offset} is delivered"
        );
        env.history.records(self.state_id).on_delivered(offset, count, wall);
        let due = self.due(env, offset);
        let entry = self.entry(offset);
        let due = due.unwrap_or_else(|| panic!("Q-1: {offset} is delivered as {entry:?}"));
        assert!(due <= wall, "Q-11: {offset} is delivered {} ms early", due - wall);
        assert!(
            count == entry.count + 1 && count <= env.config.delivery_count_limit,
            "Q-4: {count} after {entry:?}"
        );
        if due > 0 {
            env.network.count("delayed delivery");
        }
        *entry = Entry { state: acquired(env, member), count, may_be_given_up: false };
    }

    /// The due time of an available record.
    fn due(&mut self, env: &Environment, offset: i64) -> Option<i64> {
        let entry = self.entry(offset);
        let State::Available { due } = entry.state else { return None };
        Some(if entry.count == 0 { env.log.first_due(offset, &env.config.delays) } else { due })
    }

    fn count(&self, is_counted: impl Fn(State) -> bool) -> i64 {
        let entries = &self.entries[usize::try_from(self.start).unwrap()..];
        entries.iter().filter(|entry| is_counted(entry.state)).count().try_into().unwrap()
    }

    fn count_held(&self) -> i64 {
        self.count(|state| matches!(state, State::Acquired { .. } | State::Releasing { .. }))
    }

    /// Compares the start offset and the locks with those of the leader.
    pub(crate) fn check(&mut self, env: &Environment, partition: &SharePartition) {
        let start = partition.start_offset().0;
        assert!(start >= self.start, "Q-2: the start offset falls to {start}");
        for offset in self.start..start {
            let entry = *self.entry(offset);
            let is_archived = entry.may_be_given_up || env.log.is_skipped(offset);
            let is_done =
                entry.state == State::Done || matches!(entry.state, State::Available { .. }) && is_archived;
            assert!(is_done, "Q-3: the start offset passes {offset}, which is {entry:?}");
        }
        self.start = start;
        let stats = partition.stats(env.network.now());
        let acquired = self.count(|state| matches!(state, State::Acquired { .. }));
        assert_eq!(stats.acquired.cast_signed(), acquired, "Q-1: the number of locks");
        let may_lag = stats.archiving > 0 || !partition.is_committed(partition.latest_write());
        assert!(may_lag || self.entry(start).state != State::Done, "Q-8: the start offset stays at {start}");
    }

    /// Checks that a waiting fetch could acquire nothing.
    pub(crate) fn check_waiting(&mut self, env: &Environment, partition: &SharePartition) {
        if !partition.is_committed(partition.latest_write()) {
            return;
        }
        let locks = env.config.record_locks_max.cast_signed();
        let has_delay = has_delay(&env.config.delays);
        let archiving = partition.stats(env.network.now()).archiving.cast_signed();
        if has_delay && self.count_held() + archiving >= locks {
            return;
        }
        let mut waiting = 0;
        for offset in self.start..env.log.readable_end() {
            let Some(due) = self.due(env, offset) else { continue };
            let entry = *self.entry(offset);
            let is_beyond_window = !has_delay && entry.count == 0 && offset >= self.start + locks;
            let may_be_paused = has_delay && entry.count == 0 && waiting >= env.config.waiting_records_max;
            if is_beyond_window || may_be_paused {
                return;
            }
            let is_gone = entry.may_be_given_up || env.log.is_skipped(offset);
            assert!(is_gone || due > env.network.wall(), "Q-8: a fetch waits although {offset} is {entry:?}");
            waiting += 1;
        }
    }
}

fn has_delay(delays: &Delays) -> bool {
    delays.retry_backoff_ms + delays.delivery_delay_ms + delays.delivery_delay_max_ms > 0
}

fn acquired(env: &Environment, member: MemberId) -> State {
    State::Acquired { member, expires_at: env.network.time + env.config.lock_duration_ms }
}

/// The due time after delivery number `count` has failed now, or 0.
fn backoff(env: &Environment, count: i16) -> i64 {
    let delays = env.config.delays;
    let wait = (delays.retry_backoff_ms << (count - 1)).min(delays.retry_backoff_max_ms);
    if wait > 0 { env.network.wall() + wait } else { 0 }
}
