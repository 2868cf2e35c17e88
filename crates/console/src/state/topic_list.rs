//! The metadata of all topics, requested in slices.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_client::status::{AddingReplicas, MIN_ISR_SETTING, min_isr};
use klamm_client::{Admin, ApiError, Cluster, ConfigEntry, PartitionView, TopicView};
use klamm_protocol::messages::DescribeTopicPartitionsRequest;
use klamm_protocol::messages::describe_topic_partitions_request::Cursor;
use klamm_protocol::messages::describe_topic_partitions_response::{
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
};
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_registry::client::schema_topics;
use klamm_types::{BrokerId, LeaderEpoch, PartitionId};

use crate::failure::Failure;
use crate::state::cached::Load;
use crate::state::loader::Pace;

/// Partitions in one DescribeTopicPartitions response. A broker visits all topics for each response, so
/// smaller ones would cost more.
const PARTITIONS_PER_RESPONSE: usize = 1_000;
/// Topics in one DescribeConfigs request.
const TOPICS_PER_REQUEST: usize = 100;
/// The settings of a topic cost a broker about as much as this many partitions.
const SETTINGS_COST: usize = 10;

/// Gets the topics that a load has so far.
type Publish<'a> = dyn Fn(&[Arc<TopicView>]) + Sync + 'a;

#[derive(Clone, Debug, Default)]
pub(crate) struct Topics {
    /// Sorted by name.
    pub(crate) all: Vec<Arc<TopicView>>,
    /// `min.insync.replicas` of the topics that lack replicas.
    pub(crate) minimums: BTreeMap<String, usize>,
    pub(crate) adding: AddingReplicas,
}

impl Topics {
    pub(crate) async fn load(admin: Admin, load: Load<Self>) -> Result<Self, Failure> {
        // Learns the brokers, so that another one is tried if this one fails.
        admin.cluster().metadata(Some(&[])).await?;
        let with_schemas = schema_topics(admin.cluster()).await?;
        let publish =
            |whole: &[Arc<TopicView>]| load.publish(|| Self { all: whole.to_vec(), ..Self::default() });
        let all = load_all(&admin, &load.pace, &with_schemas, &publish).await?;
        let under_replicated: Vec<String> = all
            .iter()
            .filter(|topic| topic.partitions.iter().any(PartitionView::is_under_replicated))
            .map(|topic| topic.name.clone())
            .collect();
        let mut minimums = BTreeMap::new();
        for names in under_replicated.chunks(TOPICS_PER_REQUEST) {
            for (topic, entries) in ConfigEntry::of_topics(&admin, names, &[MIN_ISR_SETTING]).await? {
                if let Some(minimum) = min_isr(&entries) {
                    minimums.insert(topic, minimum);
                }
            }
            load.pace.pause_after(names.len() * SETTINGS_COST).await;
        }
        let views = Vec::from_iter(all.iter().map(Arc::as_ref));
        let adding = admin.adding_replicas(&views).await;
        Ok(Self { all, minimums, adding })
    }
}

/// Requests the list of brokers and then the metadata of all topics, without using any cache.
pub(crate) async fn list_topics(admin: &Admin, pace: &Pace) -> Result<Vec<Arc<TopicView>>, Failure> {
    admin.cluster().metadata(Some(&[])).await?;
    load_all(admin, pace, &BTreeSet::new(), &|_| {}).await
}

/// Loads all topics. Those `with_schemas` count as internal.
async fn load_all(
    admin: &Admin,
    pace: &Pace,
    with_schemas: &BTreeSet<String>,
    publish: &Publish<'_>,
) -> Result<Vec<Arc<TopicView>>, Failure> {
    if admin.cluster().any_broker().await?.versions(ApiKey::DescribeTopicPartitions).is_some() {
        return load_in_slices(admin.cluster(), pace, with_schemas, publish).await;
    }
    let mut all = Vec::new();
    for mut topic in admin.list_topics().await? {
        topic.view.is_internal |= with_schemas.contains(&topic.view.name);
        all.push(Arc::new(topic.view));
    }
    pace.count(all.iter().map(|topic| topic.partitions.len()).sum());
    Ok(all)
}

async fn load_in_slices(
    cluster: &Cluster,
    pace: &Pace,
    with_schemas: &BTreeSet<String>,
    publish: &Publish<'_>,
) -> Result<Vec<Arc<TopicView>>, Failure> {
    let mut request = DescribeTopicPartitionsRequest {
        response_partition_limit: PARTITIONS_PER_RESPONSE as i32,
        ..Default::default()
    };
    let mut all = Vec::new();
    loop {
        let response = cluster.ask_any(&request, cluster.options().request_timeout).await?;
        for mut topic in response.topics {
            topic.is_internal |= topic.name.as_ref().is_some_and(|name| with_schemas.contains(name));
            add(&mut all, topic)?;
        }
        let Some(next) = response.next_cursor else { return Ok(all) };
        // The topic of the cursor still lacks partitions.
        let whole = all.partition_point(|topic| topic.name < next.topic_name);
        publish(&all[..whole]);
        request.cursor = Some(Cursor { topic_name: next.topic_name, partition_index: next.partition_index });
        pace.pause_after(PARTITIONS_PER_RESPONSE).await;
    }
}

/// Adds a topic, or continues the last one.
fn add(all: &mut Vec<Arc<TopicView>>, topic: DescribeTopicPartitionsResponseTopic) -> Result<(), ApiError> {
    match ApiError::check(topic.error_code, None) {
        Err(ApiError {
            code: ErrorCode::UnknownTopicOrPartition | ErrorCode::TopicAuthorizationFailed,
            ..
        }) => return Ok(()),
        result => result?,
    }
    let mut partitions: Vec<_> = topic.partitions.iter().map(partition).collect();
    partitions.sort_unstable_by_key(|one| one.partition);
    let name = topic.name.unwrap_or_default();
    match all.last_mut().filter(|last| last.name == name) {
        Some(last) => Arc::make_mut(last).partitions.extend(partitions),
        None => all.push(Arc::new(TopicView {
            name,
            topic_id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
        })),
    }
    Ok(())
}

fn partition(partition: &DescribeTopicPartitionsResponsePartition) -> PartitionView {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    PartitionView {
        partition: PartitionId(partition.partition_index),
        leader: (partition.leader_id >= 0).then_some(BrokerId(partition.leader_id)),
        leader_epoch: LeaderEpoch(partition.leader_epoch),
        replicas: ids(&partition.replica_nodes),
        in_sync_replicas: ids(&partition.isr_nodes),
        offline_replicas: ids(&partition.offline_replicas),
    }
}
