//! Adds replicas to the partitions of an internal topic when the cluster has grown.
//!
//! The topic may have been created while too few brokers were running, as on the first node of a cluster.
//! Without more replicas, the loss of one disk would lose the committed offsets of all groups. Its
//! `min.insync.replicas` was limited to its replicas, and is raised once the new ones are in sync.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::controller::client::{ControllerApi, ControllerClient};
use klamm_broker::metadata::MetadataCache;
use klamm_metadata::{ConfigResource, MetadataImage, SAFE_REPLICATION_FACTOR, TopicImage};
use klamm_pb::controller::v1::submit_request::Change;
use klamm_pb::controller::v1::{
    AlterConfigs, AlterReassignments, AlterResource, ConfigOperation, PartitionReference, Reassignment,
    config_operation,
};
use klamm_pb::metadata::v1::{BrokerIds, ResourceType};
use klamm_types::{BrokerId, Offset, PartitionId};

use super::{InternalTopicConfig, MIN_INSYNC_REPLICAS};

/// How long to wait after a change of the metadata, since brokers that start together register one by one.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// How long the controller may take to accept the new replicas.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Adds replicas whenever a partition has fewer than configured and other brokers are active. Runs on every
/// broker, but only the leader of the topic's first partition acts. Never completes.
pub(crate) async fn keep_replicated(
    config: InternalTopicConfig,
    node: BrokerId,
    controller: ControllerClient,
    metadata: Arc<MetadataCache>,
) {
    let mut applied_offset = metadata.applied_offset();
    loop {
        let image = settled_image(&metadata, &mut applied_offset).await;
        let Some(topic) = image.topics.topic_by_name(&config.name).filter(|topic| is_led_by(topic, node))
        else {
            continue;
        };
        let grown = grown_partitions(topic, &image, config.replication_factor);
        if !grown.is_empty() {
            add_replicas(&controller, topic, grown).await;
        } else if let Some(minimum) = raised_minimum(topic, &image, config.min_insync_replicas) {
            set_minimum(&controller, topic, minimum).await;
        }
    }
}

/// Adds replicas to the topics of schema registries, without which no record that has a schema can be decoded.
pub(crate) async fn keep_schemas_replicated(
    node: BrokerId,
    controller: ControllerClient,
    metadata: Arc<MetadataCache>,
) {
    let factor = i32::try_from(SAFE_REPLICATION_FACTOR).unwrap_or(i32::MAX);
    let mut applied_offset = metadata.applied_offset();
    loop {
        let image = settled_image(&metadata, &mut applied_offset).await;
        let topics: Vec<_> = image.schema_topics().filter(|topic| is_led_by(topic, node)).collect();
        for topic in topics {
            let grown = grown_partitions(topic, &image, factor);
            if !grown.is_empty() {
                add_replicas(&controller, topic, grown).await;
            }
        }
    }
}

/// The metadata a while after its next change.
async fn settled_image(metadata: &MetadataCache, applied_offset: &mut Offset) -> Arc<MetadataImage> {
    *applied_offset = metadata.applied_past(*applied_offset).await;
    tokio::time::sleep(SETTLE_TIME).await;
    metadata.image()
}

fn is_led_by(topic: &TopicImage, node: BrokerId) -> bool {
    topic.partition(PartitionId(0)).and_then(|first| first.leader) == Some(node)
}

async fn add_replicas(
    controller: &ControllerClient,
    topic: &TopicImage,
    grown: Vec<(PartitionId, Vec<BrokerId>)>,
) {
    tracing::info!(topic = %topic.name, partitions = grown.len(), "adding replicas, as the cluster has grown");
    let partitions = grown.into_iter().map(|(partition, replicas)| Reassignment {
        partition: Some(PartitionReference { topic: topic.name.to_string(), partition_id: partition.0 }),
        replicas: Some(BrokerIds { ids: replicas.iter().map(|broker| broker.0).collect() }),
    });
    let change =
        AlterReassignments { partitions: partitions.collect(), allow_replication_factor_change: true };
    if let Err(error) = controller.submit(Change::AlterReassignments(change), CHANGE_TIMEOUT).await {
        tracing::warn!(topic = %topic.name, %error, "cannot add replicas");
    }
}

