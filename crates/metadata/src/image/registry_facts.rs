//! What the cluster remembers about schema registries outside their topics, so that it outlives a loss of the
//! schemas: which topics hold schemas, and the highest ids that were given.
//!
//! These facts are stored beside the planner's goals, as settings of [`ConfigResource::Planner`]. Kafka's
//! tools neither list nor replace those, and nodes that do not know the keys keep them.
//!
//! | key | value |
//! | --- | --- |
//! | `schemas/topic/TOPIC` | the id of the topic that a registry has used under this name |
//! | `schemas/id/TOPIC/CONTEXT` | the highest schema id that may have been given in the context |
//! | `schemas/floor` | the same for all topics and contexts; only a restore sets it |

use std::sync::Arc;

use klamm_types::{TopicId, TopicName};

use crate::{ClusterStateKey, ConfigResource, MetadataImage, TopicImage};

/// The topic that registries use by default. It counts without a fact, since other registries set none.
const DEFAULT_TOPIC: &str = "_schemas";

/// One stored fact about schema registries.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RegistryFact<'a> {
    /// The topic holds schemas. A later topic with the same name does not inherit that.
    Topic { name: &'a str, id: TopicId },
    /// Ids up to `id` may have been given in this context. The fact outlives its topic.
    HighestId { topic: &'a str, context: &'a str, id: u32 },
    /// Ids up to this one may have been given anywhere by a lost cluster.
    Floor(u32),
}

impl<'a> RegistryFact<'a> {
    /// Parses a stored fact. Returns `None` for the other settings of the resource.
    pub fn parse(key: &'a str, value: &str) -> Option<Self> {
        match ClusterStateKey::parse(key)? {
            (ClusterStateKey::SchemaTopic, name) => Some(Self::Topic { name, id: value.parse().ok()? }),
            (ClusterStateKey::SchemaId, place) => {
                let (topic, context) = place.split_once('/')?;
                Some(Self::HighestId { topic, context, id: value.parse().ok()? })
            }
            (ClusterStateKey::SchemaFloor, _) => value.parse().ok().map(Self::Floor),
            _ => None,
        }
    }

    pub fn key(self) -> String {
        match self {
            Self::Topic { name, .. } => ClusterStateKey::SchemaTopic.with(name),
            Self::HighestId { topic, context, .. } => {
                ClusterStateKey::SchemaId.with(format_args!("{topic}/{context}"))
            }
            Self::Floor(_) => ClusterStateKey::SchemaFloor.text().to_owned(),
        }
    }

    pub fn value(self) -> String {
        match self {
            Self::Topic { id, .. } => id.to_string(),
            Self::HighestId { id, .. } | Self::Floor(id) => id.to_string(),
        }
    }
}

impl MetadataImage {
    pub fn registry_facts(&self) -> impl Iterator<Item = RegistryFact<'_>> {
        let kinds = [ClusterStateKey::SchemaFloor, ClusterStateKey::SchemaId, ClusterStateKey::SchemaTopic];
        kinds.into_iter().flat_map(|kind| self.registry_facts_below(kind.text().to_owned()))
    }

    /// The contexts of the registry in `topic` that have a fact, with their highest ids.
    pub fn highest_schema_ids(&self, topic: &str) -> impl Iterator<Item = (&str, u32)> + use<'_> {
        let prefix = ClusterStateKey::SchemaId.with(format_args!("{topic}/"));
        self.registry_facts_below(prefix).filter_map(|fact| match fact {
            RegistryFact::HighestId { context, id, .. } => Some((context, id)),
            _ => None,
        })
    }

    /// The id above which all new schema ids lie; 0 unless the cluster was restored.
    pub fn schema_id_floor(&self) -> u32 {
        let stored = self.configs.value(&ConfigResource::Planner, ClusterStateKey::SchemaFloor.text());
        stored.and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// The existing topics that hold schemas.
    pub fn schema_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let prefix = ClusterStateKey::SchemaTopic.text().to_owned();
        let marked = self.registry_facts_below(prefix).filter_map(|fact| match fact {
            RegistryFact::Topic { name, id } if name != DEFAULT_TOPIC => self.topics.topic(id),
            _ => None,
        });
        let default = TopicName::new(DEFAULT_TOPIC).ok().and_then(|name| self.topics.topic_by_name(&name));
        default.into_iter().chain(marked)
    }

    pub fn is_schema_topic(&self, topic: &TopicName) -> bool {
        self.schema_topics().any(|known| known.name == *topic)
    }

    fn registry_facts_below(&self, prefix: String) -> impl Iterator<Item = RegistryFact<'_>> {
        self.configs.of_planner(prefix).filter_map(|(key, value)| RegistryFact::parse(key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Goal;

    #[test]
    fn a_fact_is_read_back_and_is_no_goal() {
        for fact in [
            RegistryFact::Topic { name: "meanings", id: TopicId([0xfb; 16]) },
            RegistryFact::HighestId { topic: "meanings", context: ".a/b", id: 7 },
            RegistryFact::Floor(1_000_000),
        ] {
            assert_eq!(RegistryFact::parse(&fact.key(), &fact.value()), Some(fact));
            assert_eq!(Goal::parse(&fact.key(), &fact.value()), None);
        }
    }
}
