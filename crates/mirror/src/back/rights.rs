//! Checks the user's rights at the source before anything is sent, since the applications may be waiting then.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{ClientError, Cluster, Operation};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{HeartbeatRequest, MetadataRequest};

use super::plan::{self, BackError, BackPartition};
use crate::mirror::{Mirror, MirrorError};

/// The rights on a topic that the source lacks cannot be seen, apart from the one to create it.
pub(super) async fn check(
    mirror: &Mirror,
    planned: &[BackPartition],
    warn: &dyn Fn(&str),
) -> Result<(), BackError> {
    let source = mirror.source.cluster();
    let allowed = topic_operations(source).await.map_err(MirrorError::Source)?;
    let own = planned.iter().filter(|it| !it.topic.is_mirrored);
    let topics: BTreeMap<_, _> = own.map(|it| (it.partition.topic.as_str(), &it.topic)).collect();
    let mut groups: BTreeSet<String> = BTreeSet::new();
    for (name, topic) in topics {
        // The number is negative if the broker does not report the operations.
        let lacks = |operation: Operation| {
            allowed.get(name).is_some_and(|bits| *bits >= 0 && *bits & (1 << operation.code()) == 0)
        };
        if topic.source_partitions == 0 {
            let warnings = plan::create(mirror, topic, true)
                .await
                .map_err(|error| BackError::Refused(format!("topic {name}"), error))?;
            warnings.iter().for_each(|text| warn(text));
        } else if lacks(Operation::Write) || lacks(Operation::Read) || lacks(Operation::DescribeConfigs) {
            return Err(BackError::Denied(format!("Read, Write and DescribeConfigs on topic {name}")));
        } else if topic.source_partitions < topic.view.partitions.len() && lacks(Operation::Alter) {
            return Err(BackError::Denied(format!("Alter on topic {name}")));
        }
        let readers = mirror.target.groups_with_positions(topic.view.topic_id.into()).await;
        groups.extend(readers.map_err(MirrorError::Target)?.into_iter().map(|it| it.group));
    }
    for group in groups.into_iter().filter(|group| mirror.selection.has_group(group)) {
        // A heartbeat needs the same right as a commit, and that of an unknown member changes nothing.
        let request = HeartbeatRequest {
            group_id: group.clone(),
            member_id: "klamm-mirror".to_owned(),
            ..HeartbeatRequest::default()
        };
        let response = source.ask_any(&request, source.options().request_timeout).await;
        if response.map_err(MirrorError::Source)?.error_code == ErrorCode::GroupAuthorizationFailed.code() {
            return Err(BackError::Denied(format!("Read on group {group}")));
        }
    }
    Ok(())
}

/// For each topic, a bit for each operation that the user is allowed.
async fn topic_operations(cluster: &Cluster) -> Result<BTreeMap<String, i32>, ClientError> {
    let request = MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..MetadataRequest::default()
    };
    let response = cluster.ask_any(&request, cluster.options().request_timeout).await?;
    Ok(response
        .topics
        .into_iter()
        .filter_map(|it| Some((it.name?, it.topic_authorized_operations)))
        .collect())
}
