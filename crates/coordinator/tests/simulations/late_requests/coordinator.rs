//! The coordinator: the real state machine, with a log of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_coordinator::transaction::{
    PendingMarkers, Producer, TransactionConfig, TransactionRecord, TransactionRequest, TransactionResponse,
    TransactionShard, TransactionState, TransactionValue,
};
use klamm_coordinator::{Context, Effects, RecordPosition, RequestId, Shard, TopicChanges};
use klamm_metadata::{MetadataDelta, MetadataImage, MetadataRecord};
use klamm_types::{Offset, ProducerId, Timestamp};

pub(crate) const ID: &str = "copier";

pub(crate) struct Coordinator {
    shard: TransactionShard,
    log: Vec<TransactionRecord>,
    /// Rises with each failover.
    pub(crate) epoch: i32,
    fresh: i64,
    /// Responses that were not sent yet.
    responses: Vec<(RequestId, TransactionResponse)>,
    image: Arc<MetadataImage>,
    /// Without the topic in its metadata, the coordinator postpones no marker.
    pub(crate) sees_topic: bool,
}

impl Coordinator {
    pub(crate) fn new() -> Self {
        let shard = TransactionShard::new(TransactionConfig::default());
        Self {
            shard,
            log: Vec::new(),
            epoch: 0,
            fresh: 1_000,
            responses: Vec::new(),
            image: Arc::new(MetadataImage::empty()),
            sees_topic: true,
        }
    }

    /// With a producer that has used this many epochs.
    pub(crate) fn starting_at(epoch: i16) -> Self {
        let mut this = Self::new();
        let value = TransactionValue {
            producer: Producer { id: ProducerId(this.fresh), epoch },
            last_epoch: -1,
            previous_producer: ProducerId::NONE,
            next_producer: ProducerId::NONE,
            timeout_ms: 60_000,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            update_time: this.context(0).wall.0,
            start_time: -1,
            bumps_epoch: false,
            client: None,
            topics: BTreeSet::new(),
            postponed: Vec::new(),
        };
        this.log.push(TransactionRecord { id: ID.into(), value: Some(value) });
        this.fail_over(0);
        this
    }

    pub(crate) fn value(&self) -> Option<Arc<TransactionValue>> {
        self.shard.value(ID)
    }

    /// The response to a request, if it has one that was not sent yet.
    pub(crate) fn response(&self, request_id: RequestId) -> Option<&TransactionResponse> {
        self.responses.iter().find(|(id, _)| *id == request_id).map(|(_, response)| response)
    }

    fn image(&self) -> Arc<MetadataImage> {
        if self.sees_topic { Arc::clone(&self.image) } else { Arc::new(MetadataImage::empty()) }
    }

    /// Changes the metadata. The shard learns of that only with [`notice_topics`](Self::notice_topics).
    pub(crate) fn change_topic(&mut self, record: &MetadataRecord) {
        let mut delta = MetadataDelta::new(MetadataImage::clone(&self.image));
        delta.replay(record).unwrap();
        self.image = Arc::new(delta.image().clone());
    }

    pub(crate) fn notice_topics(&mut self, now: i64) {
        self.shard.on_topics_changed(&self.context(now), &TopicChanges::default(), &mut Effects::default());
    }

    fn context(&self, now: i64) -> Context {
        Context {
            now: Timestamp(now),
            wall: Timestamp(1_766_000_000_000 + now),
            agreed: Some(Timestamp(1_766_000_000_000 + now)),
            random: self.epoch.unsigned_abs().into(),
            next_offset: Offset(i64::try_from(self.log.len()).unwrap()),
            image: self.image(),
        }
    }

    /// Handles a request, a second time with a new producer id if it needs one. Returns the value to which
    /// the request was applied, which includes a completion that has waited for it.
    pub(crate) fn ask(
        &mut self,
        now: i64,
        request_id: RequestId,
        request: TransactionRequest,
    ) -> Option<TransactionValue> {
        let (before, records) = (self.value(), self.log.len());
        let is_marked = self.pending().iter().any(|pending| pending.partitions.is_empty());
        self.handle(now, request_id, request);
        let completion = self.log.get(records).filter(|_| is_marked).and_then(|record| record.value.clone());
        completion.or_else(|| before.as_deref().cloned())
    }