/// The `min.insync.replicas` that the topic should have, if it has a lower one and all its replicas are in
/// sync. Raised earlier, it would stop all writes until the new replicas have caught up.
fn raised_minimum(topic: &TopicImage, image: &MetadataImage, wanted: Option<i32>) -> Option<usize> {
    let current = image.configs.value(&ConfigResource::Topic(topic.name.clone()), MIN_INSYNC_REPLICAS)?;
    let current: usize = current.trim().parse().ok()?;
    let mut minimum = usize::try_from(wanted?).ok()?;
    for (_, partition) in topic.partitions() {
        if partition.isr.len() < partition.replicas.len() {
            return None;
        }
        minimum = minimum.min(partition.replicas.len());
    }
    (minimum > current).then_some(minimum)
}

async fn set_minimum(controller: &ControllerClient, topic: &TopicImage, minimum: usize) {
    tracing::info!(topic = %topic.name, minimum, "raising min.insync.replicas to the configured value");
    let operation = ConfigOperation {
        kind: config_operation::Kind::Set.into(),
        key: MIN_INSYNC_REPLICAS.to_owned(),
        value: Some(minimum.to_string()),
    };
    let resource = AlterResource {
        resource_type: ResourceType::Topic.into(),
        resource_name: topic.name.to_string(),
        operations: vec![operation],
        replace_all: false,
    };
    let change = AlterConfigs { resources: vec![resource], validate_only: false };
    if let Err(error) = controller.submit(Change::AlterConfigs(change), CHANGE_TIMEOUT).await {
        tracing::warn!(topic = %topic.name, %error, "cannot raise min.insync.replicas");
    }
}

