//! The share coordinator's state machine for one partition of `__share_group_state`. It initializes, reads,
//! writes and deletes the state of share partitions, and fences operations that come too late.
//!
//! The log has a snapshot of each state, followed by updates. A deletion with a time leaves a deletion fence
//! (see `entry`).

use bytes::Bytes;
use klamm_metadata::PersistentMap;
use klamm_types::{LeaderEpoch, Offset, ProducerId, Timestamp};

use super::entry::{DELETED_EPOCH, Entry};
use super::record::{self, Progress, SnapshotHeader, StateRecord, StateValue};
use crate::share::{ShareKey, ShareState, StateBatch, StateError, StateSummary, StateWrite, merge};
use crate::{Context, Effects, MalformedRecord, RecordPosition, RequestId, Shard, TopicChanges};

/// The longest group id that the key of a record can have.
const GROUP_ID_LEN_MAX: usize = i16::MAX as usize;
/// The most batches in a write, whose record then has at most 800 kB.
const WRITE_BATCHES_MAX: usize = 25_000;
/// The longest time that an operation is assumed to be under way. If a state is newer than an operation by
/// more than this, a wrong clock has initialized it. That must not keep the state from being reset or
/// deleted.
const LATENESS_MAX_MS: i64 = 300_000;

/// Settings of the share coordinator, with their Kafka names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StateConfig {
    /// `share.coordinator.snapshot.update.records.per.snapshot`: default 500.
    pub updates_per_snapshot: usize,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`: how old a snapshot may become before it is
    /// written again, so that the log before it can be deleted; default 300,000.
    pub snapshot_interval_ms: i64,
}

impl Default for StateConfig {
    fn default() -> Self {
        Self { updates_per_snapshot: 500, snapshot_interval_ms: 300_000 }
    }
}

/// An operation on the state of a share partition. Each operation can be repeated.
///
/// `issued_at` is the wall time at which the group began the change; Kafka's requests have none. This time
/// fences an operation that arrives after a later change. State epochs cannot do that, because they begin
/// again when a group is deleted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StateOperation {
    /// Creates the state, or resets it if the epoch is higher or the change is a later one. Otherwise nothing
    /// changes.
    Initialize {
        state_epoch: i32,
        start_offset: Option<Offset>,
        issued_at: Option<Timestamp>,
    },
    /// Returns the state, and fences the writes of earlier leaders.
    Read(LeaderEpoch),
    Write(StateWrite),
    Delete {
        issued_at: Option<Timestamp>,
    },
    /// Returns the summary, and changes nothing. Send it as a [query](Shard::query) to see only the committed
    /// state.
    Summarize,
}

/// The result of a [`StateOperation`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StateOutcome {
    Done,
    State(ShareState),
    /// `None` if the share partition has no state.
    Summary(Option<StateSummary>),
}

type StateEffects = Effects<StateRecord, Result<StateOutcome, StateError>>;

/// The state machine of the share coordinator.
///
/// An operation that changes nothing still writes a record. It may be the repetition of an operation whose
/// append has timed out, and only the commit of a later record proves that the state in the response is
/// durable.
#[derive(Clone, Debug)]
pub struct ShareShard {
    config: StateConfig,
    entries: PersistentMap<ShareKey, Entry>,
    /// The keys of the entries with records that wait for their dead letters.
    archiving: PersistentMap<ShareKey, ()>,
    /// The offset after the last record that was replayed.
    end_offset: Offset,
    next_maintenance: Option<Timestamp>,
}

impl ShareShard {
    pub fn new(config: StateConfig) -> Self {
        Self {
            config,
            entries: PersistentMap::new(),
            archiving: PersistentMap::new(),
            end_offset: Offset::ZERO,
            next_maintenance: None,
        }
    }

    /// The offset before which the log is not needed to rebuild this state.
    pub fn prunable_to(&self) -> Offset {
        self.entries.values().map(|entry| entry.needed_from).min().unwrap_or(self.end_offset)
    }

    /// The state of a share partition, without fencing any leader.
    pub fn state(&self, key: &ShareKey) -> Option<ShareState> {
        self.live_entry(key).map(Entry::state)
    }

    pub fn summary(&self, key: &ShareKey) -> Option<StateSummary> {
        self.live_entry(key).map(Entry::summary)
    }

    /// The share partitions with records that are given up, and whose dead letters are not known to be
    /// written.
    pub fn awaiting_dead_letters(&self) -> impl Iterator<Item = &ShareKey> {
        self.archiving.keys()
    }

    fn live_entry(&self, key: &ShareKey) -> Option<&Entry> {
        self.entries.get(key).filter(|entry| !entry.is_deletion_fence())
    }

    fn execute(
        &mut self,
        context: &Context,
        key: &ShareKey,
        operation: StateOperation,
        effects: &mut StateEffects,
    ) -> Result<StateOutcome, StateError> {
        if key.group.is_empty() || key.group.len() > GROUP_ID_LEN_MAX || key.partition.0 < 0 {
            return Err(StateError::Invalid);
        }
        let returns_state = matches!(operation, StateOperation::Read(_));
        let value = match operation {
            StateOperation::Summarize => return Ok(StateOutcome::Summary(self.summary(key))),
            StateOperation::Delete { issued_at: None } => StateValue::Tombstone,
            StateOperation::Delete { issued_at: Some(issued_at) } => {
                self.delete(context.wall, key, issued_at)?
            }
            _ if !exists(context, key) => return Err(StateError::UnknownPartition),
            StateOperation::Initialize { state_epoch, start_offset, issued_at } => {
                self.initialize(context.wall, key, state_epoch, start_offset, issued_at)?
            }
            StateOperation::Read(leader_epoch) => self.read(key, leader_epoch)?,
            StateOperation::Write(write) => self.write(key, &write)?,
        };
        let value = self.snapshot_if_due(context.wall, key, &value).unwrap_or(value);
        self.append(context, key, value, effects);
        let state = if returns_state { self.state(key) } else { None };
        Ok(state.map_or(StateOutcome::Done, StateOutcome::State))
    }

    /// Returns by how much `issued_at` is older than the change that last initialized or deleted the state.
    /// `None` if the operation is newer, or if the two times cannot be compared.
    fn lateness_ms(&self, key: &ShareKey, issued_at: Option<Timestamp>) -> Option<i64> {
        let lateness_ms = self.entries.get(key)?.header.initialized_at.millis_since(issued_at?);
        (0..=LATENESS_MAX_MS).contains(&lateness_ms).then_some(lateness_ms)
    }

    fn delete(
        &self,
        wall: Timestamp,
        key: &ShareKey,
        issued_at: Timestamp,
    ) -> Result<StateValue, StateError> {
        let is_late = self.lateness_ms(key, Some(issued_at)).is_some();
        match self.entries.get(key).filter(|_| is_late) {
            Some(fence) if fence.is_deletion_fence() => Ok(fence.update(fence.progress, Vec::new())),
            // The state is at least as new as the deletion. It may come from the same change, which first
            // deletes a topic's state and then initializes it.
            Some(_) => Err(StateError::FencedStateEpoch),
            None => Ok(self.empty_snapshot(wall, key, DELETED_EPOCH, None, issued_at)),
        }
    }

    fn initialize(
        &self,
        wall: Timestamp,
        key: &ShareKey,
        state_epoch: i32,
        start_offset: Option<Offset>,
        issued_at: Option<Timestamp>,
    ) -> Result<StateValue, StateError> {
        if state_epoch < 0 || start_offset.is_some_and(|offset| offset < Offset::ZERO) {
            return Err(StateError::Invalid);
        }
        let lateness_ms = self.lateness_ms(key, issued_at);
        let may_be_repeated = issued_at.is_none() || lateness_ms == Some(0);
        match self.entries.get(key) {
            Some(entry) if entry.header.state_epoch > state_epoch || lateness_ms > Some(0) => {
                Err(StateError::FencedStateEpoch)
            }
            Some(entry) if entry.header.state_epoch == state_epoch && may_be_repeated => {
                Ok(entry.update(entry.progress, Vec::new()))
            }
            _ => Ok(self.empty_snapshot(wall, key, state_epoch, start_offset, issued_at.unwrap_or(wall))),
        }
    }

    fn empty_snapshot(
        &self,
        wall: Timestamp,
        key: &ShareKey,
        state_epoch: i32,
        start_offset: Option<Offset>,
        initialized_at: Timestamp,
    ) -> StateValue {
        let snapshot_epoch =
            self.entries.get(key).map_or(0, |entry| entry.header.snapshot_epoch.wrapping_add(1));
        let complete_count = if start_offset.is_some() { 0 } else { -1 };
        StateValue::Snapshot {
            header: SnapshotHeader { snapshot_epoch, state_epoch, initialized_at, written_at: wall },
            progress: Progress { leader_epoch: LeaderEpoch(0), start_offset, complete_count },
            batches: Vec::new(),
            is_partial: false,
        }
    }

    fn read(&self, key: &ShareKey, leader_epoch: LeaderEpoch) -> Result<StateValue, StateError> {
        let entry = self.entry_for_leader(key, leader_epoch)?;
        Ok(entry.update(Progress { leader_epoch, ..entry.progress }, Vec::new()))
    }

    fn write(&self, key: &ShareKey, write: &StateWrite) -> Result<StateValue, StateError> {
        if write.start_offset < Offset(-1)
            || write.batches.len() > WRITE_BATCHES_MAX
            || !write.batches.iter().all(StateBatch::is_valid)
        {
            return Err(StateError::Invalid);
        }
        let entry = self.entry_for_leader(key, write.leader_epoch)?;
        let is_recreated = write.initialized_at.is_some_and(|time| time != entry.header.initialized_at);
        if write.state_epoch != entry.header.state_epoch || is_recreated {
            return Err(StateError::FencedStateEpoch);
        }
        let start_offset = Some(write.start_offset).filter(|offset| *offset >= Offset::ZERO);
        let progress = Progress { start_offset, complete_count: write.complete_count, ..entry.progress };
        let keep_from = start_offset.max(entry.progress.start_offset).unwrap_or(Offset::ZERO);
        Ok(entry.update(progress, merge(&[], &write.batches, keep_from)))
    }

    fn entry_for_leader(&self, key: &ShareKey, leader_epoch: LeaderEpoch) -> Result<&Entry, StateError> {
        let entry = self.live_entry(key).ok_or(StateError::NotInitialized)?;
        if leader_epoch < entry.progress.leader_epoch {
            return Err(StateError::FencedLeaderEpoch);
        }
        Ok(entry)
    }

    /// Returns a snapshot to write in place of `update`, if the key has had enough updates. The records of a
    /// request must fit into one batch, so a snapshot of several records waits for [`Shard::on_tick`].
    fn snapshot_if_due(&self, wall: Timestamp, key: &ShareKey, update: &StateValue) -> Option<StateValue> {
        let entry = self.entries.get(key)?;
        let is_update = matches!(update, StateValue::Update { .. });
        if !is_update || entry.updates < self.config.updates_per_snapshot || entry.snapshot_len() > 1 {
            return None;
        }
        let updated = Entry::replay(Some(entry.clone()), self.end_offset, update)?;
        let [snapshot] = updated.snapshot(wall).try_into().ok()?;
        Some(snapshot)
    }

    fn append(&mut self, context: &Context, key: &ShareKey, value: StateValue, effects: &mut StateEffects) {
        let index = i64::try_from(effects.records.len()).expect("fewer than 2^63 records");
        let record = StateRecord { key: key.clone(), value };
        self.replay(RecordPosition { offset: context.next_offset.plus(index), producer: None }, &record);
        effects.records.push(record);
    }

    fn delete_where(
        &mut self,
        context: &Context,
        is_gone: impl Fn(&ShareKey, &Entry) -> bool,
        effects: &mut StateEffects,
    ) {
        for (key, _) in self.entries.clone().iter().filter(|(key, entry)| is_gone(key, entry)) {
            self.append(context, key, StateValue::Tombstone, effects);
        }
    }

    /// Writes old snapshots again so that the log before them can be deleted. Does nothing if the log has
    /// nothing but the newest snapshots.
    fn renew_snapshots(&mut self, context: &Context, effects: &mut StateEffects) {
        let needed: usize = self.entries.values().map(Entry::snapshot_len).sum();
        if self.prunable_to().distance_to(self.end_offset) <= needed as u64 {
            return;
        }
        for (key, entry) in self.entries.clone().iter() {
            // The wall clock may have been set back.
            let age_ms = context.wall.millis_since(entry.header.written_at).saturating_abs();
            if age_ms >= self.config.snapshot_interval_ms {
                for value in entry.snapshot(context.wall) {
                    self.append(context, key, value, effects);
                }
            }
        }
    }
}

fn exists(context: &Context, key: &ShareKey) -> bool {
    context.image.topics.topic(key.topic_id).is_some_and(|topic| topic.partition(key.partition).is_some())
}

/// Whether `entry` is a deletion fence that is too old to fence any operation, or whose time comes from a
/// wrong clock.
fn is_expired_fence(wall: Timestamp, entry: &Entry) -> bool {
    entry.is_deletion_fence()
        && wall.millis_since(entry.header.initialized_at).saturating_abs() > LATENESS_MAX_MS
}

impl Shard for ShareShard {
    type Request = (ShareKey, StateOperation);
    /// Returns the [summary](StateOutcome::Summary) of the key.
    type Query = ShareKey;
    type Response = Result<StateOutcome, StateError>;
    type Record = StateRecord;

    fn on_request(
        &mut self,
        context: &Context,
        id: RequestId,
        (key, operation): Self::Request,
        effects: &mut StateEffects,
    ) {
        let response = self.execute(context, &key, operation, effects);
        effects.responses.push((id, response));
    }

    fn query(&self, _context: &Context, key: ShareKey) -> Self::Response {
        Ok(StateOutcome::Summary(self.summary(&key)))
    }

    fn on_tick(&mut self, context: &Context, effects: &mut StateEffects) {
        if self.next_maintenance.is_none_or(|at| at > context.now) {
            return;
        }
        self.next_maintenance = Some(context.now.plus_millis(self.config.snapshot_interval_ms));
        // Topics may have been deleted while the shard had no leader. This check does not run on loading,
        // when the metadata may be older than that of the previous leader.
        self.delete_where(
            context,
            |key, _| !exists(context, key) && !context.keeps_positions(key.topic_id),
            effects,
        );
        self.delete_where(context, |_, entry| is_expired_fence(context.wall, entry), effects);
        self.renew_snapshots(context, effects);
    }

    fn next_wakeup(&self) -> Option<Timestamp> {
        self.next_maintenance
    }

    fn has_pending_work(&self) -> bool {
        !self.archiving.is_empty()
    }

    fn on_topics_changed(&mut self, context: &Context, changes: &TopicChanges, effects: &mut StateEffects) {
        for topic_id in changes.erased(context) {
            self.delete_where(context, |key, _| key.topic_id == topic_id, effects);
        }
    }

    fn on_loaded(&mut self, context: &Context, _effects: &mut StateEffects) {
        self.next_maintenance = Some(context.now.plus_millis(self.config.snapshot_interval_ms));
    }

    fn replay(&mut self, position: RecordPosition, record: &StateRecord) {
        self.end_offset = position.offset.next();
        let entry = Entry::replay(self.entries.get(&record.key).cloned(), position.offset, &record.value);
        if entry.as_ref().is_some_and(Entry::awaits_dead_letters) {
            self.archiving.insert(record.key.clone(), ());
        } else {
            self.archiving.remove(&record.key);
        }
        match entry {
            Some(entry) => self.entries.insert(record.key.clone(), entry),
            None => self.entries.remove(&record.key),
        };
    }

    /// No transaction writes to this topic.
    fn replay_end_transaction(&mut self, _offset: Offset, _producer: ProducerId, _committed: bool) {}

    fn encode(record: &StateRecord) -> (Bytes, Option<Bytes>) {
        record::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<StateRecord>, MalformedRecord> {
        record::decode(key, value)
    }
}
