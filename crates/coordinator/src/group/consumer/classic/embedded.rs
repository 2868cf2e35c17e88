//! Encodes and decodes the subscriptions and assignments that classic consumers exchange.

use bytes::Bytes;
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::consumer_protocol_assignment::TopicPartition;
use klamm_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use klamm_protocol::{Budget, DecodeError, Reader, Writer};
use klamm_types::{PartitionId, TopicId, TopicName};

use crate::group::consumer::reconciliation::Owned;

/// The protocol type of groups of consumers.
pub(in crate::group::consumer) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// Decodes a subscription. Later versions only append fields, which are ignored.
pub(in crate::group::consumer) fn read_subscription(
    bytes: &Bytes,
) -> Result<ConsumerProtocolSubscription, DecodeError> {
    let mut reader = Reader::shared(bytes, Budget::for_request(bytes.len()));
    let version = reader.int16()?.clamp(0, ConsumerProtocolSubscription::VERSIONS.max());
    ConsumerProtocolSubscription::decode(version, &mut reader)
}

/// Decodes an assignment. Empty bytes mean an empty assignment.
pub(in crate::group::consumer) fn read_assignment(
    bytes: &Bytes,
) -> Result<ConsumerProtocolAssignment, DecodeError> {
    if bytes.is_empty() {
        return Ok(ConsumerProtocolAssignment::default());
    }
    let mut reader = Reader::shared(bytes, Budget::for_request(bytes.len()));
    let version = reader.int16()?.clamp(0, ConsumerProtocolAssignment::VERSIONS.max());
    ConsumerProtocolAssignment::decode(version, &mut reader)
}

/// Encodes an assignment, in the same version as the member's `subscription`.
pub(in crate::group::consumer) fn write_assignment<'a>(
    image: &MetadataImage,
    subscription: &[u8],
    partitions: impl Iterator<Item = &'a (TopicId, PartitionId)>,
) -> Bytes {
    let version = subscription.first_chunk().copied().map_or(0, i16::from_be_bytes);
    let version = version.clamp(0, ConsumerProtocolAssignment::VERSIONS.max());
    let mut assigned_partitions: Vec<TopicPartition> = Vec::new();
    let mut last = None;
    for (id, partition) in partitions {
        let Some(topic) = image.topics.topic(*id) else { continue };
        if last.replace(*id) != Some(*id) {
            let topic = topic.name.to_string();
            assigned_partitions.push(TopicPartition { topic, partitions: Vec::new() });
        }
        if let Some(topic) = assigned_partitions.last_mut() {
            topic.partitions.push(partition.0);
        }
    }
    let mut writer = Writer::new();
    writer.int16(version);
    let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
    let written = assignment.encode(version, &mut writer).and_then(|()| writer.finish());
    let bytes = written.ok().and_then(|encoded| encoded.into_bytes().ok());
    bytes.expect("names of topics and numbers fit into their fields")
}

/// Converts topic names to ids. Topics and partitions that do not exist are omitted.
pub(in crate::group::consumer) fn partitions<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = (&'a String, &'a Vec<i32>)>,
) -> Owned {
    let existing = |(name, partitions): (&String, &'a Vec<i32>)| {
        let topic = image.topics.topic_by_name(&TopicName::new(name).ok()?)?;
        let id = topic.id;
        let exists = |partition: &PartitionId| topic.partition(*partition).is_some();
        Some(partitions.iter().copied().map(PartitionId).filter(exists).map(|p| (id, p)).collect::<Vec<_>>())
    };
    topics.filter_map(existing).flatten().collect()
}
