//! InitProducerId (22): allocates the id of an idempotent producer (KIP-98).
//!
//! A producer with a transactional id gets its producer id and epoch from the transaction coordinator. This fences
//! earlier instances of the producer, which have a lower epoch.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::controller::producer_ids::ProducerIds;
use klamm_broker_coordinators::TransactionApi;
use klamm_coordinator::transaction::{ProducerClient, TransactionRequest};
use klamm_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::ProducerId;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{BoxFuture, Handler, PendingResponse, Response};
use crate::handlers::transactions::requests::{ProducerIdSource, fenced_code, producer, with_fresh_id};

/// First version whose clients know PRODUCER_FENCED.
const FENCED_SINCE: i16 = 4;
/// How long a producer waits until this broker gets more ids from the controller.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of a client's names is logged and stored.
const NAME_CHARS_MAX: usize = 200;

impl ProducerIdSource for ProducerIds {
    fn next(self: Arc<Self>) -> BoxFuture<Option<ProducerId>> {
        Box::pin(async move {
            let id = Self::next(&self, BLOCK_TIMEOUT).await;
            id.inspect_err(|error| tracing::warn!(%error, "cannot allocate a producer id")).ok()
        })
    }
}

#[derive(Debug)]
pub(crate) struct InitProducerIdHandler {
    ids: Arc<dyn ProducerIdSource>,
    transactions: Arc<dyn TransactionApi>,
}

impl InitProducerIdHandler {
    pub(crate) fn new(ids: Arc<dyn ProducerIdSource>, transactions: Arc<dyn TransactionApi>) -> Self {
        Self { ids, transactions }
    }

    /// Forwards the request of a transactional producer to its coordinator.
    fn coordinate(
        &self,
        context: RequestContext,
        id: String,
        request: &InitProducerIdRequest,
    ) -> PendingResponse<InitProducerIdResponse> {
        let (ids, transactions) = (self.ids.clone(), self.transactions.clone());
        let (timeout_ms, given) =
            (request.transaction_timeout_ms, producer(request.producer_id, request.producer_epoch));
        PendingResponse::later(async move {
            let client_id = shortened(context.client_id.as_deref().unwrap_or_default());
            let client = Arc::new(ProducerClient { id: client_id, address: context.peer.to_string() });
            let init = |fresh| TransactionRequest::InitProducerId {
                id: id.as_str().into(),
                timeout_ms,
                expected: (given.id.0 >= 0).then_some(given),
                fresh,
                client: Some(Arc::clone(&client)),
            };
            let outcome = with_fresh_id(&transactions, &ids, &id, init).await;
            if let Ok(producer) = outcome
                && given.id.0 < 0
            {
                log_instance(&client, &id, producer.id);
            }
            Response::Message(match outcome {
                Ok(producer) => InitProducerIdResponse {
                    producer_id: producer.id.0,
                    producer_epoch: producer.epoch,
                    ..InitProducerIdResponse::default()
                },
                Err(code) => error_response(fenced_code(code, context.version >= FENCED_SINCE)),
            })
        })
    }
}

impl Handler for InitProducerIdHandler {
    type Request = InitProducerIdRequest;

    // Version 6, for two-phase commit, is unstable in Kafka 4.4.
    const VERSIONS: VersionRange = VersionRange::new(0, 5);

    fn handle(
        &self,
        context: RequestContext,
        mut request: InitProducerIdRequest,
    ) -> PendingResponse<InitProducerIdResponse> {
        if let Err(code) = check(&request) {
            return PendingResponse::ready(Response::Message(error_response(code)));
        }
        if let Some(id) = request.transactional_id.take() {
            return self.coordinate(context, id, &request);
        }
        let id = Arc::clone(&self.ids).next();
        PendingResponse::later(async move {
            Response::Message(match id.await {
                Some(id) => InitProducerIdResponse {
                    producer_id: id.0,
                    producer_epoch: 0,
                    ..InitProducerIdResponse::default()
                },
                None => error_response(ErrorCode::CoordinatorLoadInProgress),
            })
        })
    }
}

fn shortened(name: &str) -> String {
    name.chars().take(NAME_CHARS_MAX).collect()
}

/// Logs the start of a transactional producer. The coordinator keeps only the newest instance, so an operator
/// finds earlier ones only in the broker's log messages.
fn log_instance(client: &ProducerClient, id: &str, producer: ProducerId) {
    tracing::info!(
        transactional_id = ?shortened(id), producer_id = producer.0,
        client_id = ?client.id, client_address = %client.address,
        "transactional producer started"
    );
}

fn check(request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    let is_known = request.producer_id >= 0;
    if is_known != (request.producer_epoch >= 0) {
        return Err(ErrorCode::InvalidRequest);
    }
    match request.transactional_id.as_deref() {
        None => Ok(()),
        Some("") => Err(ErrorCode::InvalidRequest),
        Some(_) => Ok(()),
    }
}

fn error_response(code: ErrorCode) -> InitProducerIdResponse {
    InitProducerIdResponse {
        error_code: code as i16,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;
    use crate::fixtures::broker::{context, outcome};

    /// Counts up; there is no id while the counter is negative.
    #[derive(Debug)]
    struct Counting(AtomicI64);

    impl ProducerIdSource for Counting {
        fn next(self: Arc<Self>) -> BoxFuture<Option<ProducerId>> {
            let id = self.0.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move { (id >= 0).then_some(ProducerId(id)) })
        }
    }

    async fn ask(handler: &InitProducerIdHandler, request: InitProducerIdRequest) -> InitProducerIdResponse {
        let pending = handler.handle(context::<InitProducerIdRequest>(5), request);
        match outcome(pending).await {
            Response::Message(response) => response,
            Response::WithFiles(..)
            | Response::WithItems(..)
            | Response::NotExpected
            | Response::CloseConnection => {
                panic!("there is a response")
            }
        }
    }

    #[tokio::test]
    async fn idempotent_producers_get_ids() {
        let handler = InitProducerIdHandler::new(
            Arc::new(Counting(AtomicI64::new(-1))),
            Arc::new(crate::fixtures::transactions::NoTransactions),
        );
        let request = InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let none_yet = ask(&handler, request.clone()).await;
        assert_eq!(none_yet.error_code, ErrorCode::CoordinatorLoadInProgress as i16);
        for id in 0..3 {
            let answer = ask(&handler, request.clone()).await;
            assert_eq!((answer.error_code, answer.producer_id, answer.producer_epoch), (0, id, 0));
        }
    }

    #[tokio::test]
    async fn what_has_no_coordinator_or_no_sense_is_rejected() {
        let handler = InitProducerIdHandler::new(
            Arc::new(Counting(AtomicI64::new(0))),
            Arc::new(crate::fixtures::transactions::NoTransactions),
        );
        let request = |transactional_id: Option<&str>, producer_id, producer_epoch| InitProducerIdRequest {
            transactional_id: transactional_id.map(str::to_owned),
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let cases = [
            (request(Some("orders"), -1, -1), ErrorCode::NotCoordinator),
            (request(Some(""), -1, -1), ErrorCode::InvalidRequest),
            (request(None, 5, -1), ErrorCode::InvalidRequest),
            (request(None, -1, 0), ErrorCode::InvalidRequest),
        ];
        for (request, code) in cases {
            let answer = ask(&handler, request).await;
            assert_eq!((answer.error_code, answer.producer_id, answer.producer_epoch), (code as i16, -1, -1));
        }
    }
}
