//! The transactional ids of one partition of `__transaction_state`.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::{MetadataImage, PersistentMap};
use klamm_types::{Timestamp, TopicId, TopicPartition};

use super::idle::IdleIds;
use super::request::{DeferredAdd, TransactionDescription};
use super::{
    ClientConnection, Producer, TransactionConfig, TransactionRecord, TransactionResponse, TransactionState,
    TransactionValue, TransactionalId,
};
use crate::{Context, Effects, Timers};

pub(super) type TransactionEffects = Effects<TransactionRecord, TransactionResponse>;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum TimerKey {
    /// The timeout of an open transaction.
    Timeout(TransactionalId),
    /// Adds have waited too long for the previous transaction.
    Deferred(TransactionalId),
    /// All markers are written, and no request has come whose append the completion could share.
    Completion(TransactionalId),
    /// A topic of the id was created, deleted or erased, or has come back.
    Topics(TransactionalId),
    /// The periodic search for expired transactional ids.
    Expiration,
}

/// A decided transaction that still needs markers in some partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingMarkers {
    pub id: TransactionalId,
    /// The producer id and epoch in the markers.
    pub producer: Producer,
    /// When the transaction started. It differs between all transactions of an id.
    pub started: i64,
    /// Identifies this load of the shard. Only markers that were sent for it count: the coordinator epoch in
    /// them fences the markers of earlier coordinators that are still on their way.
    pub load_id: u128,
    /// Whether the markers commit or abort.
    pub committed: bool,
    /// The markers have a higher epoch than the transaction, so partitions apply the stricter epoch check to
    /// them.
    pub bumps_epoch: bool,
    /// The topic that was in the trash when the transaction ended, and gets its markers after an undelete.
    /// `None` for the markers of a prepared transaction.
    pub postponed_for: Option<TopicId>,
    /// The partitions that need a marker.
    pub partitions: BTreeSet<TopicPartition>,
}

/// The connections over which the requests of an open transaction came.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Connections {
    /// The connection of all adds; `None` if there were several, or if it is not known.
    pub(super) adds: Option<ClientConnection>,
    /// The connection of the last EndTxn that was rejected.
    pub(super) rejected: Option<ClientConnection>,
}

#[derive(Clone, Debug)]
pub struct TransactionShard {
    pub(super) config: TransactionConfig,
    /// The values that `idle` does not take: those of open and prepared transactions, and those with
    /// postponed markers.
    pub(super) values: PersistentMap<TransactionalId, Arc<TransactionValue>>,
    pub(super) idle: IdleIds,
    /// The partitions without a marker, for prepared transactions. Not stored: after a load, all markers are
    /// sent again.
    pub(super) unmarked: PersistentMap<TransactionalId, Arc<BTreeSet<TopicPartition>>>,
    /// The ids with postponed markers.
    pub(super) postponing: PersistentMap<TransactionalId, ()>,
    /// The connections of open transactions of older clients. Not stored.
    connections: PersistentMap<TransactionalId, Connections>,
    /// Adds that wait until a prepared transaction is complete. Not stored.
    deferred: PersistentMap<TransactionalId, Arc<Vec<DeferredAdd>>>,
    pub(super) timers: Timers<TimerKey>,
    /// See [`PendingMarkers::load_id`].
    pub(super) load_id: u128,
}

impl TransactionShard {
    pub fn new(config: TransactionConfig) -> Self {
        Self {
            config,
            values: PersistentMap::new(),
            idle: IdleIds::default(),
            unmarked: PersistentMap::new(),
            postponing: PersistentMap::new(),
            connections: PersistentMap::new(),
            deferred: PersistentMap::new(),
            timers: Timers::default(),
            load_id: 0,
        }
    }

    pub fn value(&self, id: &str) -> Option<Arc<TransactionValue>> {
        self.values.get(id).cloned().or_else(|| self.idle.get(id).map(|idle| Arc::new(idle.value())))
    }

    /// The markers to send to the leaders that `image` has. Call this on a committed copy: a marker must not be
    /// written before the decision is committed.
    pub fn pending_markers(&self, image: &MetadataImage) -> Vec<PendingMarkers> {
        let prepared = self.unmarked.iter().filter_map(|(id, partitions)| {
            let value = self.values.get(&**id)?;
            Some(PendingMarkers {
                id: id.clone(),
                producer: value.producer,
                started: value.start_time,
                load_id: self.load_id,
                committed: value.state == TransactionState::PrepareCommit,
                bumps_epoch: value.bumps_epoch,
                postponed_for: None,
                partitions: partitions
                    .iter()
                    .filter(|at| !value.holds_back_marker(image, at))
                    .cloned()
                    .collect(),
            })
        });
        let postponing = self.postponing.keys().filter_map(|id| Some((id, self.values.get(&**id)?)));
        let postponed = postponing.flat_map(|(id, value)| {
            value.postponed.iter().map(|markers| PendingMarkers {
                id: id.clone(),
                producer: markers.producer,
                started: markers.started,
                load_id: self.load_id,
                committed: markers.committed,
                bumps_epoch: markers.bumps_epoch,
                postponed_for: Some(markers.topic),
                partitions: markers.due(image),
            })
        });
        prepared.chain(postponed.filter(|pending| !pending.partitions.is_empty())).collect()
    }

    /// Counts transactions that should have ended more than `grace_ms` ago: their timeout has passed, and
    /// they are open or still lack markers.
    pub fn overdue(&self, wall: Timestamp, grace_ms: i64) -> usize {
        let is_overdue = |value: &TransactionValue| {
            let is_open = value.state == TransactionState::Ongoing || value.state.is_prepared();
            is_open && value.start_time + i64::from(value.timeout_ms) + grace_ms < wall.0
        };
        self.values.iter().filter(|(_, value)| is_overdue(value)).count()
    }

