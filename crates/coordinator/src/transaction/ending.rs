//! EndTxn, transaction timeouts, and completion once all markers are written.

use std::collections::BTreeSet;

use klamm_protocol::ErrorCode;
use klamm_types::{ProducerId, TopicPartition, mutant};

use super::shard::{TimerKey, TransactionEffects, TransactionShard};
use super::value::EPOCH_LAST;
use super::{
    ClientConnection, Producer, TransactionRecord, TransactionResponse, TransactionState, TransactionValue,
    TransactionalId,
};
use crate::Context;

/// How long the completion of a transaction waits for the producer's next request, to share its append. No
/// client waits for the completion itself. Java's producer holds the first batch of a transaction back for 5
/// ms by default.
pub(super) const COMPLETION_DELAY_MS: i64 = 10;

/// The parameters of an EndTxn request.
pub(super) struct End {
    pub(super) id: TransactionalId,
    pub(super) producer: Producer,
    pub(super) committed: bool,
    pub(super) bumps_epoch: bool,
    pub(super) fresh: Option<ProducerId>,
    /// The connection of an older client.
    pub(super) connection: Option<ClientConnection>,
}

enum EndAction {
    /// End the open transaction.
    Decide,
    /// No transaction is open. Bump the epoch anyway, to fence everything that the client sent before.
    BumpOnly,
    /// A retry after a lost response: return the same result.
    Repeated,
    Rejected(ErrorCode),
}

/// Identifies one transaction of a transactional id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Decided {
    pub(super) producer: Producer,
    pub(super) started: i64,
}

impl Decided {
    fn of(value: &TransactionValue) -> Self {
        Self { producer: value.producer, started: value.start_time }
    }
}

impl TransactionShard {
    /// Commits or aborts a transaction. The response confirms that the decision is durable; the markers are
    /// written later.
    pub(super) fn end(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        end: &End,
    ) -> TransactionResponse {
        let Some(value) = self.value(&end.id) else {
            return TransactionResponse::Producer(Err(ErrorCode::InvalidProducerIdMapping));
        };
        let mut action =
            if end.bumps_epoch { validate_bumping_end(&value, end) } else { validate_plain_end(&value, end) };
        let ends_open = matches!(action, EndAction::Decide) && !end.bumps_epoch;
        if ends_open && self.may_be_late(&end.id, end.connection) {
            action = EndAction::Rejected(ErrorCode::ConcurrentTransactions);
        }
        match action {
            EndAction::Rejected(code) => TransactionResponse::Producer(Err(code)),
            EndAction::Repeated if end.bumps_epoch && value.producer.epoch == EPOCH_LAST => {
                self.replace_producer(context, effects, end, &value)
            }
            EndAction::Repeated => TransactionResponse::Producer(Ok(value.producer)),
            EndAction::Decide | EndAction::BumpOnly if end.bumps_epoch => {
                let is_exhausted = value.producer.epoch >= EPOCH_LAST - 1;
                if is_exhausted && end.fresh.is_none() {
                    return TransactionResponse::NeedsProducerId;
                }
                let next = end.fresh.filter(|_| is_exhausted);
                self.prepare(context, effects, &end.id, Preparation::bumping(end.committed, next, true));
                let epoch = value.producer.epoch + 1;
                let known = Producer { id: value.producer.id, epoch };
                TransactionResponse::Producer(Ok(next.map_or(known, |id| Producer { id, epoch: 0 })))
            }
            EndAction::Decide | EndAction::BumpOnly => {
                self.prepare(context, effects, &end.id, Preparation::plain(end.committed));
                TransactionResponse::Producer(Ok(value.producer))
            }
        }
    }

    /// The coordinator has aborted the transaction and used the last epoch for its markers, which no producer
    /// may have. So the producer continues with another id.
    fn replace_producer(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        end: &End,
        value: &TransactionValue,
    ) -> TransactionResponse {
        let Some(id) = end.fresh else { return TransactionResponse::NeedsProducerId };
        let producer = Producer { id, epoch: 0 };
        let value = TransactionValue {
            producer,
            last_epoch: -1,
            previous_producer: value.producer.id,
            update_time: context.wall.0,
            ..TransactionValue::clone(value)
        };
        self.write(context, effects, TransactionRecord { id: end.id.clone(), value: Some(value) });
        TransactionResponse::Producer(Ok(producer))
    }

