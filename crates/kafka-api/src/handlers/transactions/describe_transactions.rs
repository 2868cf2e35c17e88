//! DescribeTransactions (65): the state of transactions by transactional id, for administrators.

use std::sync::Arc;

use klamm_broker_coordinators::TransactionApi;
use klamm_coordinator::transaction::{TransactionQuery, TransactionResponse};
use klamm_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use klamm_protocol::messages::{DescribeTransactionsRequest, DescribeTransactionsResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::coordinator_code;
use crate::handlers::transactions::requests::by_topic;

pub(crate) struct DescribeTransactionsHandler {
    transactions: Arc<dyn TransactionApi>,
}

impl DescribeTransactionsHandler {
    pub(crate) fn new(transactions: Arc<dyn TransactionApi>) -> Self {
        Self { transactions }
    }
}

impl Handler for DescribeTransactionsHandler {
    type Request = DescribeTransactionsRequest;

    const VERSIONS: VersionRange = DescribeTransactionsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: DescribeTransactionsRequest,
    ) -> PendingResponse<DescribeTransactionsResponse> {
        let transactions = self.transactions.clone();
        PendingResponse::later(async move {
            let mut transaction_states = Vec::with_capacity(request.transactional_ids.len());
            for transactional_id in request.transactional_ids {
                let query = TransactionQuery::Describe(transactional_id.as_str().into());
                let found = transactions.query(&transactional_id, query).await;
                transaction_states.push(state(transactional_id, found.map_err(coordinator_code)));
            }
            Response::Message(DescribeTransactionsResponse { throttle_time_ms: 0, transaction_states })
        })
    }
}

fn state(transactional_id: String, found: Result<TransactionResponse, ErrorCode>) -> TransactionState {
    let rejected = |code: ErrorCode| TransactionState {
        error_code: code.code(),
        transactional_id: transactional_id.clone(),
        ..TransactionState::default()
    };
    match found {
        Ok(TransactionResponse::Described(Some(found))) => TransactionState {
            error_code: ErrorCode::None.code(),
            transaction_state: found.state.name().to_owned(),
            transaction_timeout_ms: found.timeout_ms,
            transaction_start_time_ms: found.start_time,
            producer_id: found.producer.id.0,
            producer_epoch: found.producer.epoch,
            topics: by_topic(&found.partitions)
                .into_iter()
                .map(|(topic, partitions)| TopicData { topic, partitions })
                .collect(),
            client_id: found.client.as_ref().map(|client| client.id.clone()).unwrap_or_default(),
            client_address: found.client.as_ref().map(|client| client.address.clone()).unwrap_or_default(),
            transactional_id,
        },
        Ok(TransactionResponse::Described(None)) => rejected(ErrorCode::TransactionalIdNotFound),
        Ok(_) => rejected(ErrorCode::UnknownServerError),
        Err(code) => rejected(code),
    }
}
