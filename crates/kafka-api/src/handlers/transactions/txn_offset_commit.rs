//! TxnOffsetCommit (28): commits offsets of a group as part of a transaction.
//!
//! The group's partition of `__consumer_offsets` must be part of the transaction. From version 5 on, this request
//! adds it (KIP-890). Before that, AddOffsetsToTxn adds it, and this request only verifies it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_broker_coordinators::{Enrolment, EnrolmentKind};
use klamm_coordinator::group::{Caller, GroupRequest};
use klamm_metadata::MetadataImage;
use klamm_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use klamm_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use klamm_protocol::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};
use klamm_types::{PartitionId, TopicId, TopicName};

use super::add_offsets_to_txn::offsets_partition;
use crate::dispatch::context::RequestContext;
use crate::dispatch::quirks::Quirk;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::groups::requests::{Asked, caller, is_fenced, picked};
use crate::handlers::transactions::requests::{TransactionDependencies, producer};

/// First version in which this request adds the partition to the transaction.
const ADDS_SINCE: i16 = 5;
/// First version with topic ids instead of names.
const IDS_SINCE: i16 = 6;
/// First version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 4;

pub(crate) struct TxnOffsetCommitHandler {
    dependencies: TransactionDependencies,
}

impl TxnOffsetCommitHandler {
    pub(crate) fn new(dependencies: TransactionDependencies) -> Self {
        Self { dependencies }
    }
}

/// The partitions of a request in order: topic name, topic id and partition indexes.
type Outline = Vec<(String, Uuid, Vec<i32>)>;
/// Error codes by topic name and partition.
type Codes = BTreeMap<(String, i32), ErrorCode>;

impl Handler for TxnOffsetCommitHandler {
    type Request = TxnOffsetCommitRequest;

    const VERSIONS: VersionRange = TxnOffsetCommitRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        mut request: TxnOffsetCommitRequest,
    ) -> PendingResponse<TxnOffsetCommitResponse> {
        let dependencies = self.dependencies.clone();
        let image = dependencies.cluster.metadata.image();
        let must_abort =
            context.version >= IDS_SINCE && request.topics.iter().any(|topic| is_gone(&image, topic));
        let public_ids: Vec<Uuid> = request.topics.iter().map(|topic| topic.topic_id).collect();
        let rejected = name_topics(&image, context.version, &mut request.topics);
        let outline: Outline = request
            .topics
            .iter()
            .zip(public_ids)
            .map(|(topic, id)| {
                let numbers = topic.partitions.iter().map(|partition| partition.partition_index);
                (topic.name.clone(), id, numbers.collect())
            })
            .collect();
        request.topics.iter_mut().for_each(|topic| {
            topic.partitions.retain(|one| !rejected.contains_key(&(topic.name.clone(), one.partition_index)));
        });
        request.topics.retain(|topic| !topic.partitions.is_empty());
        if must_abort {
            let response = respond(outline, &Codes::new(), &Err(ErrorCode::UnknownMemberId));
            return PendingResponse::ready(Response::Message(response));
        }
        PendingResponse::later(async move {
            if !rejected.is_empty()
                && is_fenced(&*dependencies.groups, &request.group_id, &request.member_id).await
            {
                return Response::Message(respond(outline, &Codes::new(), &Err(ErrorCode::UnknownMemberId)));
            }
            let codes = if request.topics.is_empty() {
                Ok(Codes::new())
            } else {
                commit(&dependencies, &context, request).await
            };
            Response::Message(respond(outline, &rejected, &codes))
        })
    }
}

/// Whether a partition that is named by its topic's id does not exist, and is not expected back from the trash.
///
/// Java repeats the same request after a retriable error, and cannot abort meanwhile (`TxnOffsetCommitHandler` in
/// `TransactionManager` of 4.4). If this broker's metadata is merely behind, the abort loses nothing.
fn is_gone(image: &MetadataImage, topic: &TxnOffsetCommitRequestTopic) -> bool {
    let id = TopicId::from(topic.topic_id);
    if let Some(trashed) = image.trash.topic(image.stored_id(id)) {
        return image.topics.topic_by_name(&trashed.topic.name).is_some();
    }
    let Some(known) = image.topic_by_public_id(id) else { return true };
    topic.partitions.iter().any(|one| known.partition(PartitionId(one.partition_index)).is_none())
}

/// Sets the name and id of every topic. Returns the error codes of partitions that do not exist.
fn name_topics(image: &MetadataImage, version: i16, topics: &mut [TxnOffsetCommitRequestTopic]) -> Codes {
    let mut rejected = Codes::new();
    for topic in topics {
        let (known, code) = if version >= IDS_SINCE {
            (image.topic_by_public_id(TopicId::from(topic.topic_id)), ErrorCode::UnknownTopicId)
        } else {
            let name = TopicName::new(&topic.name).ok();
            let known = name.and_then(|name| image.topics.topic_by_name(&name));
            (known, ErrorCode::UnknownTopicOrPartition)
        };
        if let Some(known) = known {
            topic.name = known.name.to_string();
            topic.topic_id = known.id.into();
        }
        for partition in &topic.partitions {
            let exists =
                known.is_some_and(|known| known.partition(PartitionId(partition.partition_index)).is_some());
            if !exists {
                let code = if known.is_some() { ErrorCode::UnknownTopicOrPartition } else { code };
                rejected.insert((topic.name.clone(), partition.partition_index), code);
            }
        }
    }
    rejected
}

