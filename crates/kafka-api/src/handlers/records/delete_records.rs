//! DeleteRecords (21): deletes the records before an offset of a partition, on all of its replicas (KIP-107).

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::partition::PendingDeletion;
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::delete_records_request::DeleteRecordsPartition;
use klamm_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use klamm_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_types::Offset;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::is_internal;
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::TopicKey;
use crate::handlers::records::partition_errors::deletion_code;

/// In place of an offset: deletes all committed records.
const ALL_COMMITTED: i64 = -1;
/// The low watermark in an error response.
const UNKNOWN_OFFSET: i64 = -1;
/// The longest time that a deletion may wait for the followers.
const TIMEOUT_MS_MAX: u64 = 60 * 60 * 1000;

#[derive(Debug)]
pub(crate) struct DeleteRecordsHandler {
    plane: Arc<DataPlane>,
}

/// The name of a topic, and its deletions by partition index.
type TopicDeletions = (String, Vec<(i32, Result<PendingDeletion, ErrorCode>)>);

impl DeleteRecordsHandler {
    pub(crate) fn new(plane: Arc<DataPlane>) -> Self {
        Self { plane }
    }

    fn begin(
        &self,
        image: &MetadataImage,
        topic: &str,
        asked: &DeleteRecordsPartition,
        timeout: Duration,
    ) -> Result<PendingDeletion, ErrorCode> {
        let topic = DataPlane::topic(image, &TopicKey::Name(topic.into()))?;
        if is_internal(topic.name.as_str()) {
            return Err(ErrorCode::InvalidTopicException);
        }
        let partition = self.plane.partition(&topic, asked.partition_index)?;
        let before = match asked.offset {
            ALL_COMMITTED => None,
            offset @ 0.. => Some(Offset(offset)),
            _ => return Err(ErrorCode::OffsetOutOfRange),
        };
        Ok(partition.delete_records(before, timeout))
    }
}

impl Handler for DeleteRecordsHandler {
    type Request = DeleteRecordsRequest;

    const VERSIONS: VersionRange = DeleteRecordsRequest::VERSIONS;

    fn handle(
        &self,
        _context: RequestContext,
        request: DeleteRecordsRequest,
    ) -> PendingResponse<DeleteRecordsResponse> {
        let image = self.plane.image();
        let timeout = u64::try_from(request.timeout_ms).unwrap_or(0).min(TIMEOUT_MS_MAX);
        let timeout = Duration::from_millis(timeout);
        let begun = request.topics.into_iter().map(|topic| {
            let begin = |asked: &DeleteRecordsPartition| {
                (asked.partition_index, self.begin(&image, &topic.name, asked, timeout))
            };
            let partitions = topic.partitions.iter().map(begin).collect();
            (topic.name, partitions)
        });
        let begun: Vec<TopicDeletions> = begun.collect();
        PendingResponse::later(async move { Response::Message(answer(begun).await) })
    }
}

async fn answer(begun: Vec<TopicDeletions>) -> DeleteRecordsResponse {
    let mut topics = Vec::with_capacity(begun.len());
    for (name, deletions) in begun {
        let mut partitions = Vec::with_capacity(deletions.len());
        for (partition_index, deletion) in deletions {
            let outcome = match deletion {
                Ok(pending) => pending.done().await.map_err(|failure| deletion_code(&failure)),
                Err(code) => Err(code),
            };
            let (low_watermark, error_code) = match outcome {
                Ok(log_start) => (log_start.0, ErrorCode::None as i16),
                Err(code) => (UNKNOWN_OFFSET, code as i16),
            };
            partitions.push(DeleteRecordsPartitionResult { partition_index, low_watermark, error_code });
        }
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    DeleteRecordsResponse { throttle_time_ms: 0, topics }
}

#[cfg(test)]
mod tests {
    use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin};
    use klamm_protocol::messages::delete_records_request::DeleteRecordsTopic;

    use super::*;
    use crate::fixtures::broker::{TestBroker, batch};

    async fn bed_with_records() -> TestBroker {
        let test = TestBroker::new().await;
        let options = AppendOptions {
            acks: Acks::All,
            timeout: Duration::from_secs(10),
            leader_epoch: None,
            origin: AppendOrigin::Client,
            first_sequence: None,
        };
        for _ in 0..3 {
            test.partition(0).append(batch(&["a", "b"]), &options).done().await.unwrap();
        }
        test
    }

    async fn delete(test: &TestBroker, topic: &str, partition_index: i32, offset: i64) -> (ErrorCode, i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index, offset }];
        let topics = vec![DeleteRecordsTopic { name: topic.to_owned(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 10_000 };
        let handler = DeleteRecordsHandler::new(test.plane.clone());
        let mut response = test.ask(&handler, 2, request).await;
        let answer = response.topics.remove(0).partitions.remove(0);
        (ErrorCode::from_code(answer.error_code).unwrap(), answer.low_watermark)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_log_starts_at_the_requested_offset() {
        let test = bed_with_records().await;
        assert_eq!(delete(&test, "t", 0, 3).await, (ErrorCode::None, 3));
        assert_eq!(delete(&test, "t", 0, 1).await, (ErrorCode::None, 3), "nothing comes back");
        assert_eq!(test.partition(0).bounds().log_start_offset, Offset(3));
        assert_eq!(delete(&test, "t", 0, -1).await, (ErrorCode::None, 6));
        assert_eq!(test.partition(0).bounds().log_start_offset, Offset(6));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn what_cannot_be_deleted_is_refused() {
        let test = bed_with_records().await;
        test.learn(&crate::fixtures::cluster::topic(2, "__consumer_offsets", &[&[1]])).await;
        let cases = [
            ("t", 0, 7, ErrorCode::OffsetOutOfRange),
            ("t", 0, i64::MAX, ErrorCode::OffsetOutOfRange),
            ("t", 0, -2, ErrorCode::OffsetOutOfRange),
            ("t", 2, 0, ErrorCode::NotLeaderOrFollower),
            ("t", 9, 0, ErrorCode::UnknownTopicOrPartition),
            ("u", 0, 0, ErrorCode::UnknownTopicOrPartition),
            ("__consumer_offsets", 0, 0, ErrorCode::InvalidTopicException),
        ];
        for (topic, partition, offset, code) in cases {
            assert_eq!(
                delete(&test, topic, partition, offset).await,
                (code, -1),
                "{topic}-{partition} {offset}"
            );
        }
        test.set("cleanup.policy", "compact").await;
        assert_eq!(delete(&test, "t", 0, 1).await, (ErrorCode::PolicyViolation, -1));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_cleanup_policy_but_compact_alone_allows_deletion() {
        let test = bed_with_records().await;
        for (policy, offset) in [("", 1), ("compact,delete", 2), ("delete", 3)] {
            test.set("cleanup.policy", policy).await;
            assert_eq!(delete(&test, "t", 0, offset).await, (ErrorCode::None, offset), "{policy:?}");
        }
    }
}
