//! Requests for producer ids and transactions.

use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use klamm_protocol::messages::describe_transactions_response::TransactionState;
use klamm_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use klamm_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use klamm_protocol::messages::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    DescribeTransactionsRequest, DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, InitProducerIdResponse, ListTransactionsRequest, ListTransactionsResponse,
    TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use klamm_security::{Operation, ResourcePattern, ResourceType};

use super::{
    AccessCheck, Authorize, CLUSTER_DENIED, Decision, GROUP_DENIED, TOPIC_DENIED, TRANSACTION_DENIED,
    remove_denied,
};
use crate::handlers::transactions::add_partitions_to_txn::BATCHED_SINCE;

impl AccessCheck {
    /// Idempotent writes need no permission of their own if the client may write to any topic (KIP-679).
    fn writes_idempotently(&self) -> bool {
        let (kind, name) = (ResourceType::Cluster, ResourcePattern::CLUSTER);
        self.sees(Operation::IdempotentWrite, kind, name)
            || self.any_topic(Operation::Write)
            || self.cluster(Operation::IdempotentWrite)
    }
}

impl Authorize for InitProducerIdRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<InitProducerIdResponse> {
        let error_code = match self.transactional_id.as_deref() {
            Some(id) if !access.transaction(Operation::Write, id) => TRANSACTION_DENIED,
            Some(id) if self.enable2_pc && !access.transaction(Operation::TwoPhaseCommit, id) => {
                TRANSACTION_DENIED
            }
            None if !access.writes_idempotently() => CLUSTER_DENIED,
            _ => return Decision::Allowed,
        };
        Decision::denied(InitProducerIdResponse {
            error_code,
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdResponse::default()
        })
    }
}

impl Authorize for AddPartitionsToTxnRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<AddPartitionsToTxnResponse> {
        if access.version >= BATCHED_SINCE {
            // Only brokers send these versions.
            if access.cluster(Operation::ClusterAction) {
                return Decision::Allowed;
            }
            let response = AddPartitionsToTxnResponse { error_code: CLUSTER_DENIED, ..Default::default() };
            return Decision::denied(response);
        }
        let is_denied = !access.transaction(Operation::Write, &self.v3_and_below_transactional_id);
        let codes = self.v3_and_below_topics.iter().map(|topic| {
            if is_denied {
                TRANSACTION_DENIED
            } else if access.topic(Operation::Write, &topic.name) {
                // A transaction gets all partitions of a request, or none.
                ErrorCode::OperationNotAttempted.code()
            } else {
                TOPIC_DENIED
            }
        });
        let codes: Vec<i16> = codes.collect();
        if !is_denied && !codes.contains(&TOPIC_DENIED) {
            return Decision::Allowed;
        }
        let topics = self.v3_and_below_topics.iter().zip(codes);
        let results = topics.map(|(topic, partition_error_code)| AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: topic
                .partitions
                .iter()
                .map(|index| AddPartitionsToTxnPartitionResult {
                    partition_index: *index,
                    partition_error_code,
                })
                .collect(),
        });
        let results_by_topic_v3_and_below = results.collect();
        Decision::denied(AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() })
    }
}

impl Authorize for AddOffsetsToTxnRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<AddOffsetsToTxnResponse> {
        let error_code = if !access.transaction(Operation::Write, &self.transactional_id) {
            TRANSACTION_DENIED
        } else if !access.group(Operation::Read, &self.group_id) {
            GROUP_DENIED
        } else {
            return Decision::Allowed;
        };
        Decision::denied(AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() })
    }
}

impl Authorize for EndTxnRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<EndTxnResponse> {
        if access.transaction(Operation::Write, &self.transactional_id) {
            return Decision::Allowed;
        }
        Decision::denied(EndTxnResponse { error_code: TRANSACTION_DENIED, ..EndTxnResponse::default() })
    }
}

fn uncommitted(
    topics: Vec<TxnOffsetCommitRequestTopic>,
    error_code: i16,
) -> impl Iterator<Item = TxnOffsetCommitResponseTopic> {
    topics.into_iter().map(move |topic| {
        let partitions = topic.partitions.iter().map(|partition| TxnOffsetCommitResponsePartition {
            partition_index: partition.partition_index,
            error_code,
        });
        let partitions = partitions.collect();
        TxnOffsetCommitResponseTopic { partitions, name: topic.name, topic_id: topic.topic_id }
    })
}

impl Authorize for TxnOffsetCommitRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<TxnOffsetCommitResponse> {
        let denied = if !access.transaction(Operation::Write, &self.transactional_id) {
            Some(TRANSACTION_DENIED)
        } else if !access.group(Operation::Read, &self.group_id) {
            Some(GROUP_DENIED)
        } else {
            None
        };
        if let Some(code) = denied {
            let topics = uncommitted(std::mem::take(&mut self.topics), code).collect();
            return Decision::denied(TxnOffsetCommitResponse { throttle_time_ms: 0, topics });
        }
        let removed = remove_denied(&mut self.topics, |topic| {
            access.named_topic(Operation::Read, &topic.name, topic.topic_id)
        });
        Decision::without(removed, |response: &mut TxnOffsetCommitResponse, removed| {
            response.topics.extend(uncommitted(removed, TOPIC_DENIED));
        })
    }
}

impl Authorize for DescribeTransactionsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<DescribeTransactionsResponse> {
        let removed =
            remove_denied(&mut self.transactional_ids, |id| access.transaction(Operation::Describe, id));
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut DescribeTransactionsResponse| {
            for transaction in &mut response.transaction_states {
                transaction.topics.retain(|topic| access.sees_topic(&topic.topic));
            }
            response.transaction_states.extend(removed.into_iter().map(|transactional_id| {
                TransactionState {
                    transactional_id,
                    error_code: TRANSACTION_DENIED,
                    ..TransactionState::default()
                }
            }));
        })
    }
}

impl Authorize for ListTransactionsRequest {
    fn authorize(&mut self, access: &Arc<AccessCheck>) -> Decision<ListTransactionsResponse> {
        let access = Arc::clone(access);
        Decision::partly(move |response: &mut ListTransactionsResponse| {
            response.transaction_states.retain(|transaction| {
                let id = &transaction.transactional_id;
                access.sees(Operation::Describe, ResourceType::TransactionalId, id)
            });
        })
    }
}
