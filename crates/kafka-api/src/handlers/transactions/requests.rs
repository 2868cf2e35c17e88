//! The shared code of the handlers of transaction APIs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use klamm_broker_coordinators::TransactionApi;
use klamm_coordinator::transaction::{ClientConnection, Producer, TransactionRequest, TransactionResponse};
use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode;
use klamm_types::{PartitionId, ProducerId, TopicName, TopicPartition};

use crate::dispatch::context::{RequestContext, record_in_span};
use crate::dispatch::table::BoxFuture;
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::coordinator_code;

pub trait ProducerIdSource: Send + Sync + fmt::Debug + 'static {
    /// Returns an unused producer id; `None` if none is left and the controller does not respond.
    fn next(self: Arc<Self>) -> BoxFuture<Option<ProducerId>>;
}

/// The components that these handlers need.
#[derive(Clone)]
pub(crate) struct TransactionDependencies {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) groups: Arc<dyn klamm_broker_coordinators::Groups>,
    pub(crate) transactions: Arc<dyn TransactionApi>,
    pub(crate) producer_ids: Arc<dyn ProducerIdSource>,
}

/// The topic that stores committed offsets.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

pub(crate) fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch }
}

/// The connection of a request, as the coordinator takes it.
pub(crate) fn connection_of(context: &RequestContext) -> ClientConnection {
    ClientConnection(context.connection.get())
}

/// Older clients expect INVALID_PRODUCER_EPOCH for a fenced producer.
pub(crate) fn fenced_code(code: ErrorCode, knows_fenced: bool) -> ErrorCode {
    if code == ErrorCode::ProducerFenced && !knows_fenced { ErrorCode::InvalidProducerEpoch } else { code }
}

/// Separates the existing partitions in a request from the missing ones. Those of an invalid topic name are missing.
pub(crate) fn existing_partitions<'a>(
    image: &MetadataImage,
    topics: impl Iterator<Item = (&'a str, &'a [i32])>,
) -> (BTreeSet<TopicPartition>, BTreeSet<(String, i32)>) {
    let (mut existing, mut missing) = (BTreeSet::new(), BTreeSet::new());
    for (name, partitions) in topics {
        let topic = TopicName::new(name).ok();
        let known = topic.as_ref().and_then(|topic| image.topics.topic_by_name(topic));
        for partition in partitions {
            match (&topic, known.and_then(|known| known.partition(PartitionId(*partition)))) {
                (Some(topic), Some(_)) => {
                    existing.insert(TopicPartition::new(topic.clone(), PartitionId(*partition)));
                }
                _ => _ = missing.insert((name.to_owned(), *partition)),
            }
        }
    }
    (existing, missing)
}

/// Groups partitions by topic name.
pub(crate) fn by_topic(partitions: &BTreeSet<TopicPartition>) -> BTreeMap<String, Vec<i32>> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for at in partitions {
        topics.entry(at.topic.to_string()).or_default().push(at.partition.0);
    }
    topics
}

/// Sends a request to the coordinator, and repeats it with a new producer id if the coordinator needs one.
pub(crate) async fn with_fresh_id(
    transactions: &Arc<dyn TransactionApi>,
    producer_ids: &Arc<dyn ProducerIdSource>,
    id: &str,
    request: impl Fn(Option<ProducerId>) -> TransactionRequest,
) -> Result<Producer, ErrorCode> {
    record_in_span("transactional_id", id);
    let mut response = transactions.request(id, request(None)).done().await;
    if let Ok(TransactionResponse::NeedsProducerId) = response {
        let fresh = Arc::clone(producer_ids).next().await.ok_or(ErrorCode::CoordinatorLoadInProgress)?;
        response = transactions.request(id, request(Some(fresh))).done().await;
    }
    match response {
        Ok(TransactionResponse::Producer(outcome)) => outcome,
        Ok(_) => Err(ErrorCode::UnknownServerError),
        Err(error) => Err(coordinator_code(error)),
    }
}
