//! The APIs of the share coordinator. Klamm's brokers do not send them: they reach the coordinator over gRPC.

mod delete_share_group_state;
mod initialize_share_group_state;
mod read_share_group_state;
mod read_share_group_state_summary;
mod write_share_group_state;

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::Arc;

use futures_util::future::join_all;
use klamm_broker_coordinators::ShareStateApi;
use klamm_coordinator::share::state::{StateOperation, StateOutcome};
use klamm_coordinator::share::{ShareKey, StateError};
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};
use klamm_protocol::{ApiRequest, ErrorCode, Uuid, VersionRange};
use klamm_types::PartitionId;

use crate::authorization::Authorize;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{ApiTableBuilder, Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::coordinator_code;
use crate::quotas::ThrottleTime;

/// A value for each partition of each topic, in the order of the request.
type ByPartition<T> = Vec<(Uuid, Vec<(i32, T)>)>;

/// The five requests have the same shape: one operation for each partition.
pub(crate) trait StateRequest: ApiRequest {
    const SUPPORTED: VersionRange;

    fn group(&self) -> &str;

    /// `None` for a partition whose fields are invalid.
    fn operations(&self) -> ByPartition<Option<StateOperation>>;

    fn response(results: ByPartition<PartitionResult>) -> Self::Response;

    /// The response in which every partition has the error `code`.
    fn refusal(&self, code: ErrorCode) -> Self::Response {
        let refused = |(partition, _)| (partition, PartitionResult::failed(code));
        let topics = self.operations().into_iter();
        Self::response(topics.map(|(topic, all)| (topic, all.into_iter().map(refused).collect())).collect())
    }
}

pub(crate) struct PartitionResult {
    error_code: i16,
    error_message: Option<String>,
    outcome: StateOutcome,
}

impl PartitionResult {
    fn failed(code: ErrorCode) -> Self {
        Self { error_code: code.code(), error_message: None, outcome: StateOutcome::Done }
    }
}

impl From<Result<StateOutcome, StateError>> for PartitionResult {
    fn from(result: Result<StateOutcome, StateError>) -> Self {
        match result {
            Ok(outcome) => Self { error_code: ErrorCode::None.code(), error_message: None, outcome },
            Err(error) => Self { error_message: Some(error.to_string()), ..Self::failed(error.code()) },
        }
    }
}

pub(crate) fn add_share_state_apis(
    table: ApiTableBuilder,
    cluster: &Arc<Cluster>,
    coordinator: &Arc<dyn ShareStateApi>,
) -> ApiTableBuilder {
    table
        .handler(StateHandler::<InitializeShareGroupStateRequest>::new(cluster, coordinator))
        .handler(StateHandler::<ReadShareGroupStateRequest>::new(cluster, coordinator))
        .handler(StateHandler::<WriteShareGroupStateRequest>::new(cluster, coordinator))
        .handler(StateHandler::<DeleteShareGroupStateRequest>::new(cluster, coordinator))
        .handler(StateHandler::<ReadShareGroupStateSummaryRequest>::new(cluster, coordinator))
}

struct StateHandler<R> {
    cluster: Arc<Cluster>,
    coordinator: Arc<dyn ShareStateApi>,
    request: PhantomData<fn(R)>,
}

impl<R> StateHandler<R> {
    fn new(cluster: &Arc<Cluster>, coordinator: &Arc<dyn ShareStateApi>) -> Self {
        Self { cluster: cluster.clone(), coordinator: coordinator.clone(), request: PhantomData }
    }
}

impl<R> Handler for StateHandler<R>
where
    R: StateRequest + Authorize<Response: ThrottleTime + Send + 'static> + 'static,
{
    type Request = R;

    const VERSIONS: VersionRange = R::SUPPORTED;

    fn handle(&self, _context: RequestContext, request: R) -> PendingResponse<R::Response> {
        let image = self.cluster.metadata.image();
        let results = execute(self.coordinator.clone(), image, request.group().into(), request.operations());
        PendingResponse::later(async move { Response::Message(R::response(results.await)) })
    }
}

/// Carries out the operations. Only partitions that exist reach the coordinator, and each only once, which bounds the
/// work and the response.
async fn execute(
    coordinator: Arc<dyn ShareStateApi>,
    image: Arc<MetadataImage>,
    group: Arc<str>,
    operations: ByPartition<Option<StateOperation>>,
) -> ByPartition<PartitionResult> {
    let mut seen = BTreeSet::new();
    let mut topics = Vec::with_capacity(operations.len());
    for (topic, operations) in operations {
        let topic_id = topic.into();
        let known = image.topics.topic(topic_id);
        let mut results = Vec::with_capacity(operations.len());
        let mut pending = Vec::new();
        for (index, operation) in operations {
            let partition = PartitionId(index);
            let exists = known.is_some_and(|known| known.partition(partition).is_some());
            match operation.filter(|_| index >= 0) {
                Some(_) if !exists => {
                    results.push((index, PartitionResult::failed(ErrorCode::UnknownTopicOrPartition)));
                }
                Some(operation) if seen.insert((topic_id, partition)) => {
                    let done = coordinator
                        .execute(ShareKey { group: group.clone(), topic_id, partition }, operation);
                    let position = results.len();
                    pending.push(async move { (position, done.await) });
                    results.push((index, PartitionResult::failed(ErrorCode::CoordinatorNotAvailable)));
                }
                _ => results.push((index, PartitionResult::failed(ErrorCode::InvalidRequest))),
            }
        }
        for (position, result) in join_all(pending).await {
            if let Some((_, slot)) = results.get_mut(position) {
                *slot =
                    result.map_or_else(|error| PartitionResult::failed(coordinator_code(error)), Into::into);
            }
        }
        topics.push((topic, results));
    }
    topics
}
