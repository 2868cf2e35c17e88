//! The stray logs of this broker, as a resource whose name is the broker's id. Each entry is named by the path
//! of a log, and deleting the entry erases that log.

use klamm_broker::replica_manager::StrayRemovalError;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;

use crate::handlers::cluster::controller_request::ApiError;
use crate::handlers::records::data_plane::DataPlane;

pub(crate) fn entries(plane: &DataPlane) -> Vec<Entry> {
    let image = plane.image();
    let entries = plane.replicas.strays().into_iter().map(|stray| {
        let known = stray.topic_id.and_then(|id| image.live_or_trashed_topic(id));
        let state = match known {
            Some(topic) if image.trash.topic(topic.id).is_some() => "deleted",
            Some(_) => "exists",
            None => "unknown",
        };
        let mut pairs = vec![format!("bytes={} state={state}", stray.bytes)];
        if let Some(at) = &stray.partition {
            // The topic may have got another name since.
            let topic = known.map_or(&at.topic, |topic| &topic.name);
            pairs.push(format!("topic={topic} partition={}", at.partition));
        }
        let name = stray.path.display().to_string();
        Entry { name, value: Some(pairs.join(" ")), documentation: None, ..Entry::default() }
    });
    entries.collect()
}

pub(crate) async fn remove(plane: &DataPlane, path: &str, validate_only: bool) -> Result<(), ApiError> {
    plane.replicas.remove_stray(path.into(), validate_only).await.map_err(|error| {
        let code = match error {
            StrayRemovalError::Unknown => ErrorCode::LogDirNotFound,
            StrayRemovalError::NotServing => ErrorCode::BrokerNotAvailable,
            StrayRemovalError::Leaderless(_) => ErrorCode::PolicyViolation,
            StrayRemovalError::Log(_) => ErrorCode::KafkaStorageError,
        };
        ApiError::new(code, error.to_string())
    })
}
