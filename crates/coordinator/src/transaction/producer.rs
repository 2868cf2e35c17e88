//! InitProducerId: assigns producer ids and epochs, and fences old producers.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_types::{ProducerId, may_be_foreign};

use super::shard::{TransactionEffects, TransactionShard};
use super::value::EPOCH_LAST;
use super::{
    Producer, ProducerClient, TransactionRecord, TransactionResponse, TransactionState, TransactionValue,
    TransactionalId,
};
use crate::Context;

/// The parameters of an InitProducerId request.
pub(super) struct Init {
    pub(super) id: TransactionalId,
    pub(super) timeout_ms: i32,
    pub(super) expected: Option<Producer>,
    pub(super) fresh: Option<ProducerId>,
    pub(super) client: Option<Arc<ProducerClient>>,
}

enum InitAction {
    /// A retry after a lost response: return the same result.
    Repeated,
    /// Bump the epoch. `last_epoch` is the epoch in the request, or -1, and identifies a retry.
    Next {
        last_epoch: i16,
    },
    /// Use a new producer id: there is none yet, or its epochs are exhausted.
    Fresh,
    /// A transaction is open: abort it, and let the client retry.
    AbortFirst,
    Rejected(ErrorCode),
}

impl TransactionShard {
    /// Assigns an epoch to a producer instance. Requests with a lower epoch fail from now on.
    pub(super) fn init_producer(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        init: &Init,
    ) -> TransactionResponse {
        if init.timeout_ms <= 0 || init.timeout_ms > self.config.timeout_max_ms {
            return TransactionResponse::Producer(Err(ErrorCode::InvalidTransactionTimeout));
        }
        let stored = self.value(&init.id);
        let action = stored.as_ref().map_or(InitAction::Fresh, |value| validate_init(value, init.expected));
        // A mirror topic refuses producer ids that the source cluster may have used too. Once this cluster
        // allocates ids above those, a producer that restarts with an old id gets a new one.
        let replaces_old_id = init.expected.is_none() && !may_be_foreign(context.image.producer_ids.end());
        let action = match (action, &stored) {
            (InitAction::Next { .. }, Some(value))
                if replaces_old_id && may_be_foreign(value.producer.id) =>
            {
                InitAction::Fresh
            }
            (action, _) => action,
        };
        let (producer, last_epoch) = match (action, &stored) {
            (InitAction::Rejected(code), _) => return TransactionResponse::Producer(Err(code)),
            (InitAction::AbortFirst, _) => {
                // A new instance replaces the old one, which must not get the next epoch by retrying.
                let is_recovery = init.expected.is_some();
                self.abort_for_coordinator(context, effects, &init.id, is_recovery);
                return TransactionResponse::Producer(Err(ErrorCode::ConcurrentTransactions));
            }
            (InitAction::Repeated, Some(value)) => return TransactionResponse::Producer(Ok(value.producer)),
            (InitAction::Next { last_epoch }, Some(value)) => {
                (Producer { id: value.producer.id, epoch: value.producer.epoch + 1 }, last_epoch)
            }
            (InitAction::Fresh | InitAction::Repeated | InitAction::Next { .. }, _) => match init.fresh {
                Some(id) => (Producer { id, epoch: 0 }, -1),
                None => return TransactionResponse::NeedsProducerId,
            },
        };
        // The previous id lets its owner repeat a request. A replaced instance must not get the new id that
        // way.
        let previous = stored.as_ref().map(|value| value.producer.id);
        let previous = previous.filter(|id| *id == producer.id || init.expected.is_some());
        let value = TransactionValue {
            producer,
            last_epoch,
            previous_producer: previous.unwrap_or(ProducerId::NONE),
            next_producer: ProducerId::NONE,
            timeout_ms: init.timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            update_time: context.wall.0,
            start_time: -1,
            bumps_epoch: false,
            client: init.client.clone(),
            topics: BTreeSet::new(),
            postponed: stored.map(|value| value.postponed.clone()).unwrap_or_default(),
        };
        self.write(context, effects, TransactionRecord { id: init.id.clone(), value: Some(value) });
        TransactionResponse::Producer(Ok(producer))
    }
}

fn validate_init(value: &TransactionValue, expected: Option<Producer>) -> InitAction {
    if value.state.is_prepared() {
        return InitAction::Rejected(ErrorCode::ConcurrentTransactions);
    }
    let is_exhausted = value.producer.epoch >= EPOCH_LAST - 1;
    if let Some(expected) = expected {
        let is_previous = expected.id == value.previous_producer && expected.epoch >= EPOCH_LAST - 1;
        if expected.id != value.producer.id && !is_previous {
            return InitAction::Rejected(ErrorCode::ProducerFenced);
        }
        let is_present = expected == value.producer;
        if !is_present && !value.is_repeated_by(expected) {
            return InitAction::Rejected(ErrorCode::ProducerFenced);
        }
    }
    match expected {
        _ if value.state == TransactionState::Ongoing => InitAction::AbortFirst,
        Some(expected) if value.is_repeated_by(expected) && value.producer.epoch < EPOCH_LAST => {
            InitAction::Repeated
        }
        _ if is_exhausted => InitAction::Fresh,
        Some(expected) => InitAction::Next { last_epoch: expected.epoch },
        None => InitAction::Next { last_epoch: -1 },
    }
}
