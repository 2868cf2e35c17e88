//! Adds partitions to a transaction, and verifies that partitions are part of it.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_types::{MirrorRefusal, ProducerId, TopicPartition};

use super::request::Addition;
use super::shard::{TransactionEffects, TransactionShard};
use super::{Producer, TransactionRecord, TransactionState, TransactionValue, TransactionalId};
use crate::Context;

impl TransactionShard {
    /// Adds partitions to the open transaction, or starts a new one.
    pub(super) fn add_partitions(
        &mut self,
        context: &Context,
        effects: &mut TransactionEffects,
        id: &TransactionalId,
        Addition { producer, partitions, bumps_epoch, connection }: Addition,
    ) -> ErrorCode {
        let value = match self.value_for(id, producer) {
            Ok(value) => Arc::unwrap_or_clone(value),
            Err(code) => return code,
        };
        if partitions.iter().any(|at| {
            value.holds_back_writes(&context.image, at) || value.waits_for_pause(&context.image, at)
        }) {
            return ErrorCode::ConcurrentTransactions;
        }
        // A mirror topic that refuses this producer's records would also refuse its marker, and the
        // transaction could never end.
        match partitions.iter().try_for_each(|at| context.image.admit_to_mirror(&at.topic, producer.id)) {
            Err(MirrorRefusal::Stopping) => return ErrorCode::ConcurrentTransactions,
            Err(refusal) => return refusal.error_code(),
            Ok(()) => {}
        }
        let is_open = value.state == TransactionState::Ongoing;
        if is_open && partitions.is_subset(&value.partitions) {
            // Without a connection, a partition leader has sent the request for the client. Its repetition
            // reveals nothing about the client's connections.
            if connection.is_some() {
                self.note_add(id, connection, false);
            }
            return ErrorCode::None;
        }
        let mut all = if is_open { value.partitions.clone() } else { BTreeSet::new() };
        all.extend(partitions);
        let mut value = TransactionValue {
            state: TransactionState::Ongoing,
            partitions: all,
            previous_producer: value.producer.id,
            next_producer: ProducerId::NONE,
            update_time: context.wall.0,
            start_time: if is_open { value.start_time } else { value.next_start_time(context.wall) },
            bumps_epoch,
            // A new transaction starts: from now on, fence retries of the EndTxn of the previous one.
            last_epoch: if is_open { value.last_epoch } else { -1 },
            ..value
        };
        value.note_topics(&context.image);
        self.write(context, effects, TransactionRecord { id: id.clone(), value: Some(value) });
        self.note_add(id, connection, !is_open);
        ErrorCode::None
    }

    /// Checks for each partition whether it is part of the producer's open transaction.
    pub(super) fn verify_partitions(
        &self,
        context: &Context,
        id: &TransactionalId,
        producer: Producer,
        partitions: BTreeSet<TopicPartition>,
    ) -> Vec<(TopicPartition, ErrorCode)> {
        let value = self.value_for(id, producer);
        let code = |partition: &TopicPartition| match &value {
            Ok(value) if value.holds_back_writes(&context.image, partition) => {
                ErrorCode::ConcurrentTransactions
            }
            Ok(value) if value.state == TransactionState::Ongoing && value.partitions.contains(partition) => {
                ErrorCode::None
            }
            Ok(_) => ErrorCode::TransactionAbortable,
            Err(code) => *code,
        };
        partitions.into_iter().map(|partition| (partition.clone(), code(&partition))).collect()
    }

    /// The current value of an id, if `producer` may use it now.
    fn value_for(
        &self,
        id: &TransactionalId,
        producer: Producer,
    ) -> Result<Arc<TransactionValue>, ErrorCode> {
        let value = self.value(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        // Check this first: the client may already use the next producer id, which is valid only after
        // completion.
        if value.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        if producer.id != value.producer.id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if !value.is_current_epoch(producer.epoch) {
            return Err(ErrorCode::ProducerFenced);
        }
        Ok(value)
    }
}
