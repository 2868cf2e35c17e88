//! Checks what must hold across leaders and coordinators.

use std::collections::{BTreeMap, BTreeSet};

use klamm_coordinator::share::state::{ShareShard, StateOperation};
use klamm_coordinator::share::{DeadLetterRange, DeliveryState, ShareKey, ShareState};
use klamm_types::{LeaderEpoch, PartitionId, Timestamp};

use super::log::Log;
use super::network::{Network, StateRequest, StateSender};
use super::replicated::{GROUP, TOPIC_ID};

/// Identifies the stored state from one initialization to the next reset or deletion.
pub(crate) type StateId = (i32, Timestamp);

pub(crate) fn state_id(state: &ShareState) -> StateId {
    (state.state_epoch, state.initialized_at)
}

pub(crate) fn key(partition: i32) -> ShareKey {
    ShareKey { group: GROUP.into(), topic_id: TOPIC_ID, partition: PartitionId(partition) }
}

/// What has happened to the records under one [`StateId`].
#[derive(Default)]
pub(crate) struct Records {
    /// The offsets that any leader has seen accepted, whether it has stored that or not.
    pub(crate) accepted: BTreeSet<i64>,
    /// The offsets that any leader has given up, whether it has stored that or not.
    pub(crate) given_up: BTreeSet<i64>,
    /// The offsets that are stored as final or as Archiving.
    stored_done: BTreeSet<i64>,
    stored_archiving: BTreeSet<i64>,
    dead_letters: BTreeSet<i64>,
    /// The highest stored delivery count of each offset.
    counts: BTreeMap<i64, i16>,
    /// The due times of confirmed releases.
    backoffs: BTreeMap<i64, i64>,
    start_offset: Option<i64>,
    /// The highest leader epoch in which the state was read.
    leader_epoch: Option<LeaderEpoch>,
}

impl Records {
    pub(crate) fn on_delivered(&self, offset: i64, count: i16, wall: i64) {
        let start = self.start_offset.expect("Q-3: a record is delivered before the start offset is stored");
        assert!(offset >= start && !self.stored_done.contains(&offset), "Q-2: {offset} is delivered again");
        assert!(
            self.counts.get(&offset).is_none_or(|stored| count > *stored),
            "Q-4: the count of {offset} falls"
        );
        assert!(self.backoffs.get(&offset).is_none_or(|due| wall >= *due), "Q-11: {offset} has no backoff");
    }

    /// A member has learned that its accept or reject has succeeded.
    pub(crate) fn on_confirmed(&self, offset: i64) {
        assert!(self.stored_done.contains(&offset), "Q-2: {offset} is confirmed and not stored");
    }

    pub(crate) fn on_release_confirmed(&mut self, offset: i64, due: i64) {
        self.backoffs.insert(offset, due);
    }

    pub(crate) fn on_dead_letter(&mut self, range: &DeadLetterRange) {
        for offset in range.first.0..=range.last.0 {
            assert!(self.stored_archiving.contains(&offset), "Q-9: {offset} has a dead letter too early");
            self.dead_letters.insert(offset);
        }
    }

    fn on_stored(&mut self, state: &ShareState, log: &Log, has_dead_letter_topic: bool) {
        let start = state.start_offset.map(|offset| offset.0);
        assert!(start >= self.start_offset, "Q-2: the start offset falls to {start:?}");
        let Some(start) = start else { return };
        let mut done: Vec<i64> = (self.start_offset.unwrap_or(start)..start).collect();
        let mut archiving = BTreeSet::new();
        self.start_offset = Some(start);
        for batch in &state.batches {
            for offset in batch.first.0..=batch.last.0 {
                self.counts.insert(offset, batch.delivery_count);
                if batch.state == DeliveryState::Archiving {
                    assert!(self.given_up.contains(&offset), "Q-9: {offset} is not given up");
                    archiving.insert(offset);
                } else if batch.state.is_final() {
                    done.push(offset);
                }
            }
        }
        for offset in &done {
            let has_dead_letter = self.dead_letters.contains(offset);
            assert!(
                has_dead_letter || !self.stored_archiving.contains(offset),
                "Q-9: {offset} has no dead letter"
            );
            let is_given_up = self.given_up.contains(offset) && (has_dead_letter || !has_dead_letter_topic);
            assert!(
                self.accepted.contains(offset) || is_given_up || log.is_skipped(*offset),
                "Q-3: {offset} is lost"
            );
        }
        let done: BTreeSet<i64> = done.into_iter().chain(archiving.iter().copied()).collect();
        assert!(
            self.stored_done.range(start..).all(|offset| done.contains(offset)),
            "Q-2: undone in {state:?}"
        );
        self.stored_done.extend(done);
        self.stored_archiving.append(&mut archiving);
    }
}

#[derive(Default)]
pub(crate) struct History {
    pub(crate) has_dead_letter_topic: bool,
    records: BTreeMap<StateId, Records>,
    /// The committed state, and the number of the change that has created it.
    current: Option<(StateId, u64)>,
    /// The number of the newest change that has deleted the state.
    deleted_by: u64,
}

impl History {
    pub(crate) fn records(&mut self, id: StateId) -> &mut Records {
        self.records.entry(id).or_default()
    }

    pub(crate) fn end_backoffs(&mut self) {
        self.records.values_mut().for_each(|records| records.backoffs.clear());
    }

    /// The share coordinator has committed a successful operation on partition 0, and now has the state
    /// `shard`.
    pub(crate) fn on_committed(
        &mut self,
        network: &mut Network,
        request: &StateRequest,
        shard: &ShareShard,
        log: &Log,
    ) {
        let state = shard.state(&key(0));
        let id = state.as_ref().map(state_id);
        if id != self.current.map(|(id, _)| id) {
            let StateSender::Change(change) = request.sender else {
                panic!("Q-2: {request:?} replaces the state")
            };
            if let Some((_, created_by)) = self.current {
                assert!(change > created_by, "Q-2: the late {request:?} undoes change {created_by}");
                network.count("state replaced");
            } else {
                assert!(
                    change >= self.deleted_by,
                    "Q-7: the late {request:?} undoes change {}",
                    self.deleted_by
                );
            }
            self.current = id.map(|id| (id, change));
        }
        if let (StateOperation::Delete { .. }, StateSender::Change(change)) =
            (&request.operation, request.sender)
        {
            self.deleted_by = self.deleted_by.max(change);
        }
        let Some(state) = state else { return };
        let has_dead_letter_topic = self.has_dead_letter_topic;
        let records = self.records(state_id(&state));
        match &request.operation {
            StateOperation::Read(epoch) => records.leader_epoch = records.leader_epoch.max(Some(*epoch)),
            StateOperation::Write(write) => {
                let is_same_state = (write.state_epoch, write.initialized_at.unwrap()) == state_id(&state);
                assert!(is_same_state && Some(write.leader_epoch) >= records.leader_epoch, "Q-6: {write:?}");
            }
            _ => {}
        }
        records.on_stored(&state, log, has_dead_letter_topic);
        let finals = state.batches.iter().filter(|batch| batch.state.is_final());
        let complete: i64 = finals.map(|batch| batch.last.0 + 1 - batch.first.0).sum();
        let stored = shard.summary(&key(0)).unwrap().complete_count;
        assert!(
            state.start_offset.is_none() || i64::from(stored) == complete,
            "Q-5: {stored} complete in {state:?}"
        );
    }
}
