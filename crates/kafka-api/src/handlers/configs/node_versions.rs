//! The release of each node, for `klamm cluster versions`.
//!
//! A broker's registration has its release, also while it is down. Controllers do not register, so they are asked.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use klamm_broker::controller::client::QuorumDescription;
use klamm_metadata::BrokerRegistration;
use klamm_pb::controller::v1::NodeVersion;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use klamm_types::{BrokerId, NodeAddress, Release};
use prost::Message as _;

use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::describe_quorum::survey;

/// How long the active controller may take to list the controllers. After that, each one is asked.
const TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn describe(cluster: &Cluster, resource: DescribeConfigsResource) -> DescribeConfigsResult {
    let image = cluster.metadata.image();
    let mut nodes: BTreeMap<_, _> =
        image.cluster.brokers().map(|broker| (broker.id, registered(broker))).collect();
    for (id, release) in ask_controllers(cluster).await {
        let node = nodes.entry(id).or_insert(NodeVersion {
            node_id: id.0,
            is_active: true,
            ..NodeVersion::default()
        });
        node.is_controller = true;
        match release {
            Some(release) => node.version = release.to_string(),
            None => node.is_active = false,
        }
    }
    let entry = |node: &NodeVersion| DescribeConfigsResourceResult {
        name: node.node_id.to_string(),
        value: Some(STANDARD.encode(node.encode_to_vec())),
        read_only: true,
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    };
    DescribeConfigsResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        configs: nodes.values().map(entry).collect(),
        ..DescribeConfigsResult::default()
    }
}

fn registered(broker: &BrokerRegistration) -> NodeVersion {
    NodeVersion {
        node_id: broker.id.0,
        is_broker: true,
        is_controller: false,
        is_active: !broker.fenced,
        version: broker.release().map(|release| release.to_string()).unwrap_or_default(),
    }
}

async fn ask_controllers(cluster: &Cluster) -> Vec<(BrokerId, Option<Release>)> {
    let QuorumDescription { voters, observers, .. } = match cluster.controller.describe_quorum(TIMEOUT).await
    {
        Ok(quorum) => quorum,
        Err(_) => survey(cluster).await,
    };
    let mut calls = Vec::new();
    for replica in voters.into_iter().chain(observers) {
        // An observer without an endpoint is a broker.
        let Some((host, port)) = replica.endpoint else { continue };
        let release = cluster.controller.release_of(replica.node, NodeAddress { host, port });
        calls.push(async move { (replica.node, release.await) });
    }
    join_all(calls).await
}
