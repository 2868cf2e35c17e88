//! The producer state of a partition, for idempotence and transactions (KIP-98, KIP-360, KIP-890).
//!
//! The state is derived from the batches of the log: replaying them from a [snapshot](snapshot) rebuilds it.
//! A producer takes a fixed amount of memory ([`ProducerEntry`], about 200 bytes including the map). Their
//! number is limited: above the limit, those that have been idle longest are removed as if expired.
//!
//! Producers expire by the broker's time, because a backfill has old timestamps and must still be recognised
//! when it retries (`producers-expire-by-broker-time`). A write only clears the producer's
//! [`idle_since`](ProducerEntry::idle_since), and the next search for expired producers sets it. So appends,
//! replication and replays need no clock. The expiry uses the agreed time (`DeletionTime::agreed`).

use std::collections::{BTreeMap, HashMap, HashSet};

use klamm_record::{BatchHeader, EndTxnMarker, TransactionResult};
use klamm_types::{CoordinatorEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, mutant};

use crate::cleanup::expiry::DeletionTime;
use crate::error::ProducerError;
use crate::producers::sequence::comes_after;
use crate::segment::index::AbortedTxn;

mod entry;
pub(crate) mod replay;
pub(crate) mod sequence;
pub(crate) mod snapshot;
mod verification;

pub use entry::{BatchMetadata, ProducerEntry};
pub use verification::TransactionGuard;

/// The batches from which the state of the log's producers can be rebuilt if everything else is lost.
#[derive(Debug, Default)]
pub(crate) struct ActiveProducers {
    /// The last offsets of the remembered batches. Sequences cannot identify them, because coordinators reuse
    /// these.
    pub(crate) batches: HashSet<Offset>,
    /// The epochs of producers without a remembered batch, which only a marker records.
    pub(crate) epochs: HashMap<ProducerId, ProducerEpoch>,
    /// The producers that have none of `batches`, but may have earlier ones.
    pub(crate) without_batch: HashSet<ProducerId>,
}

/// A transaction that has records before some offset, and no marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct OpenTransaction {
    pub(crate) producer_id: ProducerId,
    pub(crate) producer_epoch: ProducerEpoch,
    /// The newest epoch of the coordinators that wrote markers for this producer.
    pub(crate) coordinator_epoch: CoordinatorEpoch,
    pub(crate) first_offset: Offset,
}

/// The result of checking a batch against the producer's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SequenceCheck {
    /// The batch continues the sequence (or has none).
    New,
    /// The batch has sequences that its producer has passed. Only the log shows whether it is a duplicate.
    Old,
}

/// How many producers were forgotten, by the reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ForgottenProducers {
    /// They were idle for `producer.id.expiration.ms`.
    pub expired: usize,
    /// They were idle longest when their partition had too many.
    pub evicted: usize,
}

/// The producers of one partition.
#[derive(Debug)]
pub(crate) struct Producers {
    entries: HashMap<ProducerId, Box<ProducerEntry>, foldhash::fast::RandomState>,
    /// Open transactions by the first offset they wrote.
    open: BTreeMap<Offset, ProducerId>,
    /// Ended transactions whose marker is not below the high watermark yet: first offset to marker offset.
    unreplicated: BTreeMap<Offset, Offset>,
    /// Transactions whose coordinators are being asked before the first write.
    verifications: verification::Verifications,
    entries_max: usize,
    /// How many producers were evicted since the last search for expired ones.
    evicted: usize,
}

impl Producers {
    pub(crate) fn new(entries_max: usize) -> Self {
        Self {
            entries: HashMap::default(),
            open: BTreeMap::new(),
            unreplicated: BTreeMap::new(),
            verifications: verification::Verifications::default(),
            entries_max: entries_max.max(1),
            evicted: 0,
        }
    }

