//! Adds that arrive before the previous transaction of their producer has all its markers.
//!
//! A client begins its next transaction once the decision about the last one is durable, usually milliseconds before the
//! last marker is written. Kafka answers `CONCURRENT_TRANSACTIONS`, after which clients pause for 20 ms and more, and
//! franz-go for two seconds. Here the request waits until the transaction is complete.

use klamm_protocol::ErrorCode;

use super::partitions::Addition;
use super::shard::{TimerKey, TransactionEffects, TransactionShard};
use super::{TransactionResponse, TransactionalId};
use crate::{Context, RequestId};

/// How long an add waits at most. A partition without a leader may keep a transaction from completing for longer.
pub(super) const WAIT_MS_MAX: i64 = 1_000;
/// The most waiting adds of one producer. Each leader that it writes to sends its own.
const PARKED_MAX: usize = 1_000;

/// A request without a response yet.
#[derive(Clone, Debug)]
pub(super) struct ParkedAdd {
    pub(super) request_id: RequestId,
    pub(super) addition: Addition,
}

impl TransactionShard {
    /// Lets an add wait until the transaction is complete.
    pub(super) fn park(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        add: ParkedAdd,
    ) {
        let mut parked = self.take_parked(id);
        if parked.len() >= PARKED_MAX {
            let refused = TransactionResponse::Done(ErrorCode::ConcurrentTransactions);
            effects.responses.push((add.request_id, refused));
        } else {
            parked.push(add);
        }
        if parked.len() == 1 {
            self.set_timer(TimerKey::Parked(id.clone()), context.now.plus_millis(WAIT_MS_MAX));
        }
        self.set_parked(id, parked);
    }

    /// The transaction is complete: handles the adds that waited for it, in the order of their arrival.
    pub(super) fn resume_parked(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
    ) {
        self.cancel_timer(&TimerKey::Parked(id.clone()));
        for ParkedAdd { request_id, addition } in self.take_parked(id) {
            let code = self.add_partitions(context, effects, id, addition);
            effects.responses.push((request_id, TransactionResponse::Done(code)));
        }
    }

    /// The transaction takes too long.
    pub(super) fn refuse_parked(&mut self, effects: &mut TransactionEffects, id: &TransactionalId) {
        let refused = TransactionResponse::Done(ErrorCode::ConcurrentTransactions);
        let parked = self.take_parked(id).into_iter();
        effects.responses.extend(parked.map(|add| (add.request_id, refused.clone())));
    }
}
