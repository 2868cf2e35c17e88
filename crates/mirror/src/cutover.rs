//! Records planned cutovers. Afterwards the topic name belongs to this cluster, so deleting the topic does not
//! bring back the source's stale records. A forced stop records nothing, since a failover drill ends with a new copy.
//!
//! A cutover is a fact of the mirror's record. It is named after the topic, and holds the source's topic id.

use std::sync::Arc;

use klamm_types::{MirrorKey, TopicName};

use crate::catalog::Pair;
use crate::mirror::{Mirror, MirrorError};

fn fact(topic: &TopicName) -> String {
    format!("{}{topic}", MirrorKey::CUTOVER_FACTS)
}

/// `pairs` must be stopped, so that a stop which gives up leaves no fact behind.
pub(crate) async fn record(
    mirror: &Mirror,
    source_cluster: &str,
    pairs: &[Arc<Pair>],
) -> Result<(), MirrorError> {
    let facts = pairs.iter().map(|pair| (fact(&pair.name), Some(pair.source_id().to_string()))).collect();
    mirror.copies().set_facts(source_cluster, &facts).await.map(drop).map_err(MirrorError::Target)
}

pub(crate) async fn forget(
    mirror: &Mirror,
    source_cluster: &str,
    topics: &[TopicName],
) -> Result<(), MirrorError> {
    let facts = topics.iter().map(|topic| (fact(topic), None)).collect();
    mirror.copies().set_facts(source_cluster, &facts).await.map_err(MirrorError::Target)
}
