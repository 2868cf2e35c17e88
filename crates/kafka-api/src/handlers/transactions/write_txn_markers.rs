//! WriteTxnMarkers (27): ends transactions in partitions that this broker leads. Administrators send it to end a
//! hanging transaction, which its coordinator does not know. Klamm's coordinators write markers over gRPC.

use std::sync::Arc;

use klamm_broker_coordinators::{Marker, MarkerOutcome, TransactionApi};
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use klamm_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use klamm_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::{CoordinatorEpoch, PartitionId, ProducerId, TopicName, TopicPartition};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::transactions::requests::producer;

/// The lowest `TransactionVersion` in which a producer gets a new epoch with each transaction.
const BUMPS_EPOCH: i8 = 2;

pub(crate) struct WriteTxnMarkersHandler {
    cluster: Arc<Cluster>,
    transactions: Arc<dyn TransactionApi>,
}

impl WriteTxnMarkersHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, transactions: Arc<dyn TransactionApi>) -> Self {
        Self { cluster, transactions }
    }
}

impl Handler for WriteTxnMarkersHandler {
    type Request = WriteTxnMarkersRequest;

    const VERSIONS: VersionRange = WriteTxnMarkersRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: WriteTxnMarkersRequest,
    ) -> PendingResponse<WriteTxnMarkersResponse> {
        let (image, transactions) = (self.cluster.metadata.image(), self.transactions.clone());
        PendingResponse::later(async move {
            let mut markers = Vec::with_capacity(request.markers.len());
            for marker in request.markers {
                markers.push(write(&image, &transactions, marker).await);
            }
            Response::Message(WriteTxnMarkersResponse { markers })
        })
    }
}

async fn write(
    image: &MetadataImage,
    transactions: &Arc<dyn TransactionApi>,
    marker: WritableTxnMarker,
) -> WritableTxnMarkerResult {
    let end = Marker {
        producer: producer(marker.producer_id, marker.producer_epoch),
        coordinator_epoch: CoordinatorEpoch(marker.coordinator_epoch),
        committed: marker.transaction_result,
        bumps_epoch: marker.transaction_version >= BUMPS_EPOCH,
    };
    let mut topics = Vec::with_capacity(marker.topics.len());
    for topic in marker.topics {
        let known = TopicName::new(&topic.name).ok().and_then(|name| image.topics.topic_by_name(&name));
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for partition_index in topic.partition_indexes {
            let code = match known.filter(|known| known.partition(PartitionId(partition_index)).is_some()) {
                None => ErrorCode::UnknownTopicOrPartition,
                Some(_) if marker.producer_id < 0 || marker.producer_epoch < 0 => ErrorCode::InvalidRequest,
                Some(known) if image.admit_to_mirror(&known.name, ProducerId::NONE).is_err() => {
                    ErrorCode::PolicyViolation
                }
                Some(known) => {
                    let at = TopicPartition::new(known.name.clone(), PartitionId(partition_index));
                    match transactions.write_marker(end, at).await {
                        MarkerOutcome::Done => ErrorCode::None,
                        MarkerOutcome::ProducerFenced => ErrorCode::InvalidProducerEpoch,
                        MarkerOutcome::Retry => ErrorCode::NotLeaderOrFollower,
                        MarkerOutcome::CoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
                    }
                }
            };
            partitions.push(WritableTxnMarkerPartitionResult { partition_index, error_code: code.code() });
        }
        topics.push(WritableTxnMarkerTopicResult { name: topic.name, partitions });
    }
    WritableTxnMarkerResult { producer_id: marker.producer_id, topics }
}
