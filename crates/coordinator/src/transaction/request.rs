//! Requests to the transaction coordinator, and its responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_types::{ProducerId, TopicId, TopicPartition};

use super::{Producer, ProducerClient, TransactionState, TransactionalId};
use crate::RequestId;

/// A connection of a client to this broker, by the number that the server gave it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientConnection(pub u64);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionRequest {
    /// InitProducerId: a producer starts, or recovers from an error.
    InitProducerId {
        id: TransactionalId,
        timeout_ms: i32,
        /// The current producer id and epoch, if the client is recovering.
        expected: Option<Producer>,
        /// An unused producer id. Required only after [`TransactionResponse::NeedsProducerId`].
        fresh: Option<ProducerId>,
        client: Option<Arc<ProducerClient>>,
    },
    /// A producer is about to write to these partitions.
    AddPartitions {
        id: TransactionalId,
        producer: Producer,
        partitions: BTreeSet<TopicPartition>,
        /// The client gets a new epoch for each transaction (Produce 12, TxnOffsetCommit 5).
        bumps_epoch: bool,
        /// The client's own connection; `None` if another broker asks for the client.
        connection: Option<ClientConnection>,
    },
    /// A partition leader verifies that a write belongs to an open transaction.
    VerifyPartitions {
        id: TransactionalId,
        producer: Producer,
        /// The partitions that the producer writes to.
        partitions: BTreeSet<TopicPartition>,
    },
    /// EndTxn: commits or aborts the transaction.
    End {
        id: TransactionalId,
        producer: Producer,
        /// Whether to commit or to abort.
        committed: bool,
        /// The client takes a new epoch from the response (EndTxn 5).
        bumps_epoch: bool,
        /// As in [`InitProducerId`](Self::InitProducerId).
        fresh: Option<ProducerId>,
        /// The connection of a client that keeps its epoch and is known to repeat the request after
        /// `CONCURRENT_TRANSACTIONS`.
        connection: Option<ClientConnection>,
    },
    /// The markers of a decided transaction are written and committed in these partitions.
    MarkersWritten {
        id: TransactionalId,
        /// The producer id and epoch in the markers.
        producer: Producer,
        /// When the transaction started. With older clients the next transaction has the same producer epoch.
        started: i64,
        /// As in the [`PendingMarkers`](super::PendingMarkers) for which the markers were sent.
        load_id: u128,
        /// The topic for which the markers were postponed; `None` for those of a prepared transaction.
        postponed_for: Option<TopicId>,
        partitions: BTreeSet<TopicPartition>,
    },
}

impl TransactionRequest {
    pub(super) fn id(&self) -> &TransactionalId {
        match self {
            Self::InitProducerId { id, .. }
            | Self::AddPartitions { id, .. }
            | Self::VerifyPartitions { id, .. }
            | Self::End { id, .. }
            | Self::MarkersWritten { id, .. } => id,
        }
    }
}

/// A read of committed state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionQuery {
    Describe(TransactionalId),
    /// All transactions that match the filters. An empty filter matches all.
    List {
        /// The states to include.
        states: Vec<TransactionState>,
        producers: Vec<ProducerId>,
        /// Matches only transactions that have been open for longer than this.
        open_longer_than_ms: Option<i64>,
    },
}

/// The response to a request or a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionResponse {
    /// The response to InitProducerId and EndTxn: the producer id and epoch to use from now on.
    Producer(Result<Producer, ErrorCode>),
    /// The epochs of the producer id are exhausted: send the request again with an unused producer id.
    NeedsProducerId,
    /// The response to `AddPartitions` and `MarkersWritten`.
    Done(ErrorCode),
    /// The response to `VerifyPartitions`.
    Verified(Vec<(TopicPartition, ErrorCode)>),
    /// The response to `Describe`, which is `None` for an unknown id.
    Described(Option<TransactionDescription>),
    /// The response to `List`.
    Listed(Vec<ListedTransaction>),
}

/// The result of DescribeTransactions for one id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionDescription {
    pub producer: Producer,
    pub state: TransactionState,
    /// The timeout that the producer requested.
    pub timeout_ms: i32,
    /// When the open transaction started (since 1970); -1 if none is open.
    pub start_time: i64,
    /// The transaction's partitions. Once it is prepared, only those that still need a marker. It also has
    /// those in which a postponed marker is due, so that no tool takes their transactions for hanging.
    pub partitions: BTreeSet<TopicPartition>,
    pub client: Option<Arc<ProducerClient>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedTransaction {
    pub id: TransactionalId,
    pub producer: ProducerId,
    pub state: TransactionState,
}

/// Partitions that a producer is about to write to.
#[derive(Clone, Debug)]
pub(super) struct Addition {
    pub(super) producer: Producer,
    pub(super) partitions: BTreeSet<TopicPartition>,
    /// The client gets a new epoch for each transaction.
    pub(super) bumps_epoch: bool,
    /// The client's own connection.
    pub(super) connection: Option<ClientConnection>,
}

/// An add that waits until the previous transaction is complete.
#[derive(Clone, Debug)]
pub(super) struct DeferredAdd {
    pub(super) request_id: RequestId,
    pub(super) addition: Addition,
}