    /// Aborts a transaction that exceeded its timeout. The producer may recover with its old epoch.
    pub(super) fn abort_overdue(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
    ) {
        self.abort_for_coordinator(context, effects, id, true);
    }

    /// Aborts an open transaction without a request from its producer, and fences the producer's epoch. With
    /// `may_recover`, the producer can still get the next epoch by sending InitProducerId with its old one.
    pub(super) fn abort_for_coordinator(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        may_recover: bool,
    ) {
        if self.value(id).is_some_and(|value| value.state == TransactionState::Ongoing) {
            let mut preparation = Preparation::bumping(false, None, may_recover);
            if mutant!("timeout-does-not-fence") {
                preparation = Preparation::plain(false);
            }
            self.prepare(context, effects, id, preparation);
        }
    }

    /// Writes the prepare record, and also the completion if no partition needs a marker.
    fn prepare(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        preparation: Preparation,
    ) {
        let Some(value) = self.value(id) else { return };
        let is_open = value.state == TransactionState::Ongoing;
        let state = if preparation.committed {
            TransactionState::PrepareCommit
        } else {
            TransactionState::PrepareAbort
        };
        let epoch = value.producer.epoch.saturating_add(i16::from(preparation.bumps_epoch));
        let last_epoch = match (preparation.bumps_epoch, preparation.may_repeat) {
            (true, true) => value.producer.epoch,
            (true, false) => -1,
            (false, _) => value.last_epoch,
        };
        let mut value = TransactionValue {
            producer: Producer { id: value.producer.id, epoch },
            last_epoch,
            previous_producer: value.producer.id,
            next_producer: preparation.next_producer.unwrap_or(ProducerId::NONE),
            state,
            partitions: if is_open { value.partitions.clone() } else { BTreeSet::new() },
            update_time: context.wall.0,
            start_time: if is_open { value.start_time } else { value.next_start_time(context.wall) },
            // The markers say whether this end bumps the epoch, whatever the request that opened the
            // transaction said. Partitions check the markers accordingly.
            bumps_epoch: epoch > value.producer.epoch,
            ..TransactionValue::clone(&value)
        };
        value.note_topics(&context.image);
        value.postpone_markers(&context.image);
        self.write(context, effects, TransactionRecord { id: id.clone(), value: Some(value) });
        self.complete_if_marked(context, effects, id);
    }

    /// Handles a report that these partitions have their committed markers or no longer exist.
    pub(super) fn markers_written(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        decided: Decided,
        partitions: &BTreeSet<TopicPartition>,
    ) {
        // Ignore a late report about an earlier transaction.
        let is_current = self.value(id).is_some_and(|value| Decided::of(&value) == decided)
            || mutant!("late-report-completes-next-transaction");
        let Some(unmarked) = self.unmarked(id).filter(|all| is_current && !all.is_empty()) else { return };
        let mut left: BTreeSet<_> = unmarked.difference(partitions).cloned().collect();
        if mutant!("complete-before-last-marker") {
            left.clear();
        }
        let may_wait = left.is_empty() && !self.has_deferred(id);
        self.set_unmarked(id, left);
        if may_wait {
            self.set_timer(TimerKey::Completion(id.clone()), context.now.plus_millis(COMPLETION_DELAY_MS));
        } else {
            self.complete_if_marked(context, effects, id);
        }
    }

