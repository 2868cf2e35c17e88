//! Registers the transaction APIs, and has the shared code of their handlers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_broker::transactions::TransactionApi;
use klamm_coordinator::transaction::{ClientConnection, Producer};
use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_types::{PartitionId, ProducerId, TopicName, TopicPartition};

use crate::cluster::Cluster;
use crate::context::RequestContext;
use crate::handlers::add_offsets_to_txn::AddOffsetsToTxnHandler;
use crate::handlers::add_partitions_to_txn::AddPartitionsToTxnHandler;
use crate::handlers::describe_transactions::DescribeTransactionsHandler;
use crate::handlers::end_txn::EndTxnHandler;
use crate::handlers::init_producer_id::ProducerIdSource;
use crate::handlers::list_transactions::ListTransactionsHandler;
use crate::handlers::txn_offset_commit::TxnOffsetCommitHandler;
use crate::handlers::write_txn_markers::WriteTxnMarkersHandler;
use crate::table::ApiTableBuilder;

/// The components that these handlers need.
#[derive(Clone)]
pub(crate) struct TransactionDependencies {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<dyn klamm_broker::Groups>,
    pub(crate) transactions: Arc<dyn TransactionApi>,
    pub(crate) producer_ids: Arc<dyn ProducerIdSource>,
}

pub(crate) fn add_transaction_apis(
    table: ApiTableBuilder,
    parts: &TransactionDependencies,
) -> ApiTableBuilder {
    let TransactionDependencies { cluster, transactions, producer_ids, .. } = parts;
    table
        .handler(AddPartitionsToTxnHandler::new(cluster.clone(), transactions.clone()))
        .handler(AddOffsetsToTxnHandler::new(parts.clone()))
        .handler(EndTxnHandler::new(transactions.clone(), producer_ids.clone()))
        .handler(TxnOffsetCommitHandler::new(parts.clone()))
        .handler(WriteTxnMarkersHandler::new(cluster.clone(), transactions.clone()))
        .handler(DescribeTransactionsHandler::new(transactions.clone()))
        .handler(ListTransactionsHandler::new(transactions.clone()))
}

/// The topic that stores committed offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub(crate) fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch }
}

/// The connection of a request, as the coordinator takes it.
pub(crate) fn connection_of(context: &RequestContext) -> ClientConnection {
    ClientConnection(context.connection.get())
}

/// Older clients expect INVALID_PRODUCER_EPOCH for a fenced producer.
pub(crate) fn fenced_code(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    if code == ErrorCode::ProducerFenced && !knows_fenced { ErrorCode::InvalidProducerEpoch } else { code }
}

/// Separates the existing partitions in a request from the missing ones. Those of an invalid topic name are missing.
pub(crate) fn existing_partitions<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = (&'a str, &'a [i32])>,
) -> (BTreeSet<TopicPartition>, BTreeSet<(String, i32)>) {
    let (mut existing, mut missing) = (BTreeSet::new(), BTreeSet::new());
    for (name, partitions) in topics {
        let topic = TopicName::new(name).ok();
        let known = topic.as_ref().and_then(|topic| image.topics.topic_by_name(topic));
        for partition in partitions {
            match (&topic, known.and_then(|known| known.partition(PartitionId(*partition)))) {
                (Some(topic), Some(_)) => {
                    existing.insert(TopicPartition::new(topic.clone(), PartitionId(*partition)));
                }
                _ => _ = missing.insert((name.to_owned(), *partition)),
            }
        }
    }
    (existing, missing)
}

/// Groups partitions by topic name.
pub(crate) fn by_topic(partitions: &BTreeSet<TopicPartition>) -> BTreeMap<String, Vec<i32>> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(at.topic.to_string()).or_default().push(at.partition.0);
    }
    topics
}