/// The partitions with too few replicas, each with its current replicas and the new ones. New replicas are
/// placed on active brokers: if possible in a rack where the partition has none, and then on those with the
/// fewest replicas of this topic.
fn grown_partitions(
    topic: &TopicImage,
    image: &MetadataImage,
    replication_factor: i32,
) -> Vec<(PartitionId, Vec<BrokerId>)> {
    let mut replica_counts: BTreeMap<BrokerId, usize> = image
        .cluster
        .brokers()
        .filter(|broker| broker.is_active() && image.takes_replicas(broker.id))
        .map(|broker| (broker.id, 0))
        .collect();
    let wanted = usize::try_from(replication_factor).unwrap_or(1).min(replica_counts.len());
    for replica in topic.partitions().flat_map(|(_, partition)| &partition.replicas) {
        if let Some(count) = replica_counts.get_mut(replica) {
            *count += 1;
        }
    }
    let rack = |broker: BrokerId| image.cluster.broker(broker).and_then(|known| known.rack.as_deref());
    let mut grown = Vec::new();
    for (id, partition) in topic.partitions() {
        let is_reassigning = !partition.adding.is_empty() || !partition.removing.is_empty();
        if partition.replicas.len() >= wanted || is_reassigning {
            continue;
        }
        let mut replicas = partition.replicas.clone();
        while replicas.len() < wanted {
            let free = replica_counts.iter().filter(|(broker, _)| !replicas.contains(broker));
            let shares_rack = |broker: BrokerId| {
                replicas.iter().any(|other| rack(broker).is_some() && rack(*other) == rack(broker))
            };
            let Some((&broker, _)) = free.min_by_key(|(broker, count)| (shares_rack(**broker), **count))
            else {
                break;
            };
            replicas.push(broker);
            replica_counts.entry(broker).and_modify(|count| *count += 1);
        }
        grown.push((id, replicas));
    }
    grown
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{
        BrokerRegistration, DirectoryId, IncarnationId, MetadataDelta, MetadataProvenance, MetadataRecord,
        PartitionRegistration,
    };
    use klamm_types::{BrokerEpoch, TopicId, TopicName};

    use super::*;

    const TOPIC: TopicId = TopicId([7; 16]);

    fn broker(id: i32, fenced: bool) -> MetadataRecord {
        MetadataRecord::BrokerRegistered(BrokerRegistration {
            id: BrokerId(id),
            epoch: BrokerEpoch(1),
            incarnation: IncarnationId([1; 16]),
            directory: DirectoryId([1; 16]),
            endpoints: Vec::new(),
            rack: Some(format!("rack{}", id % 2)),
            features: Vec::new(),
            fenced,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        })
    }

    fn image_of(records: &[MetadataRecord]) -> MetadataImage {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        records.iter().for_each(|record| delta.replay(record).unwrap());
        delta.apply(MetadataProvenance { last_offset: Offset(1), last_epoch: 1 })
    }

    fn grown(partitions: &[&[i32]], brokers: &[(i32, bool)], factor: i32) -> Vec<(i32, Vec<i32>)> {
        let mut records: Vec<_> = brokers.iter().map(|(id, fenced)| broker(*id, *fenced)).collect();
        let name = TopicName::new("__consumer_offsets").unwrap();
        records.push(MetadataRecord::TopicCreated { id: TOPIC, name });
        for (partition, replicas) in (0..).zip(partitions) {
            let replicas: Vec<_> = replicas.iter().copied().map(BrokerId).collect();
            let registration = PartitionRegistration::new(replicas.clone(), replicas);
            let partition = PartitionId(partition);
            records.push(MetadataRecord::PartitionCreated { topic: TOPIC, partition, registration });
        }
        let image = image_of(&records);
        let grown = grown_partitions(image.topics.topic(TOPIC).unwrap(), &image, factor);
        grown.into_iter().map(|(id, all)| (id.0, all.iter().map(|broker| broker.0).collect())).collect()
    }

    #[test]
    fn a_topic_is_created_with_replicas_for_brokers_that_are_down() {
        let config = InternalTopicConfig {
            name: TopicName::new("__transaction_state").unwrap(),
            partitions: 1,
            replication_factor: 3,
            segment_bytes: 1 << 20,
            min_insync_replicas: Some(2),
            is_compacted: true,
        };
        let created = |brokers: &[MetadataRecord]| {
            let topic = crate::internal_topic::new_topic(&config, &image_of(brokers));
            let minimum = topic.configs.into_iter().find(|entry| entry.key == MIN_INSYNC_REPLICAS);
            (topic.replication_factor, minimum.unwrap().value)
        };
        assert_eq!(created(&[broker(1, false), broker(2, true), broker(3, true)]), (3, "2".to_owned()));
        assert_eq!(created(&[broker(1, false)]), (1, "1".to_owned()));
    }

    #[test]
    fn a_topic_created_on_one_node_gets_replicas_on_three() {
        let brokers = [(1, false), (2, false), (3, false)];
        let three = grown(&[&[1], &[1]], &brokers, 3);
        assert_eq!(three, [(0, vec![1, 2, 3]), (1, vec![1, 2, 3])]);
        // With two replicas each, every new broker gets one, and the two brokers of the other rack alternate.
        let brokers = [(1, false), (2, false), (4, false)];
        assert_eq!(grown(&[&[1], &[1]], &brokers, 2), [(0, vec![1, 2]), (1, vec![1, 4])]);
    }

    #[test]
    fn the_minimum_is_raised_once_the_new_replicas_are_in_sync() {
        let config = crate::TransactionCoordinatorConfig::default().topic;
        for (current, replicas, in_sync, expected) in
            [("1", 1, 1, None), ("1", 3, 1, None), ("1", 3, 3, Some(2)), ("2", 3, 3, None), ("3", 3, 3, None)]
        {
            let first = |count| (1..=count).map(BrokerId).collect();
            let registration = PartitionRegistration::new(first(replicas), first(in_sync));
            let mut records: Vec<_> = (1..=3).map(|id| broker(id, false)).collect();
            records.extend([
                MetadataRecord::TopicCreated { id: TOPIC, name: config.name.clone() },
                MetadataRecord::PartitionCreated { topic: TOPIC, partition: PartitionId(0), registration },
                MetadataRecord::ConfigChanged {
                    resource: ConfigResource::Topic(config.name.clone()),
                    key: MIN_INSYNC_REPLICAS.to_owned(),
                    value: Some(current.to_owned()),
                },
            ]);
            let image = image_of(&records);
            let raised =
                raised_minimum(image.topics.topic(TOPIC).unwrap(), &image, config.min_insync_replicas);
            assert_eq!(raised, expected, "{current}, {in_sync} of {replicas} in sync");
        }
    }

    #[test]
    fn a_topic_with_enough_replicas_stays_as_it_is() {
        assert!(grown(&[&[1, 2, 3]], &[(1, false), (2, false), (3, true)], 3).is_empty());
        assert!(grown(&[&[1]], &[(1, false), (2, true)], 3).is_empty(), "there is no other broker");
        assert!(grown(&[&[1, 2]], &[(1, false), (2, false), (3, false)], 1).is_empty());
    }
}
