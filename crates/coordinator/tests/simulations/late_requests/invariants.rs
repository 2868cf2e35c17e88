//! Checks the invariants that must hold after each step, by their ids in `docs/internals/invariants.md`.

use std::collections::BTreeMap;

use klamm_coordinator::transaction::{
    PendingMarkers, Producer, TransactionRequest, TransactionResponse, TransactionState, TransactionValue,
};
use klamm_types::{ProducerId, TopicPartition};

use super::Level;
use super::leader::{Leader, Write};

/// A request that the coordinator has handled, with its state before and after.
pub(crate) struct Step<'a> {
    pub(crate) request: &'a TransactionRequest,
    /// `None` for an add that waits.
    pub(crate) response: Option<&'a TransactionResponse>,
    pub(crate) before: Option<&'a TransactionValue>,
    pub(crate) after: Option<&'a TransactionValue>,
}

pub(crate) struct Invariants {
    seed: u64,
    level: Level,
    /// The newest producer that InitProducerId has answered.
    initialised: Option<Producer>,
    /// The first successful response to each EndTxn that bumps the epoch, by its producer and whether it
    /// commits.
    ended: BTreeMap<(Producer, bool), Producer>,
    /// The number of the transaction that has written with each epoch.
    writers: BTreeMap<Producer, u64>,
    coordinator_epochs: BTreeMap<(TopicPartition, ProducerId), i32>,
}

impl Invariants {
    pub(crate) fn new(seed: u64, level: Level) -> Self {
        Self {
            seed,
            level,
            initialised: None,
            ended: BTreeMap::new(),
            writers: BTreeMap::new(),
            coordinator_epochs: BTreeMap::new(),
        }
    }

    pub(crate) fn on_request(&mut self, step: &Step<'_>) {
        let (seed, request) = (self.seed, step.request);
        let answered = match step.response {
            Some(TransactionResponse::Producer(outcome)) => outcome.ok(),
            _ => None,
        };
        match *request {
            TransactionRequest::InitProducerId { .. } => self.initialised = self.initialised.max(answered),
            TransactionRequest::AddPartitions { producer, .. } | TransactionRequest::End { producer, .. }
                if Some(producer) < self.initialised =>
            {
                assert_eq!(step.before, step.after, "old-epochs-fenced, seed {seed}: {request:?} is fenced");
            }
            _ => {}
        }
        if let TransactionRequest::End { producer, committed, bumps_epoch: true, .. } = *request {
            if let Some(first) = self.ended.get(&(producer, committed)).copied() {
                assert_eq!(
                    step.before, step.after,
                    "retries-change-nothing, seed {seed}: {request:?} is repeated"
                );
                let is_latest = step.before.is_some_and(|value| value.producer == first && !is_open(value));
                assert_eq!(
                    answered,
                    is_latest.then_some(first),
                    "retries-change-nothing, seed {seed}: {request:?}"
                );
            } else if let Some(next) = answered {
                assert!(next.epoch < i16::MAX, "producer-epochs-rise-by-one, seed {seed}: {request:?}");
                self.ended.insert((producer, committed), next);
            }
        }
    }

    /// A record was appended. Until a postponed marker arrives, its partition cannot know the next epoch.
    pub(crate) fn on_write(&mut self, write: &Write, awaits_abort: bool) {
        let seed = self.seed;
        assert!(
            Some(write.producer) >= self.initialised || awaits_abort,
            "old-epochs-fenced, seed {seed}: {write:?} is fenced"
        );
        if self.level == Level::New {
            let first = *self.writers.entry(write.producer).or_insert(write.transaction());
            assert_eq!(first, write.transaction(), "one-epoch-per-transaction, seed {seed}: {write:?}");
        }
    }

    /// A marker was appended.
    pub(crate) fn on_marker(&mut self, at: &TopicPartition, producer: ProducerId, coordinator_epoch: i32) {
        let before = self.coordinator_epochs.insert((at.clone(), producer), coordinator_epoch);
        assert!(
            before <= Some(coordinator_epoch),
            "coordinator-epoch-never-falls, seed {}: {at} had {before:?}",
            self.seed
        );
    }

    /// A marker has ended an open transaction, while the coordinator had the decisions `prepared`.
    pub(crate) fn on_transaction_ended(&self, marker: &PendingMarkers, prepared: &[PendingMarkers]) {
        let decision = |one: &PendingMarkers| (one.producer, one.started, one.committed);
        let is_decided = prepared.iter().any(|one| decision(one) == decision(marker));
        assert!(
            is_decided,
            "markers-follow-decision, seed {}: {marker:?} has ended another transaction",
            self.seed
        );
    }

    /// Checks that the coordinator will send a marker for each transaction that is open in a partition.
    pub(crate) fn check_open(&self, leader: &Leader, value: Option<&TransactionValue>) {
        for producer in leader.open_producers() {
            let is_known = value.is_some_and(|value| {
                let number = leader.at.partition;
                let is_added = value.partitions.iter().any(|at| at.partition == number);
                let mut postponed = value.postponed.iter();
                (is_open(value) && value.producer.id == producer && is_added)
                    || postponed.any(|one| one.producer.id == producer && one.partitions.contains(&number))
            });
            assert!(
                is_known,
                "coordinator-knows-partition, seed {}: {producer:?} in {}, but {value:?}",
                self.seed, leader.at
            );
        }
    }
}

fn is_open(value: &TransactionValue) -> bool {
    value.state == TransactionState::Ongoing || value.state.is_prepared()
}
