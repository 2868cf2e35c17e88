//! Defers requests to add partitions that arrive before the previous transaction of their producer has all
//! its markers.
//!
//! A client begins its next transaction once the decision about the last one is durable, usually milliseconds
//! before the last marker is written. Kafka answers `CONCURRENT_TRANSACTIONS`, after which clients pause for
//! 20 ms and more, and franz-go for two seconds. Here the request waits until the transaction is complete.

use klamm_protocol::ErrorCode;

use super::request::DeferredAdd;
use super::shard::{TimerKey, TransactionEffects, TransactionShard};
use super::{TransactionResponse, TransactionalId};
use crate::Context;

/// How long an add waits at most. A partition without a leader may keep a transaction from completing for
/// longer.
pub(super) const WAIT_MS_MAX: i64 = 1_000;
/// The most waiting adds of one producer. Each leader that it writes to sends its own.
const DEFERRED_MAX: usize = 1_000;

impl TransactionShard {
    /// Lets an add wait until the transaction is complete.
    pub(super) fn defer(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        add: DeferredAdd,
    ) {
        let mut deferred = self.take_deferred(id);
        if deferred.len() >= DEFERRED_MAX {
            let rejected = TransactionResponse::Done(ErrorCode::ConcurrentTransactions);
            effects.responses.push((add.request_id, rejected));
        } else {
            deferred.push(add);
        }
        if deferred.len() == 1 {
            self.set_timer(TimerKey::Deferred(id.clone()), context.now.plus_millis(WAIT_MS_MAX));
        }
        self.set_deferred(id, deferred);
    }

    /// Handles the adds that have waited for a transaction that is now complete, in the order of their
    /// arrival.
    pub(super) fn resume_deferred(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
    ) {
        self.cancel_timer(&TimerKey::Deferred(id.clone()));
        for DeferredAdd { request_id, addition } in self.take_deferred(id) {
            let code = self.add_partitions(context, effects, id, addition);
            effects.responses.push((request_id, TransactionResponse::Done(code)));
        }
    }

    /// Rejects the waiting adds, because the previous transaction takes too long to complete.
    pub(super) fn reject_deferred(&mut self, effects: &mut TransactionEffects, id: &TransactionalId) {
        let rejected = TransactionResponse::Done(ErrorCode::ConcurrentTransactions);
        let deferred = self.take_deferred(id).into_iter();
        effects.responses.extend(deferred.map(|add| (add.request_id, rejected.clone())));
    }
}
