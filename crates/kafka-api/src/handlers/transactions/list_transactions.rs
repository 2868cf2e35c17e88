//! ListTransactions (66): the transactional ids that this broker coordinates, for administrators.

use std::sync::Arc;

use klamm_broker_coordinators::TransactionApi;
use klamm_coordinator::group::TopicRegex;
use klamm_coordinator::transaction::{TransactionQuery, TransactionResponse, TransactionState};
use klamm_protocol::messages::list_transactions_response::TransactionState as ListedState;
use klamm_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::ProducerId;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::coordinator_code;

pub(crate) struct ListTransactionsHandler {
    transactions: Arc<dyn TransactionApi>,
}

impl ListTransactionsHandler {
    pub(crate) fn new(transactions: Arc<dyn TransactionApi>) -> Self {
        Self { transactions }
    }
}

impl Handler for ListTransactionsHandler {
    type Request = ListTransactionsRequest;

    const VERSIONS: VersionRange = ListTransactionsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: ListTransactionsRequest,
    ) -> PendingResponse<ListTransactionsResponse> {
        let known = |name: &String| TransactionState::ALL.into_iter().find(|state| state.name() == name);
        let states: Vec<_> = request.state_filters.iter().filter_map(known).collect();
        let unknown: Vec<_> =
            request.state_filters.iter().filter(|name| known(name).is_none()).cloned().collect();
        let respond = |error_code: ErrorCode, transaction_states| {
            Response::Message(ListTransactionsResponse {
                throttle_time_ms: 0,
                error_code: error_code.code(),
                unknown_state_filters: unknown,
                transaction_states,
            })
        };
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let Ok(pattern) = pattern.map(TopicRegex::new).transpose() else {
            return PendingResponse::ready(respond(ErrorCode::InvalidRegularExpression, Vec::new()));
        };
        // A filter that names only unknown states selects nothing.
        if states.is_empty() && !request.state_filters.is_empty() {
            return PendingResponse::ready(respond(ErrorCode::None, Vec::new()));
        }
        let query = TransactionQuery::List {
            states,
            producers: request.producer_id_filters.iter().copied().map(ProducerId).collect(),
            open_longer_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        };
        let listed = self.transactions.query_all(query);
        PendingResponse::later(async move {
            let lists = match listed.await {
                Ok(lists) => lists,
                Err(error) => return respond(coordinator_code(error), Vec::new()),
            };
            let rows = lists.into_iter().flat_map(|response| match response {
                TransactionResponse::Listed(rows) => rows,
                _ => Vec::new(),
            });
            let rows = rows.filter(|row| pattern.as_ref().is_none_or(|pattern| pattern.is_match(&row.id)));
            let rows = rows.map(|row| ListedState {
                transactional_id: row.id.to_string(),
                producer_id: row.producer.0,
                transaction_state: row.state.name().to_owned(),
            });
            respond(ErrorCode::None, rows.collect())
        })
    }
}