    /// The state of each producer, by id.
    pub(crate) fn entries(&self) -> Vec<(ProducerId, ProducerEntry)> {
        let mut entries: Vec<_> = self.entries.iter().map(|(id, entry)| (*id, **entry)).collect();
        entries.sort_unstable_by_key(|(id, _)| *id);
        entries
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Checks that the producer has written after `damage_end`, or begins a new sequence. Otherwise damage
    /// may hide batches of which this one is the retry or the successor.
    pub(crate) fn check_known_after(
        &self,
        batch: &BatchHeader,
        damage_end: Offset,
    ) -> Result<(), ProducerError> {
        let producer_id = batch.producer_id();
        let last = self.entries.get(&producer_id).and_then(|entry| entry.batches().last());
        let is_known = last.is_some_and(|last| last.last_offset >= damage_end);
        if is_known || !batch.has_producer_id() || batch.base_sequence() == 0 {
            return Ok(());
        }
        Err(ProducerError::HiddenByDamage { producer_id })
    }

    /// Checks a client's batch before it is appended. A batch without a producer id always passes. An unknown
    /// producer must start with `first_sequence`, or may start with any if that is `None` (KIP-360).
    pub(crate) fn check(
        &self,
        batch: &BatchHeader,
        first_sequence: Option<i32>,
    ) -> Result<SequenceCheck, ProducerError> {
        if !batch.has_producer_id() {
            return Ok(SequenceCheck::New);
        }
        let (producer_id, epoch, sequence) =
            (batch.producer_id(), batch.producer_epoch(), batch.base_sequence());
        let Some(entry) = self.entries.get(&producer_id) else {
            return match first_sequence.filter(|first| *first != sequence) {
                Some(expected) => Err(ProducerError::OutOfOrderSequence { producer_id, sequence, expected }),
                None => Ok(SequenceCheck::New),
            };
        };
        if epoch < entry.epoch {
            return Err(ProducerError::Fenced { producer_id, epoch, current: entry.epoch });
        }
        let expected = if epoch == entry.epoch { entry.next_sequence() } else { 0 };
        if epoch == entry.epoch && entry.len > 0 && comes_after(expected, sequence) {
            if mutant!("retry-appended-twice") {
                return Ok(SequenceCheck::New);
            }
            return Ok(SequenceCheck::Old);
        }
        if sequence != expected {
            return Err(ProducerError::OutOfOrderSequence { producer_id, sequence, expected });
        }
        if let Some(since) = entry.txn_first_offset
            && !batch.attributes().is_transactional()
        {
            return Err(ProducerError::TransactionOpen { producer_id, since });
        }
        Ok(SequenceCheck::New)
    }

    /// The state of one producer.
    pub(crate) fn entry(&self, producer_id: ProducerId) -> Option<&ProducerEntry> {
        self.entries.get(&producer_id).map(Box::as_ref)
    }

    /// Checks that a batch of a transaction does not have the sequence of one in an ended transaction, of
    /// which it would look like a duplicate. librdkafka uses a sequence again if it has aborted without the
    /// response to its batch.
    pub(crate) fn check_not_reused(&self, batch: &BatchHeader) -> Result<(), ProducerError> {
        let producer_id = batch.producer_id();
        let sequence = batch.base_sequence();
        let entry = self.entries.get(&producer_id).filter(|entry| entry.epoch == batch.producer_epoch());
        match entry.and_then(|entry| entry.first_sequence_of_transaction()) {
            Some(first) if comes_after(first, sequence) => {
                Err(ProducerError::SequenceReused { producer_id, sequence })
            }
            _ => Ok(()),
        }
    }

    /// Checks that no newer incarnation of the producer has written. A coordinator's batches have no sequence
    /// to check.
    pub(crate) fn check_epoch(&self, batch: &BatchHeader) -> Result<(), ProducerError> {
        let (producer_id, epoch) = (batch.producer_id(), batch.producer_epoch());
        match self.entries.get(&producer_id) {
            Some(entry) if batch.has_producer_id() && epoch < entry.epoch => {
                Err(ProducerError::Fenced { producer_id, epoch, current: entry.epoch })
            }
            _ => Ok(()),
        }
    }

    /// Called before a producer writes to a transaction. `None` if it has already written to it. Otherwise
    /// the caller must ask its coordinator first and pass the guard with the write.
    pub(crate) fn begin_transaction(
        &mut self,
        producer_id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<Option<TransactionGuard>, ProducerError> {
        match self.entries.get(&producer_id) {
            Some(entry) if epoch < entry.epoch => {
                Err(ProducerError::Fenced { producer_id, epoch, current: entry.epoch })
            }
            Some(entry) if epoch == entry.epoch && entry.txn_first_offset.is_some() => Ok(None),
            _ => Ok(Some(self.verify(producer_id, epoch))),
        }
    }

    /// The guard for a write whose transaction the coordinator must confirm.
    pub(crate) fn verify(&mut self, producer_id: ProducerId, epoch: ProducerEpoch) -> TransactionGuard {
        self.verifications.begin(producer_id, epoch)
    }

    /// Checks that a batch belongs to an open transaction, or is the first of one that its coordinator has
    /// confirmed.
    pub(crate) fn check_transaction(
        &self,
        batch: &BatchHeader,
        guard: Option<TransactionGuard>,
    ) -> Result<(), ProducerError> {
        let producer_id = batch.producer_id();
        let entry = self.entries.get(&producer_id).filter(|entry| entry.epoch == batch.producer_epoch());
        let is_open = entry.is_some_and(|entry| entry.txn_first_offset.is_some());
        let is_verified = guard.is_some_and(|guard| self.verifications.holds(producer_id, guard));
        if is_open || is_verified || mutant!("late-write-opens-transaction") {
            return Ok(());
        }
        Err(ProducerError::TransactionNotOpen { producer_id })
    }

    /// Checks a transaction marker before it is appended. With `bumps_epoch` the producer gets a new epoch
    /// for each transaction, and the marker has that of the next one (KIP-890).
    pub(crate) fn check_marker(
        &mut self,
        batch: &BatchHeader,
        marker: &EndTxnMarker,
        bumps_epoch: bool,
    ) -> Result<(), ProducerError> {
        let producer_id = batch.producer_id();
        let Some(entry) = self.entries.get(&producer_id) else {
            self.verifications.on_marker(producer_id, batch.producer_epoch(), bumps_epoch);
            return Ok(());
        };
        if batch.producer_epoch() < entry.epoch {
            let (epoch, current) = (batch.producer_epoch(), entry.epoch);
            return Err(ProducerError::Fenced { producer_id, epoch, current });
        }
        if marker.coordinator_epoch < entry.coordinator_epoch && !mutant!("old-coordinator-writes-marker") {
            let (epoch, current) = (marker.coordinator_epoch.0, entry.coordinator_epoch.0);
            return Err(ProducerError::CoordinatorFenced { epoch, current });
        }
        // If each transaction has a new epoch, a marker with the epoch of the open transaction is that of the
        // previous transaction, sent again.
        let is_open = entry.txn_first_offset.is_some();
        if bumps_epoch && batch.producer_epoch() == entry.epoch && is_open {
            let epoch = batch.producer_epoch();
            return Err(ProducerError::Fenced { producer_id, epoch, current: entry.epoch });
        }
        self.verifications.on_marker(producer_id, batch.producer_epoch(), bumps_epoch);
        Ok(())
    }

    /// Updates the state with an appended data batch, whose offsets are assigned.
    pub(crate) fn on_batch(&mut self, batch: &BatchHeader) {
        if !batch.has_producer_id() {
            return;
        }
        let entry = self.entries.entry(batch.producer_id()).or_default();
        entry.advance_epoch(batch.producer_epoch());
        entry.push(BatchMetadata::from(batch));
        if batch.attributes().is_transactional() && entry.txn_first_offset.is_none() {
            entry.txn_first_offset = Some(batch.base_offset());
            self.open.insert(batch.base_offset(), batch.producer_id());
            self.verifications.on_written(batch.producer_id());
        }
        self.evict();
    }

    /// Updates the state with an appended marker. Returns the transaction if it was aborted, for the index.
    pub(crate) fn on_marker(&mut self, batch: &BatchHeader, marker: &EndTxnMarker) -> Option<AbortedTxn> {
        let (producer_id, last_offset) = (batch.producer_id(), batch.last_offset());
        let entry = self.entries.entry(producer_id).or_default();
        entry.advance_epoch(batch.producer_epoch());
        entry.coordinator_epoch = entry.coordinator_epoch.max(marker.coordinator_epoch);
        entry.last_timestamp = batch.max_timestamp();
        entry.idle_since = None;
        let first_offset = entry.txn_first_offset.take()?;
        self.open.remove(&first_offset);
        self.unreplicated.insert(first_offset, last_offset);
        let last_stable_offset = self.open.keys().next().copied().unwrap_or(last_offset.next());
        let txn = AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset };
        (marker.result == TransactionResult::Abort).then_some(txn)
    }

    /// The first offset of a transaction that is open and has a record at or after `start`, or whose marker may still be
    /// lost.
    pub(crate) fn first_unstable_offset(&self, start: Offset) -> Option<Offset> {
        let reaches_start = |producer_id: &ProducerId| {
            let last = self.entries.get(producer_id).and_then(|entry| entry.batches().last());
            last.is_none_or(|last| last.last_offset >= start)
        };
        let open = self.open.iter().find(|(first, id)| **first >= start || reaches_start(id));
        let open = open.map(|(first, _)| first);
        let unreplicated = self.unreplicated.keys().next();
        open.into_iter().chain(unreplicated).min().copied().filter(|_| !mutant!("open-transaction-is-stable"))
    }

    /// The open transactions that began below `end`, oldest first.
    pub(crate) fn open_before(&self, end: Offset) -> Vec<OpenTransaction> {
        let describe = |(first_offset, producer_id): (&Offset, &ProducerId)| {
            let entry = self.entries.get(producer_id)?;
            Some(OpenTransaction {
                producer_id: *producer_id,
                producer_epoch: entry.epoch,
                coordinator_epoch: entry.coordinator_epoch,
                first_offset: *first_offset,
            })
        };
        self.open.range(..end).filter_map(describe).collect()
    }

    /// Removes ended transactions whose marker is below `high_watermark`, since their result is final.
    /// Returns whether there were any.
    pub(crate) fn on_high_watermark(&mut self, high_watermark: Offset) -> bool {
        let before = self.unreplicated.len();
        if before > 0 {
            self.unreplicated.retain(|_, marker| *marker >= high_watermark);
        }
        self.unreplicated.len() != before
    }

    /// Forgets producers that have written nothing for `expiration_ms`, unless they have a transaction open.
    /// Returns their number, and that of the evictions since the last call.
    pub(crate) fn expire(&mut self, time: DeletionTime, expiration_ms: i64) -> ForgottenProducers {
        let evicted = std::mem::take(&mut self.evicted);
        let before = self.entries.len();
        // Without an agreed time no producer expires or is marked as idle: this node's clock may be behind.
        let Some(agreed) = time.agreed else { return ForgottenProducers { expired: 0, evicted } };
        self.entries.retain(|_, entry| {
            let mut idle_since = *entry.idle_since.get_or_insert(time.wall.max(agreed));
            if mutant!("backfill-expires-producer") {
                idle_since = entry.last_timestamp;
            }
            entry.txn_first_offset.is_some() || agreed.millis_since(idle_since) < expiration_ms
        });
        self.entries.shrink_to_fit();
        ForgottenProducers { expired: before - self.entries.len(), evicted }
    }

    /// If there are too many producers, removes the tenth that has been idle longest.
    fn evict(&mut self) {
        if self.entries.len() <= self.entries_max {
            return;
        }
        let idle = self.entries.iter().filter(|(_, entry)| entry.txn_first_offset.is_none());
        // Among producers that wrote between the same two searches, the offsets give the order.
        let last_write = |entry: &ProducerEntry| {
            let offset = entry.batches().last().map_or(Offset(i64::MAX), |last| last.last_offset);
            (entry.idle_since.unwrap_or(Timestamp(i64::MAX)), offset)
        };
        let mut oldest: Vec<_> = idle.map(|(id, entry)| (last_write(entry), *id)).collect();
        let count = (self.entries_max / 10).max(1).min(oldest.len());
        if count < oldest.len() {
            oldest.select_nth_unstable(count);
        }
        for (_, id) in &oldest[..count] {
            self.entries.remove(id);
        }
        self.evicted += count;
    }

    /// The batches below `end` without which the state could not be rebuilt.
    pub(crate) fn active_below(&self, end: Offset) -> ActiveProducers {
        let mut active = ActiveProducers::default();
        for (id, entry) in &self.entries {
            if entry.batches().is_empty() {
                active.epochs.insert(*id, entry.epoch);
            }
            let batches = entry.continued_batches().iter().map(|batch| batch.last_offset);
            let before = active.batches.len();
            active.batches.extend(batches.filter(|offset| *offset < end));
            let is_new = entry.epoch == ProducerEpoch(0)
                && entry.batches().first().is_some_and(|oldest| oldest.first_sequence() == 0);
            if active.batches.len() == before && !is_new {
                active.without_batch.insert(*id);
            }
        }
        active
    }

    fn insert(&mut self, producer_id: ProducerId, entry: ProducerEntry) {
        if let Some(first_offset) = entry.txn_first_offset {
            self.open.insert(first_offset, producer_id);
        }
        self.entries.insert(producer_id, Box::new(entry));
    }

    /// An empty state to replace this one. The `TransactionGuard`s that this one has issued are invalid in
    /// it.
    pub(crate) fn cleared(&self) -> Self {
        let mut verifications = self.verifications.clone();
        verifications.clear();
        Self { verifications, ..Self::new(self.entries_max) }
    }

    /// Forgets everything. Guards from before stay invalid.
    pub(crate) fn clear(&mut self) {
        *self = self.cleared();
    }
}

impl Default for ProducerEntry {
    fn default() -> Self {
        Self {
            epoch: ProducerEpoch::NONE,
            coordinator_epoch: CoordinatorEpoch::NONE,
            last_timestamp: Timestamp::NONE,
            idle_since: None,
            txn_first_offset: None,
            batches: [BatchMetadata::NONE; ProducerEntry::BATCHES],
            len: 0,
        }
    }
}

#[cfg(test)]
#[path = "producers/producers_test.rs"]
mod tests;
