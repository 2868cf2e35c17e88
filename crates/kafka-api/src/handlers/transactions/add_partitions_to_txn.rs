//! AddPartitionsToTxn (24): adds partitions to a transaction, before the producer writes to them.
//!
//! Producers send it up to version 3. Later versions are for Kafka's brokers, which may also ask only whether
//! partitions belong to a transaction. Klamm's brokers ask this by gRPC.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_broker_coordinators::TransactionApi;
use klamm_coordinator::transaction::{ClientConnection, Producer, TransactionRequest, TransactionResponse};
use klamm_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use klamm_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::TopicPartition;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::coordinator_code;
use crate::handlers::transactions::requests::{connection_of, existing_partitions, fenced_code, producer};

/// First version that brokers send, with several transactions per request.
pub(crate) const BATCHED_SINCE: i16 = 4;
/// First version whose clients know PRODUCER_FENCED.
const PRODUCER_FENCED_SINCE: i16 = 2;

pub(crate) struct AddPartitionsToTxnHandler {
    cluster: Arc<Cluster>,
    transactions: Arc<dyn TransactionApi>,
}

impl AddPartitionsToTxnHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, transactions: Arc<dyn TransactionApi>) -> Self {
        Self { cluster, transactions }
    }
}

/// One transaction of a request.
struct Transaction {
    id: String,
    producer: Producer,
    verify_only: bool,
    topics: Vec<AddPartitionsToTxnTopic>,
    connection: ClientConnection,
}

impl Handler for AddPartitionsToTxnHandler {
    type Request = AddPartitionsToTxnRequest;

    const VERSIONS: VersionRange = AddPartitionsToTxnRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: AddPartitionsToTxnRequest,
    ) -> PendingResponse<AddPartitionsToTxnResponse> {
        let (cluster, transactions, version) =
            (self.cluster.clone(), self.transactions.clone(), context.version);
        let connection = connection_of(&context);
        PendingResponse::later(async move {
            let mut response = AddPartitionsToTxnResponse::default();
            if version < BATCHED_SINCE {
                let transaction = Transaction {
                    id: request.v3_and_below_transactional_id,
                    producer: producer(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch),
                    verify_only: false,
                    topics: request.v3_and_below_topics,
                    connection,
                };
                let knows_producer_fenced = version >= PRODUCER_FENCED_SINCE;
                response.results_by_topic_v3_and_below =
                    add_or_verify(&cluster, &transactions, transaction, knows_producer_fenced).await;
                return Response::Message(response);
            }
            for transaction in request.transactions {
                let transactional_id = transaction.transactional_id.clone();
                let transaction = Transaction {
                    id: transaction.transactional_id,
                    producer: producer(transaction.producer_id, transaction.producer_epoch),
                    verify_only: transaction.verify_only,
                    topics: transaction.topics,
                    connection,
                };
                let topic_results = add_or_verify(&cluster, &transactions, transaction, true).await;
                response
                    .results_by_transaction
                    .push(AddPartitionsToTxnResult { transactional_id, topic_results });
            }
            Response::Message(response)
        })
    }
}

/// Adds partitions to a transaction, or only verifies that they belong to it. If any of them does not exist, nothing is
/// done, and the others get OPERATION_NOT_ATTEMPTED.
async fn add_or_verify(
    cluster: &Cluster,
    transactions: &Arc<dyn TransactionApi>,
    transaction: Transaction,
    knows_producer_fenced: bool,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let Transaction { id, producer, verify_only, topics, connection } = transaction;
    let named = topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.as_slice()));
    let (existing, missing) = existing_partitions(&cluster.metadata.image(), named);
    let codes: BTreeMap<(String, i32), ErrorCode> = if missing.is_empty() {
        let request = if verify_only {
            TransactionRequest::VerifyPartitions {
                id: id.as_str().into(),
                producer,
                partitions: existing.clone(),
            }
        } else {
            TransactionRequest::AddPartitions {
                id: id.as_str().into(),
                producer,
                partitions: existing.clone(),
                bumps_epoch: false,
                connection: Some(connection),
            }
        };
        let codes = request_codes(transactions, &id, request, existing).await;
        let code = |(at, code): (TopicPartition, _)| {
            ((at.topic.to_string(), at.partition.0), fenced_code(code, knows_producer_fenced))
        };
        codes.into_iter().map(code).collect()
    } else {
        missing.into_iter().map(|at| (at, ErrorCode::UnknownTopicOrPartition)).collect()
    };
    let result = |name: &str, partition_index: i32| {
        let code = codes.get(&(name.to_owned(), partition_index)).copied();
        let partition_error_code = code.unwrap_or(ErrorCode::OperationNotAttempted).code();
        AddPartitionsToTxnPartitionResult { partition_index, partition_error_code }
    };
    let results = topics.into_iter().map(|topic| AddPartitionsToTxnTopicResult {
        results_by_partition: topic.partitions.iter().map(|index| result(&topic.name, *index)).collect(),
        name: topic.name,
    });
    results.collect()
}

/// Sends the request to the transaction coordinator, and returns the error code of each partition.
async fn request_codes(
    transactions: &Arc<dyn TransactionApi>,
    id: &str,
    request: TransactionRequest,
    partitions: BTreeSet<TopicPartition>,
) -> Vec<(TopicPartition, ErrorCode)> {
    let code = match transactions.request(id, request).done().await {
        Ok(TransactionResponse::Verified(codes)) => return codes,
        Ok(TransactionResponse::Done(code)) => code,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(error) => coordinator_code(error),
    };
    partitions.into_iter().map(|at| (at, code)).collect()
}
