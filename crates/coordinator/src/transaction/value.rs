//! The values stored in `__transaction_state`.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_types::{PartitionId, ProducerId, Timestamp, TopicId, TopicName, TopicPartition};

/// A producer id with its epoch. It identifies one producer instance and, since Kafka 4.0, one transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: i16,
}

/// A producer's configured `transactional.id`, which stays the same across restarts.
pub type TransactionalId = Arc<str>;

/// The highest epoch. It is used only in markers, never by a producer.
pub(super) const EPOCH_LAST: i16 = i16::MAX;

/// The state of a transaction. The numbers are Kafka's, as stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(i8)]
pub enum TransactionState {
    /// No transaction since the last InitProducerId.
    Empty = 0,
    /// A transaction is open.
    Ongoing = 1,
    /// The commit is decided; markers are being written.
    PrepareCommit = 2,
    /// The abort is decided; markers are being written.
    PrepareAbort = 3,
    /// The commit marker is written in all partitions.
    CompleteCommit = 4,
    /// The abort marker is written in all partitions.
    CompleteAbort = 5,
}

impl TransactionState {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    pub fn from_stored(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as i8 == number)
    }

    /// The name that Kafka's tools show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether the outcome is decided and markers are being written.
    pub fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The client that last sent InitProducerId for a transactional id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProducerClient {
    /// The `client.id`. It is stored with each record, so the caller must shorten it.
    pub id: String,
    /// The IP address and port of its connection.
    pub address: String,
}

/// The markers that a decided transaction still needs in a topic which was deleted, and may come back.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PostponedMarkers {
    pub topic: TopicId,
    pub partitions: BTreeSet<PartitionId>,
    /// This and the other fields are those of [`PendingMarkers`](super::PendingMarkers).
    pub producer: Producer,
    pub started: i64,
    pub committed: bool,
    pub bumps_epoch: bool,
}

/// The value of a transactional id, or `None` for a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionRecord {
    pub id: TransactionalId,
    pub value: Option<TransactionValue>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionValue {
    /// The only producer id and epoch that may write.
    pub producer: Producer,
    /// The epoch before the last bump, to recognise a retried request; -1 for none. Kafka does not store it.
    pub last_epoch: i16,
    /// The producer id before this record, or [`ProducerId::NONE`].
    pub previous_producer: ProducerId,
    /// The producer id after completion if the epochs are exhausted, otherwise [`ProducerId::NONE`].
    pub next_producer: ProducerId,
    pub timeout_ms: i32,
    pub state: TransactionState,
    pub partitions: BTreeSet<TopicPartition>,
    /// When this value last changed (since 1970).
    pub update_time: i64,
    /// When the transaction started (since 1970); -1 if there was none.
    pub start_time: i64,
    /// For an open transaction, whether the client gets a new epoch for each transaction. For an ended one,
    /// whether its end has bumped the epoch.
    pub bumps_epoch: bool,
    /// `None` in records that Kafka wrote.
    pub client: Option<Arc<ProducerClient>>,
    /// The topics that the names in `partitions` have stood for while the transaction was open.
    pub topics: BTreeSet<(TopicName, TopicId)>,
    /// The markers that wait for deleted topics. They outlast their transactions, and keep the id from
    /// expiring.
    pub postponed: Vec<PostponedMarkers>,
}

impl TransactionValue {
    /// The start time for the next transaction of this id, always later than the previous one. With older
    /// clients, which keep their epoch, only the start time distinguishes two transactions.
    pub(super) fn next_start_time(&self, wall: Timestamp) -> i64 {
        wall.0.max(self.start_time.saturating_add(1))
    }

    /// Whether a producer may send new requests with `epoch`.
    pub(super) fn is_current_epoch(&self, epoch: i16) -> bool {
        epoch == self.producer.epoch && epoch != EPOCH_LAST
    }

    /// Whether a request from `producer` is a retry of the one that led to the current epoch.
    pub(super) fn is_repeated_by(&self, producer: Producer) -> bool {
        let same_id = producer.id == self.producer.id && producer.epoch == self.last_epoch;
        let previous_id = self.producer.epoch == 0
            && producer.id == self.previous_producer
            && producer.epoch == EPOCH_LAST - 1;
        producer.epoch >= 0 && (same_id || previous_id)
    }
}
