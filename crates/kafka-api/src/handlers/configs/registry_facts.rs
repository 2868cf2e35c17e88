//! The [facts about schema registries](RegistryFact) as a resource with settings. This works like the
//! [alarms](super::alarms).
//!
//! | request | name of the resource | entries |
//! | --- | --- | --- |
//! | DescribeConfigs | empty | one for each topic that holds schemas, by its name |
//! | DescribeConfigs | a topic | `floor`, and the highest id of each context in any topic; its name begins with a dot |
//! | IncrementalAlterConfigs | a topic | sets `topic.id`, and reserves an id in each context that it names |

use std::collections::{BTreeMap, BTreeSet};

use klamm_config::keys;
use klamm_metadata::{MetadataImage, RegistryFact};
use klamm_pb::controller::v1::config_operation::Kind;
use klamm_pb::controller::v1::{AlterResource, ConfigOperation};
use klamm_pb::metadata::v1::ResourceType;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use klamm_types::{SCHEMA_ID_MAX, TopicName};

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::ApiError;

const FLOOR: &str = "floor";
const TOPIC_ID: &str = "topic.id";
/// The most entries in one change.
const CHANGES_MAX: usize = 1_000;

/// The topics that hold schemas, and the one that the settings of this node name for them.
pub(crate) fn topics(cluster: &Cluster, image: &MetadataImage) -> BTreeSet<String> {
    let known = image.schema_topics().map(|topic| topic.name.to_string());
    known.chain([cluster.settings.get(keys::KLAMM_REGISTRY_TOPIC)]).collect()
}

pub(crate) fn entries(
    cluster: &Cluster,
    image: &MetadataImage,
    topic: &str,
) -> Vec<DescribeConfigsResourceResult> {
    let entry = |name: &str, id: Option<u32>| DescribeConfigsResourceResult {
        name: name.to_owned(),
        value: id.map(|id| id.to_string()),
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    };
    if topic.is_empty() {
        return topics(cluster, image).iter().map(|name| entry(name, None)).collect();
    }
    // Return the highest ids of all topics. A record's schema id does not name the registry's topic, so a
    // registry that moves to another topic must not use the same ids again.
    let mut highest = BTreeMap::from([(FLOOR, image.schema_id_floor())]);
    for fact in image.registry_facts() {
        // A stray id of another topic would hide the others for good, since no reservation replaces it.
        if let RegistryFact::HighestId { topic: owner, context, id } = fact
            && (id <= SCHEMA_ID_MAX || owner == topic)
        {
            let known = highest.entry(context).or_default();
            *known = id.max(*known);
        }
    }
    highest.into_iter().map(|(name, id)| entry(name, Some(id))).collect()
}

/// Translates a registry's change of `topic` to the keys under which the controller stores the facts.
pub(crate) fn change(
    image: &MetadataImage,
    topic: &str,
    wanted: &[ConfigOperation],
) -> Result<AlterResource, ApiError> {
    let invalid = |reason: String| ApiError::new(ErrorCode::InvalidRequest, reason);
    TopicName::new(topic).map_err(|error| invalid(error.to_string()))?;
    if wanted.len() > CHANGES_MAX {
        return Err(invalid(format!("a change has at most {CHANGES_MAX} entries")));
    }
    let translate = |wanted: &ConfigOperation| {
        let value = wanted.value.as_deref().filter(|_| wanted.kind() == Kind::Set)?;
        let fact = match wanted.key.as_str() {
            TOPIC_ID => RegistryFact::Topic { name: topic, id: image.stored_id(value.parse().ok()?) },
            context if context.starts_with('.') => {
                RegistryFact::HighestId { topic, context, id: value.parse().ok()? }
            }
            _ => return None,
        };
        Some(ConfigOperation { kind: Kind::Set.into(), key: fact.key(), value: Some(fact.value()) })
    };
    let operations = wanted.iter().map(translate).collect::<Option<_>>();
    let operations =
        operations.ok_or_else(|| invalid(format!("only {TOPIC_ID} and the id of a context can be set")))?;
    Ok(AlterResource { resource_type: ResourceType::Planner.into(), operations, ..AlterResource::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_can_only_raise_the_ids_of_its_own_topic() {
        let key = |topic: &str, kind: Kind, key: &str, value: &str| {
            let wanted =
                ConfigOperation { kind: kind.into(), key: key.to_owned(), value: Some(value.to_owned()) };
            change(&MetadataImage::empty(), topic, &[wanted])
                .ok()
                .map(|mut resource| resource.operations.remove(0).key)
        };
        assert_eq!(key("t", Kind::Set, ".", "7").as_deref(), Some("schemas/id/t/."));
        assert_eq!(key("t", Kind::Delete, ".", "7"), None);
        assert_eq!(key("t", Kind::Set, ".", "-7"), None);
        assert_eq!(key("t", Kind::Set, FLOOR, "7"), None);
        assert_eq!(key("t", Kind::Set, "node/1", "drain"), None);
        assert_eq!(key("t/.", Kind::Set, ".", "7"), None);
    }
}
