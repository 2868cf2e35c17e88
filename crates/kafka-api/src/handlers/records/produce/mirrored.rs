//! A Produce request of a mirror's copier, which has the tagged field `Mirrors`. Its batches keep their
//! offsets, and pass none of the checks for producers: the source has made those.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::partition::{AppendFailure, MirrorAppend, MirrorError, PendingMirrorAppend};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::produce_request::{MirrorPartitionData, PartitionProduceData};
use klamm_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use klamm_protocol::messages::{ProduceRequest, ProduceResponse};
use klamm_types::{Offset, TopicId};

use super::{TIMEOUT_MS_MAX, records_of, until_written};
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{PendingResponse, Response};
use crate::handlers::records::data_plane::DataPlane;
use crate::handlers::records::fetch::sessions::TopicKey;
use crate::handlers::records::partition_errors::append_code;
use crate::server::blocking::spawn_for_client;

/// The appends of one topic by partition, and the topic's response without them.
type TopicAppends = (TopicProduceResponse, Vec<(i32, Result<PendingMirrorAppend, ErrorCode>)>);

/// Writes on a thread that may block, since a request may have thousands of partitions. The connection reads
/// its next request only after that.
pub(super) fn handle(
    plane: Arc<DataPlane>,
    context: RequestContext,
    request: ProduceRequest,
) -> PendingResponse<ProduceResponse> {
    let (writing, accepted) = until_written();
    let appending = spawn_for_client(move || {
        let appends = append_all(&plane, request);
        drop(writing);
        appends
    });
    PendingResponse::staged(accepted, async move {
        let Ok(appends) = appending.await else { return Response::CloseConnection };
        context.memory.release();
        let mut responses = Vec::with_capacity(appends.len());
        for (mut topic, partitions) in appends {
            for (index, append) in partitions {
                topic.partition_responses.push(answer(index, append).await);
            }
            responses.push(topic);
        }
        Response::Message(ProduceResponse { responses, ..ProduceResponse::default() })
    })
}

fn append_all(plane: &DataPlane, request: ProduceRequest) -> Vec<TopicAppends> {
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0).min(TIMEOUT_MS_MAX));
    let mut fields = HashMap::new();
    for topic in request.mirrors {
        let source: Arc<str> = topic.source.into();
        let id = TopicId::from(topic.topic_id);
        fields.extend(
            topic.partitions.into_iter().map(|field| ((id, field.index), (Arc::clone(&source), field))),
        );
    }
    let image = plane.image();
    let acks = request.acks;
    let mut append = |id: TopicId, data: PartitionProduceData| {
        if acks != -1 {
            return Err(ErrorCode::InvalidRequiredAcks);
        }
        // The entry is removed, so that a partition that is named twice is rejected the second time.
        let (source, field) = fields.remove(&(id, data.index)).ok_or(ErrorCode::InvalidRequest)?;
        let partition = plane.partition(&*DataPlane::topic(&image, &TopicKey::Id(id))?, data.index)?;
        let MirrorPartitionData { expected_end, source_start, source_end, .. } = field;
        Ok(partition.append_mirrored(MirrorAppend {
            source,
            expected_end: known(expected_end),
            source_start: known(source_start),
            records: records_of(&data).cloned().unwrap_or_default(),
            source_end: known(source_end),
            timeout,
        }))
    };
    let topics = request.topic_data.into_iter().map(|topic| {
        let id = topic.topic_id;
        let partitions = topic.partition_data.into_iter().map(|data| (data.index, append(id.into(), data)));
        (TopicProduceResponse { topic_id: id, ..TopicProduceResponse::default() }, partitions.collect())
    });
    topics.collect()
}

fn known(offset: i64) -> Option<Offset> {
    (offset >= 0).then_some(Offset(offset))
}

async fn answer(index: i32, append: Result<PendingMirrorAppend, ErrorCode>) -> PartitionProduceResponse {
    let mut response = PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
    let pending = match append {
        Ok(pending) => pending,
        Err(code) => return PartitionProduceResponse { error_code: code.code(), ..response },
    };
    response.mirror_state = pending.state.map(|state| state.to_string()).unwrap_or_default();
    match pending.done().await {
        Ok(end) => response.mirror_end = end.0,
        Err(failure) => {
            if let AppendFailure::Mirror(
                MirrorError::NotAtEnd { end } | MirrorError::SourceStartPassed { end, .. },
            ) = failure
            {
                response.mirror_end = end.0;
            }
            response.error_code = append_code(&failure).code();
            response.error_message = Some(failure.to_string());
        }
    }
    response
}

#[cfg(test)]
#[path = "mirrored_test.rs"]
mod tests;
