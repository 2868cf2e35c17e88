//! Builds the Produce request that appends batches at the offsets of their source, and reads its response.
//!
//! Other brokers than Klamm's would ignore its tagged field, and give the batches new offsets. So send it only
//! for a topic that [`MirrorAdmin::topics`](super::MirrorAdmin::topics) has listed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_protocol::Uuid;
use klamm_protocol::messages::produce_request::{
    MirrorPartitionData, MirrorTopicData, PartitionProduceData, TopicProduceData,
};
use klamm_protocol::messages::{ProduceRequest, ProduceResponse};
use klamm_types::{MirrorState, Offset, TopicPartition};

use super::malformed;
use crate::error::ApiError;

/// A copier's request for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorAppend {
    pub partition: TopicPartition,
    /// The id of the copy.
    pub topic_id: Uuid,
    /// The topic's `klamm.mirror.source`.
    pub source: Arc<str>,
    /// The log end that the copier continues. Without it the request is a probe: it has no records, works in
    /// every state, and leaves the log start where it is.
    pub expected_end: Option<Offset>,
    /// Whole batches as the source has sent them, or nothing.
    pub records: Bytes,
    /// The log start of the source, which the copy follows.
    pub source_start: Option<Offset>,
    /// The high watermark of the source, from which the leader computes the lag.
    pub source_end: Option<Offset>,
}

impl MirrorAppend {
    /// A request that only asks for the committed end and the state.
    pub fn probe(partition: TopicPartition, topic_id: Uuid, source: Arc<str>) -> Self {
        Self {
            partition,
            topic_id,
            source,
            expected_end: None,
            records: Bytes::new(),
            source_start: None,
            source_end: None,
        }
    }
}

/// The leader's response for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorOutcome {
    /// `Ok` if the log is committed up to `end`. `docs/internals/protocols/mirror.md` lists the errors.
    pub result: Result<(), ApiError>,
    /// The log end, from which the copier goes on. A refusal for a wrong `expected_end` has it too.
    pub end: Option<Offset>,
    /// The state in which the leader has decided the request.
    pub state: Option<MirrorState>,
}

/// The most appends in one request. A node closes the connection if a request takes much more memory than its
/// length, as one with many appends without records does.
pub const APPENDS_PER_REQUEST: usize = 100;

/// The request for `appends`, which have one leader. It waits at most `timeout` for their commit. The appends of
/// a topic should be adjacent.
pub fn request(appends: &[MirrorAppend], timeout: Duration) -> ProduceRequest {
    let wire = |offset: Option<Offset>| offset.map_or(-1, |offset| offset.0);
    let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    let mut request = ProduceRequest { acks: -1, timeout_ms, ..ProduceRequest::default() };
    for of_topic in appends.chunk_by(|a, b| a.topic_id == b.topic_id && a.source == b.source) {
        let Some(MirrorAppend { topic_id, source, .. }) = of_topic.first() else { continue };
        let data = |append: &MirrorAppend| PartitionProduceData {
            index: append.partition.partition.0,
            records: (!append.records.is_empty()).then(|| append.records.clone().into()),
        };
        let field = |append: &MirrorAppend| MirrorPartitionData {
            index: append.partition.partition.0,
            expected_end: wire(append.expected_end),
            source_start: wire(append.source_start),
            source_end: wire(append.source_end),
            failure: None,
        };
        let partition_data = of_topic.iter().map(data).collect();
        request.topic_data.push(TopicProduceData {
            name: String::new(),
            topic_id: *topic_id,
            partition_data,
        });
        let partitions = of_topic.iter().map(field).collect();
        request.mirrors.push(MirrorTopicData { topic_id: *topic_id, source: source.to_string(), partitions });
    }
    request
}

/// The outcome of each of `appends`, in their order.
pub fn outcomes(appends: &[MirrorAppend], response: &ProduceResponse) -> Vec<MirrorOutcome> {
    let mut partitions = HashMap::with_capacity(appends.len());
    for topic in &response.responses {
        for partition in &topic.partition_responses {
            partitions.entry((topic.topic_id, partition.index)).or_insert(partition);
        }
    }
    let outcome = |append: &MirrorAppend| {
        let Some(partition) = partitions.get(&(append.topic_id, append.partition.partition.0)) else {
            return MirrorOutcome { result: Err(malformed()), end: None, state: None };
        };
        let end = (partition.mirror_end >= 0).then_some(Offset(partition.mirror_end));
        let result = ApiError::check(partition.error_code, partition.error_message.as_deref());
        let result = result.and_then(|()| end.map(drop).ok_or_else(malformed));
        MirrorOutcome { result, end, state: partition.mirror_state.parse().ok() }
    };
    appends.iter().map(outcome).collect()
}
