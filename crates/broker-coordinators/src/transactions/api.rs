//! The interface of transactions for request handlers.

use std::collections::BTreeMap;
use std::fmt;

use futures_util::future::BoxFuture;
use klamm_coordinator::transaction::{TransactionQuery, TransactionRequest, TransactionResponse};
use klamm_protocol::ErrorCode;
use klamm_rpc::Deadline;
use klamm_types::{BrokerId, TopicPartition};

use super::{Enrolment, Marker, MarkerOutcome, Transactions};
use crate::{CoordinatorError, PendingReply};

pub trait TransactionApi: Send + Sync + fmt::Debug {
    /// The broker that serves the transactional id `id`. Creates the topic for it if there is none yet.
    fn find<'a>(
        &'a self,
        id: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<BrokerId, CoordinatorError>>;

    /// Hands a request to the coordinator of `id`, if that is this broker.
    fn request(&self, id: &str, request: TransactionRequest) -> PendingReply<TransactionResponse>;

    /// Reads the committed state.
    fn query(
        &self,
        id: &str,
        query: TransactionQuery,
    ) -> BoxFuture<'static, Result<TransactionResponse, CoordinatorError>>;

    /// Reads the committed state of every id that this broker coordinates.
    fn query_all(
        &self,
        query: TransactionQuery,
    ) -> BoxFuture<'static, Result<Vec<TransactionResponse>, CoordinatorError>>;

    /// Makes partitions part of a transaction, or checks that they are, at whichever broker coordinates it.
    fn enrol(&self, enrolment: Enrolment) -> BoxFuture<'static, BTreeMap<TopicPartition, ErrorCode>>;

    /// Writes a marker to a partition that this broker leads, and waits until it is committed.
    fn write_marker(&self, marker: Marker, at: TopicPartition) -> BoxFuture<'static, MarkerOutcome>;
}

impl TransactionApi for Transactions {
    fn find<'a>(
        &'a self,
        id: &'a str,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<BrokerId, CoordinatorError>> {
        Box::pin(self.coordinator.finder().find_serving(&self.peers, id, deadline))
    }

    fn request(&self, id: &str, request: TransactionRequest) -> PendingReply<TransactionResponse> {
        self.coordinator.request(id, request)
    }

    fn query(
        &self,
        id: &str,
        query: TransactionQuery,
    ) -> BoxFuture<'static, Result<TransactionResponse, CoordinatorError>> {
        self.coordinator.query(id, query)
    }

    fn query_all(
        &self,
        query: TransactionQuery,
    ) -> BoxFuture<'static, Result<Vec<TransactionResponse>, CoordinatorError>> {
        self.coordinator.query_all(query)
    }

    fn enrol(&self, enrolment: Enrolment) -> BoxFuture<'static, BTreeMap<TopicPartition, ErrorCode>> {
        let this = self.clone();
        Box::pin(async move { Self::enrol(&this, enrolment).await })
    }

    fn write_marker(&self, marker: Marker, at: TopicPartition) -> BoxFuture<'static, MarkerOutcome> {
        let markers = self.markers.clone();
        Box::pin(async move { markers.write(marker, &at, None).await })
    }
}
