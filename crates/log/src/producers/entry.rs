//! The state of one producer in one partition.

use klamm_record::BatchHeader;
use klamm_types::{CoordinatorEpoch, Offset, ProducerEpoch, Timestamp};

/// The fields of a producer's batch that are needed to recognise a duplicate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchMetadata {
    /// The sequence of its last record.
    pub last_sequence: i32,
    /// Its last offset less its first.
    pub offset_delta: i32,
    pub last_offset: Offset,
    /// Its largest timestamp.
    pub timestamp: Timestamp,
}

impl BatchMetadata {
    pub(super) const NONE: Self =
        Self { last_sequence: -1, offset_delta: 0, last_offset: Offset(-1), timestamp: Timestamp::NONE };

    /// The offset of its first record.
    pub fn first_offset(&self) -> Offset {
        Offset(self.last_offset.0 - i64::from(self.offset_delta))
    }

    /// The sequence of its first record. Sequences wrap from 2^31 - 1 to 0.
    pub fn first_sequence(&self) -> i32 {
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        let wrapped = if first < 0 { first + (1 << 31) } else { first };
        i32::try_from(wrapped).unwrap_or(i32::MAX)
    }
}

impl From<&BatchHeader> for BatchMetadata {
    fn from(header: &BatchHeader) -> Self {
        Self {
            last_sequence: header.last_sequence(),
            offset_delta: header.last_offset_delta(),
            last_offset: header.last_offset(),
            timestamp: header.max_timestamp(),
        }
    }
}

/// The state of one producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerEntry {
    /// The producer's newest epoch.
    pub epoch: ProducerEpoch,
    /// The newest epoch of the coordinators that wrote markers for it.
    pub coordinator_epoch: CoordinatorEpoch,
    /// When it last wrote, by its own timestamps.
    pub last_timestamp: Timestamp,
    /// A time of the broker since which it has not written; `None` until the next search for expired
    /// producers.
    pub idle_since: Option<Timestamp>,
    /// The first offset of its open transaction.
    pub txn_first_offset: Option<Offset>,
    /// Its newest batches, oldest first; `len` of them count.
    pub(super) batches: [BatchMetadata; Self::BATCHES],
    pub(super) len: u8,
}

impl ProducerEntry {
    /// How many batches are remembered: as many as a client may have in flight (KIP-98).
    pub const BATCHES: usize = 5;

    /// The remembered batches, oldest first; at most five.
    pub fn batches(&self) -> &[BatchMetadata] {
        &self.batches[..usize::from(self.len)]
    }

    /// The sequence of its last record; -1 if none is remembered in this epoch.
    pub fn last_sequence(&self) -> i32 {
        self.batches().last().map_or(-1, |batch| batch.last_sequence)
    }

    /// The newest remembered batches whose sequences follow each other without a gap. A client may send each
    /// of them again. A coordinator's batches have no such order, so only its newest one is returned.
    pub(super) fn continued_batches(&self) -> &[BatchMetadata] {
        let batches = self.batches();
        let continues = |pair: &[BatchMetadata]| {
            pair[0].last_sequence >= 0
                && pair[0].last_sequence.checked_add(1).unwrap_or(0) == pair[1].first_sequence()
        };
        let first = batches.windows(2).rposition(|pair| !continues(pair)).map_or(0, |at| at + 1);
        &batches[first..]
    }

    /// The sequence that would continue.
    pub(crate) fn next_sequence(&self) -> i32 {
        self.last_sequence().checked_add(1).unwrap_or(0)
    }

    /// The first sequence of the open transaction, or of the next one if none is open; `None` if it is not
    /// known.
    pub(super) fn first_sequence_of_transaction(&self) -> Option<i32> {
        match self.txn_first_offset {
            Some(offset) => {
                let first = self.batches().iter().find(|batch| batch.first_offset() == offset);
                first.map(BatchMetadata::first_sequence)
            }
            None => (self.len > 0).then(|| self.next_sequence()),
        }
    }

    /// The remembered batches of exactly these sequences, newest first.
    pub(crate) fn find(
        &self,
        first_sequence: i32,
        last_sequence: i32,
    ) -> impl Iterator<Item = BatchMetadata> {
        let same = move |batch: &BatchMetadata| {
            batch.last_sequence == last_sequence && batch.first_sequence() == first_sequence
        };
        self.batches().iter().rev().copied().filter(same)
    }

    /// A newer epoch starts with no batches.
    pub(super) fn advance_epoch(&mut self, epoch: ProducerEpoch) {
        if self.epoch.advance_to(epoch) {
            self.len = 0;
        }
    }

    pub(super) fn push(&mut self, batch: BatchMetadata) {
        let len = usize::from(self.len);
        if len == Self::BATCHES {
            self.batches.rotate_left(1);
            self.batches[len - 1] = batch;
        } else {
            self.batches[len] = batch;
            self.len += 1;
        }
        self.last_timestamp = batch.timestamp;
        self.idle_since = None;
    }
}
