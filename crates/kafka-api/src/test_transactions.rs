//! A transaction coordinator for tests without transactions.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use klamm_broker::coordinator::PendingReply;
use klamm_broker::transactions::{Enrolment, Marker, MarkerOutcome, TransactionApi};
use klamm_broker::{CoordinatorError, Deadline};
use klamm_coordinator::transaction::{TransactionQuery, TransactionRequest, TransactionResponse};
use klamm_protocol::ErrorCode;
use klamm_types::{BrokerId, TopicPartition};

/// Coordinates no transactions, but adds partitions to any transaction.
#[derive(Debug)]
pub(crate) struct NoTransactions;

impl TransactionApi for NoTransactions {
    fn find<'a>(&'a self, _: &'a str, _: Deadline) -> BoxFuture<'a, Result<BrokerId, CoordinatorError>> {
        Box::pin(async { Err(CoordinatorError::NotAvailable) })
    }

    fn request(&self, _: &str, _: TransactionRequest) -> PendingReply<TransactionResponse> {
        PendingReply::ready(Err(CoordinatorError::NotCoordinator))
    }

    fn query(
        &self,
        _: &str,
        _: TransactionQuery,
    ) -> BoxFuture<'static, Result<TransactionResponse, CoordinatorError>> {
        Box::pin(async { Err(CoordinatorError::NotCoordinator) })
    }

    fn query_all(
        &self,
        _: TransactionQuery,
    ) -> BoxFuture<'static, Result<Vec<TransactionResponse>, CoordinatorError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn enrol(&self, enrolment: Enrolment) -> BoxFuture<'static, BTreeMap<TopicPartition, ErrorCode>> {
        Box::pin(async { enrolment.partitions.into_iter().map(|at| (at, ErrorCode::None)).collect() })
    }

    fn write_marker(&self, _: Marker, _: TopicPartition) -> BoxFuture<'static, MarkerOutcome> {
        Box::pin(async { MarkerOutcome::Retry })
    }
}