    pub(super) fn unmarked(&self, id: &str) -> Option<&Arc<BTreeSet<TopicPartition>>> {
        self.unmarked.get(id)
    }

    pub(super) fn set_unmarked(&mut self, id: &TransactionalId, partitions: BTreeSet<TopicPartition>) {
        self.unmarked.insert(id.clone(), Arc::new(partitions));
    }

    pub(super) fn connections(&self, id: &str) -> Connections {
        self.connections.get(id).copied().unwrap_or_default()
    }

    pub(super) fn set_connections(&mut self, id: &TransactionalId, connections: Connections) {
        self.connections.insert(id.clone(), connections);
    }

    /// Removes the deferred adds of an id, to change or handle them.
    pub(super) fn take_deferred(&mut self, id: &str) -> Vec<DeferredAdd> {
        let deferred = self.deferred.get(id).map(|deferred| Vec::clone(deferred)).unwrap_or_default();
        self.deferred.remove(id);
        deferred
    }

    pub(super) fn has_deferred(&self, id: &str) -> bool {
        self.deferred.get(id).is_some()
    }

    pub(super) fn set_deferred(&mut self, id: &TransactionalId, deferred: Vec<DeferredAdd>) {
        if !deferred.is_empty() {
            self.deferred.insert(id.clone(), Arc::new(deferred));
        }
    }

    pub(super) fn set_timer(&mut self, key: TimerKey, at: Timestamp) {
        self.timers.set(key, at);
    }

    pub(super) fn cancel_timer(&mut self, key: &TimerKey) {
        self.timers.cancel(key);
    }

    /// Applies a record to this shard, updates the transaction timeout, and adds the record to `effects`.
    pub(super) fn write(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        record: TransactionRecord,
    ) {
        self.apply(&record);
        self.set_timeout(context, &record.id);
        effects.records.push(record);
    }

    pub(super) fn apply(&mut self, record: &TransactionRecord) {
        if record.value.as_ref().is_none_or(|value| value.state != TransactionState::Ongoing) {
            self.connections.remove(&*record.id);
        }
        if record.value.as_ref().is_none_or(|value| value.postponed.is_empty()) {
            self.postponing.remove(&*record.id);
        } else {
            self.postponing.insert(record.id.clone(), ());
        }
        let Some(value) = &record.value else {
            self.values.remove(&*record.id);
            self.idle.remove(&record.id);
            self.unmarked.remove(&*record.id);
            return;
        };
        if value.state.is_prepared() {
            self.unmarked.insert(record.id.clone(), Arc::new(value.partitions.clone()));
        } else {
            self.unmarked.remove(&*record.id);
        }
        if IdleIds::takes(value) {
            self.values.remove(&*record.id);
            self.idle.insert(&record.id, value);
        } else if self.values.insert(record.id.clone(), Arc::new(value.clone())).is_none() {
            self.idle.remove(&record.id);
        }
    }

    /// The timeout counts from the start of the transaction, so a change of the coordinator does not extend
    /// it.
    pub(super) fn set_timeout(&mut self, context: &Context, id: &TransactionalId) {
        let key = TimerKey::Timeout(id.clone());
        match self.values.get(&**id).filter(|value| value.state == TransactionState::Ongoing) {
            Some(value) => {
                let left = value.start_time + i64::from(value.timeout_ms) - context.wall.0;
                self.timers.set(key, context.now.plus_millis(left.clamp(0, i64::from(value.timeout_ms))));
            }
            None => self.timers.cancel(&key),
        }
    }

    /// Writes tombstones for transactional ids that were not used within `transactional.id.expiration.ms`.
    pub(super) fn expire_ids(&mut self, context: &Context, effects: &mut TransactionEffects) {
        let expiration_ms = context.image.transactional_id_expiration_ms(self.config.id_expiration_ms);
        let oldest = context.agreed.map_or(i64::MIN, |now| now.0 - expiration_ms);
        let is_idle = |value: &TransactionValue| {
            !value.state.is_prepared()
                && value.state != TransactionState::Ongoing
                && value.postponed.is_empty()
                && value.update_time <= oldest
        };
        let idle = self.values.iter().filter(|(_, value)| is_idle(value)).map(|(id, _)| id.clone());
        let packed = self.idle.iter().filter(|idle| idle.update_time() <= oldest).map(|idle| idle.id());
        let idle: Vec<_> = idle.chain(packed).take(EXPIRED_PER_STEP_MAX).collect();
        let is_partial = idle.len() == EXPIRED_PER_STEP_MAX;
        for id in idle {
            self.write(context, effects, TransactionRecord { id, value: None });
        }
        let pause = if is_partial { 0 } else { self.config.expiration_interval_ms };
        self.timers.set(TimerKey::Expiration, context.now.plus_millis(pause));
    }

    pub(super) fn description(&self, image: &MetadataImage, id: &str) -> Option<TransactionDescription> {
        let value = self.value(id)?;
        let unmarked = self.unmarked.get(id).map(|partitions| BTreeSet::clone(partitions));
        let mut partitions = unmarked.unwrap_or_else(|| value.partitions.clone());
        partitions.extend(value.postponed.iter().flat_map(|markers| markers.due(image)));
        Some(TransactionDescription {
            producer: value.producer,
            state: value.state,
            timeout_ms: value.timeout_ms,
            start_time: value.start_time,
            partitions,
            client: value.client.clone(),
        })
    }
}

/// The most ids that expire in one step, so that their tombstones fit into one batch.
const EXPIRED_PER_STEP_MAX: usize = 1_000;
