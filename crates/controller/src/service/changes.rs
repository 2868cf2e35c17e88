//! Changes of topics and partitions: decodes the request for a decision, and encodes its result.

use bytes::Bytes;
use klamm_control::{
    CreatedTopic, DeletedTopic, ElectionKind, ElectionOutcomes, GrowTopic, NewTopic, Reassignment,
    ReplicationControl, TopicReference,
};
use klamm_pb::controller::v1 as pb;
use klamm_types::{BrokerId, ErrorCode, PartitionId, TopicId, TopicName, TopicPartition};
use pb::submit_response::Outcome;

use super::decision::{Decision, DecodedItems, unless_validating};
use super::request_error::{malformed, request_error, to_request_error};
use crate::active::log_trash_changes;

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// The name of a topic that should exist. An invalid name means that the topic does not exist.
fn existing(name: &str) -> Result<TopicName, pb::RequestError> {
    TopicName::new(name).map_err(|error| request_error(ErrorCode::UnknownTopicOrPartition, error.to_string()))
}

fn result_to_pb<T, E: klamm_control::HasErrorCode + std::error::Error>(
    outcome: Result<T, E>,
) -> Result<T, pb::RequestError> {
    outcome.map_err(|error| to_request_error(&error))
}

fn count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

pub(super) fn create_topics(message: pb::CreateTopics) -> Decision {
    let pb::CreateTopics { topics, validate_only } = message;
    let wanted: Vec<_> = topics.into_iter().map(new_topic).collect();
    Box::new(move |context| {
        let control = ReplicationControl::new(context.image, context.config);
        let result = control.create_topics(&wanted, context.schema, context.randomness);
        unless_validating(result, validate_only).map(|outcomes| {
            let topics = wanted.into_iter().zip(outcomes).map(|(topic, outcome)| match outcome {
                Ok(created) => created_topic(topic.name, &created),
                Err(error) => pb::CreatedTopic {
                    name: topic.name,
                    refusal: Some(to_request_error(&error)),
                    ..pb::CreatedTopic::default()
                },
            });
            Outcome::CreateTopics(pb::CreateTopicsOutcome { topics: topics.collect() })
        })
    })
}

fn new_topic(topic: pb::NewTopic) -> NewTopic {
    let given = |number: i32| (number != -1).then_some(number);
    let assignments = topic.assignments.iter().map(|a| (PartitionId(a.partition_id), brokers(&a.replicas)));
    NewTopic {
        name: topic.name,
        partitions: given(topic.partitions),
        replication_factor: given(topic.replication_factor),
        assignments: assignments.collect(),
        configs: topic.configs.into_iter().map(|config| (config.key, config.value)).collect(),
        token: (topic.token != 0).then_some(topic.token),
        broker_partitions: topic.broker_partitions,
        broker_replication_factor: topic.broker_replication_factor,
    }
}

fn created_topic(name: String, created: &CreatedTopic) -> pb::CreatedTopic {
    pb::CreatedTopic {
        name,
        refusal: None,
        topic_id: Bytes::copy_from_slice(&created.id.0),
        partitions: count(created.partitions),
        replication_factor: count(created.replication_factor),
    }
}

pub(super) fn delete_topics(message: pb::DeleteTopics) -> Decision {
    let references = message.topics;
    let items = DecodedItems::of(references.iter().map(topic_reference));
    Box::new(move |context| {
        let control = ReplicationControl::new(context.image, context.config);
        // The agreed time lags after a machine has slept, which must not shorten the grace.
        let now = context.agreed_time.map(|agreed| agreed.max(context.wall));
        let result = control.delete_topics(items.decoded(), now);
        log_trash_changes(context.image, &result.records, "");
        result.map(|outcomes| {
            let outcomes = items.merge_results(outcomes.into_iter().map(result_to_pb).collect());
            let topics =
                references.into_iter().zip(outcomes).map(|(topic, outcome)| deleted_topic(topic, outcome));
            Outcome::DeleteTopics(pb::DeleteTopicsOutcome { topics: topics.collect() })
        })
    })
}

fn topic_reference(reference: &pb::TopicReference) -> Result<TopicReference, pb::RequestError> {
    use pb::topic_reference::Reference as R;
    match &reference.reference {
        Some(R::Name(name)) => existing(name).map(TopicReference::Name),
        Some(R::TopicId(id)) => match id.as_ref().try_into() {
            Ok(id) => Ok(TopicReference::Id(TopicId(id))),
            Err(_) => Err(request_error(ErrorCode::UnknownTopicId, "a topic id has 16 bytes")),
        },
        None => Err(malformed(&"a topic without name and id")),
    }
}