    fn handle(&mut self, now: i64, request_id: RequestId, mut request: TransactionRequest) {
        loop {
            let mut effects = Effects::default();
            self.shard.on_request(&self.context(now), request_id, request.clone(), &mut effects);
            self.log.append(&mut effects.records);
            if effects.responses != [(request_id, TransactionResponse::NeedsProducerId)] {
                self.responses.append(&mut effects.responses);
                return;
            }
            self.fresh += 1;
            match &mut request {
                TransactionRequest::InitProducerId { fresh, .. } | TransactionRequest::End { fresh, .. } => {
                    *fresh = Some(ProducerId(self.fresh));
                }
                other => panic!("{other:?} needs no producer id"),
            }
        }
    }

    /// What it has answered since the last call, to any request so far.
    pub(crate) fn take_responses(&mut self) -> Vec<(RequestId, TransactionResponse)> {
        std::mem::take(&mut self.responses)
    }

    /// Runs the timers that are due.
    pub(crate) fn on_time(&mut self, now: i64) {
        while self.shard.next_wakeup().is_some_and(|at| at.0 <= now) {
            let mut effects = Effects::default();
            self.shard.on_tick(&self.context(now), &mut effects);
            self.log.append(&mut effects.records);
            self.responses.append(&mut effects.responses);
        }
    }

    pub(crate) fn pending(&self) -> Vec<PendingMarkers> {
        self.shard.pending_markers(&self.image())
    }

    /// Another node takes over with what the log says.
    pub(crate) fn fail_over(&mut self, now: i64) {
        let mut shard = TransactionShard::new(TransactionConfig::default());
        for (offset, record) in (0..).zip(&self.log) {
            let (key, value) = TransactionShard::encode(record);
            let read = TransactionShard::decode(&key, value.as_deref()).unwrap().unwrap();
            shard.replay(RecordPosition { offset: Offset(offset), producer: None }, &read);
        }
        if let Some(value) = self.shard.value(ID) {
            assert_eq!(shard.value(ID), Some(value), "transaction-replay-matches");
        }
        self.epoch += 1;
        let mut effects = Effects::default();
        shard.on_loaded(&self.context(now), &mut effects);
        self.log.append(&mut effects.records);
        self.shard = shard;
    }

    /// Whether a transaction is open or waits for markers.
    pub(crate) fn is_busy(&self) -> bool {
        let state = self.shard.value(ID).map(|value| value.state);
        state == Some(TransactionState::Ongoing) || self.shard.has_pending_work()
    }

    /// Checks that each transaction has one decision, and that epochs rise.
    pub(crate) fn check_log(&self) {
        for pair in self.log.windows(2) {
            let (before, after) = (pair[0].value.as_ref().unwrap(), pair[1].value.as_ref().unwrap());
            let (old, new) = (before.producer, after.producer);
            let epochs = if new.id == old.id { old.epoch..=old.epoch.saturating_add(1) } else { 0..=0 };
            assert!(new >= old && epochs.contains(&new.epoch), "producer-epochs-rise-by-one: {pair:?}");
            let is_same = (old, before.state, before.start_time) == (new, after.state, after.start_time);
            let is_allowed = match before.state {
                _ if is_same && before.postponed != after.postponed => true,
                _ if is_same && before.topics != after.topics => true,
                TransactionState::PrepareCommit => after.state == TransactionState::CompleteCommit,
                TransactionState::PrepareAbort => after.state == TransactionState::CompleteAbort,
                // A producer whose epochs are used up gets a new id in the same state.
                TransactionState::CompleteAbort if new.id != old.id => true,
                _ => {
                    !matches!(after.state, TransactionState::CompleteCommit | TransactionState::CompleteAbort)
                }
            };
            assert!(is_allowed, "one-decision: {:?} after {:?}", after.state, before.state);
        }
    }
}
