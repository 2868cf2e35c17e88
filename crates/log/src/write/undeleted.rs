//! Lets producers continue in a topic that is back from the trash.
//!
//! Clients count sequences by the name of a topic. If another topic has had the name meanwhile, the sequences in
//! between are there, and librdkafka and aiokafka do not recover from an error about the gap. So a producer's first
//! batch after the undelete may skip sequences, like that of an unknown producer. Its retries are still recognised.

use std::sync::atomic::Ordering;

use klamm_record::BatchHeader;
use klamm_types::{LeaderEpoch, ProducerId};

use crate::error::ProducerError;
use crate::producers::SequenceCheck;
use crate::write::writer::LogWriter;

impl LogWriter<'_> {
    /// Whether the topic was undeleted, and the producer has no batch since then.
    pub(super) fn is_returning(&self, producer: ProducerId) -> bool {
        let undelete_epoch = LeaderEpoch(self.undelete_epoch.load(Ordering::Acquire));
        // Schema registries share a producer id, and rely on its sequences to exclude each other.
        if undelete_epoch == LeaderEpoch::NONE || producer >= ProducerId::FIRST_OF_REGISTRIES {
            return false;
        }
        let last = self.state.producers.entry(producer).and_then(|entry| entry.batches().last());
        last.and_then(|last| self.epochs.read().epoch_at(last.last_offset)) < Some(undelete_epoch)
    }

    /// Checks the sequence of a client's batch. `first_sequence` is that of a batch which must come first.
    pub(super) fn check_sequence(
        &self,
        batch: &BatchHeader,
        first_sequence: Option<i32>,
    ) -> Result<SequenceCheck, ProducerError> {
        let checked = self.state.producers.check(batch, first_sequence);
        let Err(ProducerError::OutOfOrderSequence { producer_id, sequence, .. }) = checked else {
            return checked;
        };
        if !self.is_returning(producer_id) {
            return checked;
        }
        if let Some(expected) = first_sequence.filter(|first| *first != sequence) {
            return Err(ProducerError::OutOfOrderSequence { producer_id, sequence, expected });
        }
        // The batch would join a transaction that may have ended while the topic was deleted.
        if self.state.producers.entry(producer_id).is_some_and(|entry| entry.txn_first_offset.is_some()) {
            return Err(ProducerError::MarkerAwaited { producer_id });
        }
        Ok(SequenceCheck::New)
    }
}
