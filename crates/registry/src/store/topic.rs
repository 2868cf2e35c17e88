//! Creates the registry's topic, and checks the settings of an existing one.

use klamm_client::{Admin, ConfigResource, NewTopic};
use klamm_protocol::ErrorCode;
use klamm_types::{MIRROR_STATE, MirrorState};

use super::error::StoreError;
use super::partition::{Leader, Partition};

const REPLICAS_MAX: usize = 3;
/// The topic's limit on batches. It has room for the largest request, and for the records that delete a large
/// subject.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Creates the topic, unless another node has been faster.
pub(super) async fn create(partition: &Partition) -> Result<(), StoreError> {
    let admin = Admin::new(partition.cluster(None));
    // Count the brokers that are down too, or the topic would have too few replicas after they return.
    let replicas = admin.describe_cluster().await?.brokers.len().clamp(1, REPLICAS_MAX);
    let mut configs = vec![
        ("cleanup.policy", "compact".to_owned()),
        ("max.message.bytes", BATCH_BYTES_MAX.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    // With fewer replicas, the cluster's default applies, and so follows the topic's growth.
    if replicas == REPLICAS_MAX {
        configs.push(("min.insync.replicas", "2".to_owned()));
    }
    let topic = NewTopic {
        name: partition.topic().to_owned(),
        partitions: Some(1),
        replication_factor: i16::try_from(replicas).ok(),
        assignment: Vec::new(),
        configs: configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
    };
    for (topic, result) in admin.create_topics(&[topic], false).await? {
        match result {
            Ok(_) => tracing::info!(topic, replicas, "created the topic of the schema registry"),
            Err(error) if error.code == ErrorCode::TopicAlreadyExists => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Refuses a topic whose old records are deleted, such as one that a client has created by asking for it.
/// Also refuses a topic that is still being mirrored from another cluster, so that a change reserves no
/// schema id that the registry there may still assign. Returns whether the topic is a mirror that has been
/// stopped.
pub(super) async fn check(partition: &Partition, leader: &Leader) -> Result<bool, StoreError> {
    let admin = Admin::new(partition.cluster(Some(&leader.address)));
    let entries = match admin.describe_configs(&ConfigResource::Topic(partition.topic().to_owned())).await {
        Err(error) if error.is_denied() => return Ok(false),
        entries => entries?,
    };
    let state =
        entries.iter().find(|entry| entry.name == MIRROR_STATE).and_then(|entry| entry.value.as_deref());
    if state.is_some_and(|state| state.parse() != Ok(MirrorState::Stopped)) {
        return Err(StoreError::Mirrored);
    }
    let was_mirror = state.is_some();
    let policy =
        entries.into_iter().find(|entry| entry.name == "cleanup.policy").and_then(|entry| entry.value);
    policy
        .filter(|policy| policy.contains("delete"))
        .map_or(Ok(was_mirror), |policy| Err(StoreError::NotCompacted(policy)))
}
