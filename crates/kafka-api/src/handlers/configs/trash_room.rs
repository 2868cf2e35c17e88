//! The room that this broker's disks have for deleted topics, as a resource whose keys are names of topics.

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Entry, DescribeConfigsResult,
};
use klamm_types::TopicName;

use crate::handlers::records::data_plane::DataPlane;

pub(crate) async fn describe(plane: &DataPlane, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
    let result = DescribeConfigsResult { resource_type, resource_name, ..DescribeConfigsResult::default() };
    let names = configuration_keys.iter().flatten().filter_map(|key| TopicName::new(key).ok()).collect();
    let Some(rooms) = plane.replicas.trash_room(names).await else {
        return DescribeConfigsResult { error_code: ErrorCode::BrokerNotAvailable.code(), ..result };
    };
    let entries = rooms.into_iter().map(|(name, room)| Entry {
        name: name.to_string(),
        value: Some(format!("used_percent={} erases_at_once={}", room.used_percent, room.erases_at_once)),
        documentation: None,
        ..Entry::default()
    });
    DescribeConfigsResult { configs: entries.collect(), ..result }
}