fn deleted_topic(
    topic: pb::TopicReference,
    outcome: Result<DeletedTopic, pb::RequestError>,
) -> pb::DeletedTopic {
    let topic = Some(topic);
    match outcome {
        Ok(deleted) => pb::DeletedTopic {
            topic,
            refusal: None,
            name: deleted.name.to_string(),
            topic_id: Bytes::copy_from_slice(&deleted.id.0),
        },
        Err(rejection) => pb::DeletedTopic { topic, refusal: Some(rejection), ..pb::DeletedTopic::default() },
    }
}

pub(super) fn create_partitions(message: pb::CreatePartitions) -> Decision {
    let pb::CreatePartitions { topics, validate_only } = message;
    let items = DecodedItems::of(topics.iter().map(grow_topic));
    Box::new(move |context| {
        let control = ReplicationControl::new(context.image, context.config);
        let result = control.create_partitions(items.decoded(), context.randomness);
        unless_validating(result, validate_only).map(|outcomes| {
            let outcomes = items.merge_results(outcomes.into_iter().map(result_to_pb).collect());
            let topics = topics.into_iter().zip(outcomes);
            let topics =
                topics.map(|(topic, outcome)| pb::TopicOutcome { name: topic.name, refusal: outcome.err() });
            Outcome::CreatePartitions(pb::CreatePartitionsOutcome { topics: topics.collect() })
        })
    })
}

/// Assignments are in the order of their partitions. `klamm-control` checks their number.
fn grow_topic(topic: &pb::GrowTopic) -> Result<GrowTopic, pb::RequestError> {
    let mut assignments: Vec<_> = topic.assignments.iter().collect();
    assignments.sort_by_key(|assignment| assignment.partition_id);
    Ok(GrowTopic {
        name: existing(&topic.name)?,
        partitions: topic.partitions,
        assignments: assignments.into_iter().map(|assignment| brokers(&assignment.replicas)).collect(),
    })
}

fn partition(reference: &pb::PartitionReference) -> Result<TopicPartition, pb::RequestError> {
    Ok(TopicPartition::new(existing(&reference.topic)?, PartitionId(reference.partition_id)))
}

fn partition_outcome(
    partition: Option<pb::PartitionReference>,
    outcome: Result<(), pb::RequestError>,
) -> pb::PartitionOutcome {
    pb::PartitionOutcome { partition, refusal: outcome.err() }
}

pub(super) fn elect_leaders(message: pb::ElectLeaders) -> Decision {
    let pb::ElectLeaders { unclean, all, partitions } = message;
    let kind = if unclean { ElectionKind::Unclean } else { ElectionKind::Preferred };
    let items = DecodedItems::of(partitions.iter().map(partition));
    Box::new(move |context| {
        let control = ReplicationControl::new(context.image, context.config);
        if all {
            return control.elect_all_leaders(kind, context.log_reports).map(all_elections);
        }
        control.elect_leaders(kind, items.decoded(), context.log_reports).map(|outcomes| {
            let outcomes = outcomes.into_iter().map(|(_, outcome)| result_to_pb(outcome)).collect();
            let outcomes = partitions.into_iter().zip(items.merge_results(outcomes));
            let partitions = outcomes.map(|(partition, outcome)| partition_outcome(Some(partition), outcome));
            Outcome::ElectLeaders(pb::ElectLeadersOutcome { partitions: partitions.collect() })
        })
    })
}

fn all_elections(outcomes: ElectionOutcomes) -> Outcome {
    let partitions = outcomes.into_iter().map(|(partition, outcome)| {
        let (topic, partition_id) = (partition.topic.to_string(), partition.partition.0);
        partition_outcome(Some(pb::PartitionReference { topic, partition_id }), result_to_pb(outcome))
    });
    Outcome::ElectLeaders(pb::ElectLeadersOutcome { partitions: partitions.collect() })
}

pub(super) fn alter_reassignments(message: pb::AlterReassignments) -> Decision {
    let pb::AlterReassignments { partitions, allow_replication_factor_change } = message;
    let items = DecodedItems::of(partitions.iter().map(reassignment));
    Box::new(move |context| {
        let control = ReplicationControl::new(context.image, context.config);
        control.alter_reassignments(items.decoded(), allow_replication_factor_change).map(|outcomes| {
            let outcomes = items.merge_results(outcomes.into_iter().map(result_to_pb).collect());
            let outcomes = partitions.into_iter().zip(outcomes);
            let partitions = outcomes.map(|(wanted, outcome)| partition_outcome(wanted.partition, outcome));
            Outcome::AlterReassignments(pb::AlterReassignmentsOutcome { partitions: partitions.collect() })
        })
    })
}

fn reassignment(message: &pb::Reassignment) -> Result<Reassignment, pb::RequestError> {
    let reference =
        message.partition.as_ref().ok_or_else(|| malformed(&"a reassignment without partition"))?;
    let replicas = message.replicas.as_ref().map(|replicas| brokers(&replicas.ids));
    Ok(Reassignment { partition: partition(reference)?, replicas })
}
