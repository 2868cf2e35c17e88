//! Warns before a command deletes records of a topic in which a registry keeps its schemas.

use klamm_client::Cluster;
use klamm_registry::client::{SCHEMA_TOPIC_WARNING, schema_topics};

use super::say;
use crate::exit::Failure;

/// Says what the loss means for each of `names` that holds schemas.
pub(super) async fn warn(cluster: &Cluster, names: &[String]) -> Result<(), Failure> {
    let with_schemas = schema_topics(cluster).await?;
    for name in names.iter().filter(|name| with_schemas.contains(*name)) {
        say(&format!("{name} {SCHEMA_TOPIC_WARNING}"));
    }
    Ok(())
}
