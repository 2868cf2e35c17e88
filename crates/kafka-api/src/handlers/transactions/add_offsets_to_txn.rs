//! AddOffsetsToTxn (25): adds a group's partition of `__consumer_offsets` to a transaction, before the producer
//! commits the group's offsets.

use std::collections::BTreeSet;

use klamm_broker::Deadline;
use klamm_coordinator::transaction::{TransactionRequest, TransactionResponse};
use klamm_protocol::messages::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{TopicName, TopicPartition, partition_for_key};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::find_coordinator::WAIT_MAX;
use crate::handlers::groups::requests::coordinator_code;
use crate::handlers::transactions::requests::{
    OFFSETS_TOPIC, TransactionDependencies, connection_of, fenced_code, producer,
};

/// First version whose clients know PRODUCER_FENCED.
const FENCED_SINCE: i16 = 2;

pub(crate) struct AddOffsetsToTxnHandler {
    dependencies: TransactionDependencies,
}

impl AddOffsetsToTxnHandler {
    pub(crate) fn new(dependencies: TransactionDependencies) -> Self {
        Self { dependencies }
    }
}

/// The partition of `__consumer_offsets` that has a group's offsets. Creates the topic if there is none: a producer adds
/// the partition before it looks up the group, so it may be the first client of a cluster to need it.
pub(crate) async fn offsets_partition(
    dependencies: &TransactionDependencies,
    group: &str,
) -> Result<TopicPartition, ErrorCode> {
    let known = || {
        let topic = TopicName::new(OFFSETS_TOPIC).ok()?;
        let image = dependencies.cluster.metadata.image();
        let count = image.topics.topic_by_name(&topic)?.partition_count();
        Some(TopicPartition::new(topic, partition_for_key(group, count)?))
    };
    if let Some(partition) = known() {
        return Ok(partition);
    }
    dependencies.groups.create_topic(Deadline::after(WAIT_MAX)).await.map_err(coordinator_code)?;
    known().ok_or(ErrorCode::CoordinatorNotAvailable)
}

impl Handler for AddOffsetsToTxnHandler {
    type Request = AddOffsetsToTxnRequest;

    const VERSIONS: VersionRange = AddOffsetsToTxnRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: AddOffsetsToTxnRequest,
    ) -> PendingResponse<AddOffsetsToTxnResponse> {
        let respond = |code: ErrorCode| {
            Response::Message(AddOffsetsToTxnResponse { error_code: code.code(), ..Default::default() })
        };
        let dependencies = self.dependencies.clone();
        PendingResponse::later(async move {
            let partition = match offsets_partition(&dependencies, &request.group_id).await {
                Ok(partition) => partition,
                Err(code) => return respond(code),
            };
            let add = TransactionRequest::AddPartitions {
                id: request.transactional_id.as_str().into(),
                producer: producer(request.producer_id, request.producer_epoch),
                partitions: BTreeSet::from([partition]),
                bumps_epoch: false,
                connection: Some(connection_of(&context)),
            };
            // Queued here, like an EndTxn, so that it cannot overtake one that came before it on the connection.
            let code = match dependencies.transactions.request(&request.transactional_id, add).done().await {
                Ok(TransactionResponse::Done(code)) => code,
                Ok(_) => ErrorCode::UnknownServerError,
                Err(error) => coordinator_code(error),
            };
            respond(fenced_code(code, context.version >= FENCED_SINCE))
        })
    }
}