/// Adds the group's partition to the transaction or verifies that it was added, then commits the offsets.
async fn commit(
    dependencies: &TransactionDependencies,
    context: &RequestContext,
    request: TxnOffsetCommitRequest,
) -> Result<Codes, ErrorCode> {
    let partition = offsets_partition(dependencies, &request.group_id).await?;
    let adds = context.version >= ADDS_SINCE;
    let producer = producer(request.producer_id, request.producer_epoch);
    // The guard detects a marker that ends the transaction between its verification and the commit of the
    // offsets. Newer clients need none, because the marker's higher epoch fences their commit.
    let guard = (!adds).then(|| dependencies.groups.verifications().begin(partition.partition, producer.id));
    let enrolment = Enrolment {
        id: request.transactional_id.as_str().into(),
        producer,
        partitions: BTreeSet::from([partition]),
        kind: if adds { EnrolmentKind::Add } else { EnrolmentKind::Verify },
    };
    let codes = dependencies.transactions.enrol(enrolment).await;
    match codes.into_values().next().unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => {}
        ErrorCode::ProducerFenced => return Err(ErrorCode::InvalidProducerEpoch),
        ErrorCode::TransactionAbortable if context.version < ABORTABLE_SINCE => {
            return Err(ErrorCode::InvalidTxnState);
        }
        // NOT_COORDINATOR would make the client look up the group's coordinator again, but it is the transaction
        // coordinator that has moved.
        ErrorCode::NotCoordinator => return Err(ErrorCode::CoordinatorLoadInProgress),
        code => return Err(code),
    }
    let group = request.group_id.clone();
    let commits_epoch_zero = context.software.has(Quirk::CommitsEpochZeroInTransactions);
    let caller = Caller { commits_epoch_zero, ..caller(context) };
    let commit = GroupRequest::CommitTransactionalOffsets(caller, request);
    let queue = || Asked::new(&dependencies.groups, &group, commit);
    let asked = match guard {
        // If a marker has arrived meanwhile, the client must retry: it may have been a late copy of an
        // earlier transaction's marker.
        Some(guard) => guard.unless_ended(queue).ok_or(ErrorCode::CoordinatorLoadInProgress)?,
        None => queue(),
    };
    let response = asked.response(picked!(CommitTransactionalOffsets)).await?;
    let codes = response.topics.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |one| {
            let code = ErrorCode::from_code(one.error_code).unwrap_or(ErrorCode::UnknownServerError);
            ((topic.name.clone(), one.partition_index), code)
        })
    });
    Ok(codes.collect())
}

fn respond(outline: Outline, rejected: &Codes, codes: &Result<Codes, ErrorCode>) -> TxnOffsetCommitResponse {
    let code = |at: &(String, i32)| {
        let known = rejected.get(at).copied();
        known.unwrap_or_else(|| match codes {
            Ok(codes) => codes.get(at).copied().unwrap_or(ErrorCode::UnknownServerError),
            Err(code) => *code,
        })
    };
    let topics = outline.into_iter().map(|(name, topic_id, partitions)| {
        let partitions = partitions.into_iter().map(|partition_index| TxnOffsetCommitResponsePartition {
            partition_index,
            error_code: code(&(name.clone(), partition_index)).code(),
        });
        let partitions = partitions.collect();
        TxnOffsetCommitResponseTopic { name, topic_id, partitions }
    });
    TxnOffsetCommitResponse { throttle_time_ms: 0, topics: topics.collect() }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::MetadataRecord;
    use klamm_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;

    use super::*;
    use crate::fixtures::cluster::{TestCluster, topic, topic_id};

    #[test]
    fn a_commit_waits_only_for_a_topic_in_the_trash_whose_name_is_free() {
        let test = TestCluster::with_brokers(&[(1, false)]);
        let gone = |id, partition_index| {
            let topic = TxnOffsetCommitRequestTopic {
                name: String::new(),
                topic_id: topic_id(id).into(),
                partitions: vec![TxnOffsetCommitRequestPartition { partition_index, ..Default::default() }],
            };
            is_gone(&test.cluster().metadata.image(), &topic)
        };
        test.learn(&topic(1, "t", &[&[1]]));
        assert_eq!([gone(1, 0), gone(1, 1), gone(9, 0)], [false, true, true]);
        test.learn(&[MetadataRecord::TopicTrashed { id: topic_id(1), sequence: 0, deleted_at: None }]);
        assert!(!gone(1, 0));
        test.learn(&topic(2, "t", &[&[1]]));
        assert!(gone(1, 0));
    }
}
