//! EndTxn (26): commits or aborts a transaction. From version 5 on, the response has the producer's epoch for the
//! next transaction (KIP-890).

use std::sync::Arc;

use klamm_broker_coordinators::TransactionApi;
use klamm_coordinator::transaction::TransactionRequest;
use klamm_protocol::VersionRange;
use klamm_protocol::messages::{EndTxnRequest, EndTxnResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::quirks::Quirk;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::transactions::requests::{
    ProducerIdSource, connection_of, fenced_code, producer, with_fresh_id,
};

/// First version in which a producer gets a new epoch with each transaction.
const BUMPS_SINCE: i16 = 5;
/// First version whose clients know PRODUCER_FENCED.
const FENCED_SINCE: i16 = 2;

pub(crate) struct EndTxnHandler {
    transactions: Arc<dyn TransactionApi>,
    producer_ids: Arc<dyn ProducerIdSource>,
}

impl EndTxnHandler {
    pub(crate) fn new(
        transactions: Arc<dyn TransactionApi>,
        producer_ids: Arc<dyn ProducerIdSource>,
    ) -> Self {
        Self { transactions, producer_ids }
    }
}

impl Handler for EndTxnHandler {
    type Request = EndTxnRequest;

    const VERSIONS: VersionRange = EndTxnRequest::VERSIONS;

    fn handle(&self, context: RequestContext, request: EndTxnRequest) -> PendingResponse<EndTxnResponse> {
        let (transactions, producer_ids) = (self.transactions.clone(), self.producer_ids.clone());
        PendingResponse::later(async move {
            let EndTxnRequest { transactional_id, producer_id, producer_epoch, committed } = request;
            let bumps_epoch = context.version >= BUMPS_SINCE;
            let connection = context.software.has(Quirk::RetriesEndTxn).then(|| connection_of(&context));
            let end = |fresh| TransactionRequest::End {
                id: transactional_id.as_str().into(),
                producer: producer(producer_id, producer_epoch),
                committed,
                bumps_epoch,
                fresh,
                connection,
            };
            let outcome = with_fresh_id(&transactions, &producer_ids, &transactional_id, end).await;
            Response::Message(match outcome {
                Ok(next) if bumps_epoch => EndTxnResponse {
                    producer_id: next.id.0,
                    producer_epoch: next.epoch,
                    ..EndTxnResponse::default()
                },
                Ok(_) => EndTxnResponse::default(),
                Err(code) => EndTxnResponse {
                    error_code: fenced_code(code, context.version >= FENCED_SINCE).code(),
                    ..EndTxnResponse::default()
                },
            })
        })
    }
}
