//! Passes requests, queries and timers to the modules that handle them.

use std::sync::Arc;

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, ProducerId, Timestamp};

use super::request::{Addition, DeferredAdd, ListedTransaction};
use super::shard::{TimerKey, TransactionEffects, TransactionShard};
use super::trash::WrittenMarkers;
use super::{
    TransactionQuery, TransactionRecord, TransactionRequest, TransactionResponse, TransactionState,
    TransactionValue, ending,
};
use crate::{Context, MalformedRecord, RecordPosition, RequestId, Shard, TopicChanges};

/// The most timers that run in one step. Steps of timers are at least a millisecond apart, and many
/// transactions time out together if their producers fail together.
const TIMERS_PER_STEP_MAX: usize = 200;

impl Shard for TransactionShard {
    type Request = TransactionRequest;
    type Query = TransactionQuery;
    type Response = TransactionResponse;
    type Record = TransactionRecord;

    fn on_request(
        &mut self,
        context: &Context,
        request_id: RequestId,
        request: TransactionRequest,
        effects: &mut TransactionEffects,
    ) {
        if !matches!(request, TransactionRequest::MarkersWritten { .. }) {
            self.complete_if_marked(context, effects, request.id());
        }
        let response = match request {
            TransactionRequest::InitProducerId { id, timeout_ms, expected, fresh, client } => self
                .init_producer(
                    context,
                    effects,
                    &super::producer::Init { id, timeout_ms, expected, fresh, client },
                ),
            TransactionRequest::AddPartitions { id, producer, partitions, bumps_epoch, connection } => {
                let addition = Addition { producer, partitions, bumps_epoch, connection };
                // The producer is not checked yet: the client may already use the next producer id, which is
                // valid only after completion.
                let has_to_wait = self.value(&id).is_some_and(|value| value.state.is_prepared());
                if has_to_wait {
                    return self.defer(context, effects, &id, DeferredAdd { request_id, addition });
                }
                TransactionResponse::Done(self.add_partitions(context, effects, &id, addition))
            }
            TransactionRequest::VerifyPartitions { id, producer, partitions } => {
                TransactionResponse::Verified(self.verify_partitions(context, &id, producer, partitions))
            }
            TransactionRequest::End { id, producer, committed, bumps_epoch, fresh, connection } => {
                let end = ending::End { id, producer, committed, bumps_epoch, fresh, connection };
                self.end(context, effects, &end)
            }
            TransactionRequest::MarkersWritten {
                id,
                producer,
                started,
                load_id,
                postponed_for,
                partitions,
            } => {
                let decided = ending::Decided { producer, started };
                match postponed_for {
                    _ if load_id != self.load_id => {}
                    Some(topic) => {
                        let written = WrittenMarkers { topic, decided, partitions };
                        self.postponed_markers_written(context, effects, &id, written);
                    }
                    None => self.markers_written(context, effects, &id, decided, &partitions),
                }
                TransactionResponse::Done(ErrorCode::None)
            }
        };
        effects.responses.push((request_id, response));
    }

    fn query(&self, context: &Context, query: TransactionQuery) -> TransactionResponse {
        match query {
            TransactionQuery::Describe(id) => {
                TransactionResponse::Described(self.description(&context.image, &id))
            }
            TransactionQuery::List { states, producers, open_longer_than_ms } => {
                let passes = |value: &TransactionValue| {
                    let is_open = value.state == TransactionState::Ongoing || value.state.is_prepared();
                    (states.is_empty() || states.contains(&value.state))
                        && (producers.is_empty() || producers.contains(&value.producer.id))
                        && open_longer_than_ms
                            .is_none_or(|least| is_open && context.wall.0 - value.start_time > least)
                };
                let unpacked = self.values.iter().map(|(id, value)| (id.clone(), Arc::clone(value)));
                let idle = self.idle.iter().map(|idle| (idle.id(), Arc::new(idle.value())));
                let listed = unpacked.chain(idle).filter(|(_, value)| passes(value));
                let rows = listed.map(|(id, value)| ListedTransaction {
                    id,
                    producer: value.producer.id,
                    state: value.state,
                });
                TransactionResponse::Listed(rows.collect())
            }
        }
    }

    fn on_tick(&mut self, context: &Context, effects: &mut TransactionEffects) {
        for _ in 0..TIMERS_PER_STEP_MAX {
            match self.timers.take_due(context.now) {
                Some(TimerKey::Timeout(id)) => self.abort_overdue(context, effects, &id),
                Some(TimerKey::Deferred(id)) => self.reject_deferred(effects, &id),
                Some(TimerKey::Completion(id)) => self.complete_if_marked(context, effects, &id),
                Some(TimerKey::Topics(id)) => self.follow_topics(context, effects, &id),
                Some(TimerKey::Expiration) => {
                    // `on_topics_changed` is not repeated if its step is undone, so this periodic check
                    // drops the postponed markers of erased topics too.
                    self.check_topics(context);
                    return self.expire_ids(context, effects);
                }
                None => return,
            }
        }
    }

    fn next_wakeup(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    fn has_pending_work(&self) -> bool {
        !self.unmarked.is_empty() || !self.postponing.is_empty()
    }

    fn on_topics_changed(&mut self, context: &Context, _: &TopicChanges, _: &mut TransactionEffects) {
        self.check_topics(context);
    }

    fn on_loaded(&mut self, context: &Context, effects: &mut TransactionEffects) {
        self.load_id = context.random;
        for id in self.values.keys().cloned().collect::<Vec<_>>() {
            self.set_timeout(context, &id);
            self.complete_if_marked(context, effects, &id);
        }
        self.check_topics(context);
        self.timers.set(TimerKey::Expiration, context.now.plus_millis(self.config.expiration_interval_ms));
    }

    fn replay(&mut self, _: RecordPosition, record: &TransactionRecord) {
        self.apply(record);
    }

    fn replay_end_transaction(&mut self, _: Offset, _: ProducerId, _: bool) {
        // The topic has no transactional records.
    }

    fn expired_by(record: &TransactionRecord) -> Option<&'static str> {
        record.value.is_none().then_some("transactional ids beyond transactional.id.expiration.ms")
    }

    fn encode(record: &TransactionRecord) -> (Bytes, Option<Bytes>) {
        super::codec::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<TransactionRecord>, MalformedRecord> {
        super::codec::decode(key, value)
    }
}
