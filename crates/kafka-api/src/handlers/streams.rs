//! Registers the APIs of Streams groups (KIP-1071).

mod internal_topics;
pub(crate) mod streams_group_describe;
pub(crate) mod streams_group_heartbeat;
mod streams_group_topology_description_update;

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_config::keys;
use klamm_metadata::STREAMS_VERSION;

use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::cluster::Cluster;

pub(crate) fn add_streams_apis(
    table: ApiTableBuilder,
    cluster: &Arc<Cluster>,
    groups: &Arc<dyn Groups>,
) -> ApiTableBuilder {
    table
        .handler(streams_group_heartbeat::StreamsGroupHeartbeatHandler::new(cluster.clone(), groups.clone()))
        .handler(streams_group_describe::StreamsGroupDescribeHandler::new(cluster.clone(), groups.clone()))
        .handler(streams_group_topology_description_update::TopologyDescriptionUpdateHandler)
}

/// Why this broker does not serve Streams groups, if it does not.
fn disabled_reason(cluster: &Cluster) -> Option<&'static str> {
    let protocols = cluster.settings.get(keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
    if !protocols.iter().any(|protocol| protocol == "streams") {
        Some("Streams groups are disabled: add streams to group.coordinator.rebalance.protocols.")
    } else if cluster.metadata.image().features.level(STREAMS_VERSION) == 0 {
        Some("Streams groups are disabled: upgrade the feature streams.version to 1.")
    } else {
        None
    }
}