    /// Completes a prepared transaction once no marker is missing.
    pub(super) fn complete_if_marked(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
    ) {
        if !self.unmarked(id).is_some_and(|partitions| partitions.is_empty()) {
            return;
        }
        let Some(value) = self.value(id) else { return };
        let state = match value.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            TransactionState::PrepareAbort => TransactionState::CompleteAbort,
            TransactionState::Empty
            | TransactionState::Ongoing
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort => return,
        };
        let rotates = value.next_producer != ProducerId::NONE;
        let next = Producer { id: value.next_producer, epoch: 0 };
        let value = TransactionValue {
            producer: if rotates { next } else { value.producer },
            last_epoch: if rotates { -1 } else { value.last_epoch },
            previous_producer: value.producer.id,
            next_producer: ProducerId::NONE,
            state,
            partitions: BTreeSet::new(),
            topics: BTreeSet::new(),
            update_time: context.wall.0,
            ..TransactionValue::clone(&value)
        };
        self.write(context, effects, TransactionRecord { id: id.clone(), value: Some(value) });
        self.cancel_timer(&TimerKey::Completion(id.clone()));
        self.resume_deferred(context, effects, id);
    }
}

/// How to end a transaction.
struct Preparation {
    committed: bool,
    bumps_epoch: bool,
    next_producer: Option<ProducerId>,
    /// Whether the producer may retry its request with the old epoch.
    may_repeat: bool,
}

impl Preparation {
    fn bumping(committed: bool, next_producer: Option<ProducerId>, may_repeat: bool) -> Self {
        Self { committed, bumps_epoch: true, next_producer, may_repeat }
    }

    fn plain(committed: bool) -> Self {
        Self { committed, bumps_epoch: false, next_producer: None, may_repeat: false }
    }
}

/// For clients that get a new epoch for each transaction. The epoch identifies retries and late requests.
fn validate_bumping_end(value: &TransactionValue, end: &End) -> EndAction {
    use TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
    if matches!(value.state, PrepareCommit | PrepareAbort) {
        return EndAction::Rejected(ErrorCode::ConcurrentTransactions);
    }
    if value.is_repeated_by(end.producer) {
        return match (value.state, end.committed) {
            (CompleteCommit, true) | (CompleteAbort, false) => EndAction::Repeated,
            (CompleteCommit, false) => EndAction::Rejected(ErrorCode::InvalidTxnState),
            // The transaction timed out before the commit arrived.
            (CompleteAbort, true) | (Empty | Ongoing | PrepareAbort | PrepareCommit, _) => {
                EndAction::Rejected(ErrorCode::ProducerFenced)
            }
        };
    }
    if end.producer.id != value.producer.id {
        return EndAction::Rejected(ErrorCode::InvalidProducerIdMapping);
    }
    if !value.is_current_epoch(end.producer.epoch) {
        return EndAction::Rejected(ErrorCode::ProducerFenced);
    }
    match (value.state, end.committed) {
        (Ongoing, _) => EndAction::Decide,
        (_, true) => EndAction::Rejected(ErrorCode::InvalidTxnState),
        (_, false) => EndAction::BumpOnly,
    }
}

/// For older clients, which keep their epoch. A late EndTxn may end the next transaction, which cannot be
/// detected here.
fn validate_plain_end(value: &TransactionValue, end: &End) -> EndAction {
    use TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
    if matches!(value.state, PrepareCommit | PrepareAbort) {
        return EndAction::Rejected(ErrorCode::ConcurrentTransactions);
    }
    if end.producer.id != value.producer.id {
        return EndAction::Rejected(ErrorCode::InvalidProducerIdMapping);
    }
    if end.producer.epoch != value.producer.epoch {
        // A timeout has already aborted the transaction, as the client wants. The client requests its next
        // epoch afterwards.
        let is_aborted = value.state == CompleteAbort && value.is_repeated_by(end.producer);
        let rejected = EndAction::Rejected(ErrorCode::ProducerFenced);
        return if is_aborted && !end.committed { EndAction::Repeated } else { rejected };
    }
    match (value.state, end.committed) {
        (Ongoing, _) => EndAction::Decide,
        // In `Empty`, the client aborts a transaction whose first add never arrived.
        (CompleteCommit, true) | (Empty | CompleteAbort, false) => EndAction::Repeated,
        (Empty | CompleteCommit | CompleteAbort | PrepareCommit | PrepareAbort, _) => {
            EndAction::Rejected(ErrorCode::InvalidTxnState)
        }
    }
}
