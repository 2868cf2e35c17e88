//! Which release each node runs, and which nodes hold up a rolling upgrade.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use klamm_pb::controller::v1::NodeVersion;
use klamm_protocol::messages::DescribeConfigsRequest;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::{ErrorCode, PrivateResource};
use klamm_types::{BrokerId, Release};
use prost::Message as _;

use super::{Admin, BrokerDescription, QuorumDescription};
use crate::error::{ApiError, ClientError};

/// All registered brokers and all controllers.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterVersions {
    /// Ordered by id.
    pub nodes: Vec<NodeVersion>,
}

impl ClusterVersions {
    /// Any active broker knows all nodes.
    pub async fn describe(admin: &Admin) -> Result<Self, ClientError> {
        let brokers = admin.describe_cluster().await?.brokers;
        let mut failure = None;
        for broker in brokers.iter().filter(|broker| !broker.is_fenced) {
            match ask_broker(admin, broker.id).await {
                Ok(Some(nodes)) => return Ok(Self { nodes }),
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        match failure {
            Some(error) => Err(error),
            None => Ok(Self { nodes: Box::pin(without_versions(admin, &brokers)).await? }),
        }
    }

    /// If the nodes run different releases, a sentence that names them all, and those that block the upgrade.
    pub fn unfinished_upgrade(&self) -> Option<String> {
        let mut by_release: BTreeMap<Release, Vec<&NodeVersion>> = BTreeMap::new();
        for node in &self.nodes {
            if let Some(release) = Release::parse(&node.version) {
                by_release.entry(release).or_default().push(node);
            }
        }
        let (newest, upgraded) = by_release.pop_last().filter(|_| !by_release.is_empty())?;
        let older: Vec<_> =
            by_release.iter().map(|(release, nodes)| format!("{} on {release}", names(nodes))).collect();
        Some(format!(
            "the rolling upgrade to {newest} is blocked by {}; upgraded so far: {}",
            older.join(" and "),
            names(&upgraded)
        ))
    }

    /// A sentence that names the nodes whose release is not known, if there are any.
    pub fn unknown_versions(&self) -> Option<String> {
        let unknown: Vec<_> = self.nodes.iter().filter(|node| node.version.is_empty()).collect();
        (!unknown.is_empty()).then(|| format!("could not check the version of {}", names(&unknown)))
    }
}

fn names(nodes: &[&NodeVersion]) -> String {
    let name =
        |node: &&NodeVersion| format!("{}{}", node.node_id, if node.is_active { "" } else { " (down)" });
    let names: Vec<_> = nodes.iter().map(name).collect();
    format!("{} {}", if nodes.len() == 1 { "node" } else { "nodes" }, names.join(", "))
}

/// Returns `None` if the broker does not know this request.
async fn ask_broker(admin: &Admin, broker: BrokerId) -> Result<Option<Vec<NodeVersion>>, ClientError> {
    let malformed = || ApiError {
        code: ErrorCode::UnknownServerError,
        message: Some("the response with the node versions cannot be decoded".to_owned()),
    };
    let resource = DescribeConfigsResource {
        resource_type: PrivateResource::NodeVersions.code(),
        resource_name: String::new(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = admin.cluster.broker(broker).await?.call(&request).await?;
    let result = response.results.first().ok_or_else(malformed)?;
    if result.error_code == ErrorCode::InvalidRequest.code() {
        return Ok(None);
    }
    ApiError::check(result.error_code, result.error_message.as_deref())?;
    let nodes = result
        .configs
        .iter()
        .map(|entry| NodeVersion::decode(STANDARD.decode(entry.value.as_ref()?).ok()?.as_slice()).ok());
    Ok(Some(nodes.collect::<Option<_>>().ok_or_else(malformed)?))
}

/// The nodes of a cluster that does not tell their versions, such as Apache Kafka.
async fn without_versions(
    admin: &Admin,
    brokers: &[BrokerDescription],
) -> Result<Vec<NodeVersion>, ClientError> {
    let mut nodes = BTreeMap::new();
    for broker in brokers {
        let node_id = broker.id.0;
        let is_active = !broker.is_fenced;
        nodes.insert(node_id, NodeVersion { node_id, is_broker: true, is_active, ..NodeVersion::default() });
    }
    let quorum = QuorumDescription::survey(admin).await?;
    for voter in &quorum.voters {
        let dedicated =
            NodeVersion { node_id: voter.id.0, is_active: !quorum.is_down(voter), ..NodeVersion::default() };
        nodes.entry(voter.id.0).or_insert(dedicated).is_controller = true;
    }
    Ok(nodes.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(nodes: &[(&str, bool)]) -> ClusterVersions {
        let nodes = (1..).zip(nodes).map(|(node_id, &(version, is_active))| NodeVersion {
            node_id,
            is_active,
            version: version.to_owned(),
            ..NodeVersion::default()
        });
        ClusterVersions { nodes: nodes.collect() }
    }

    #[test]
    fn every_older_node_blocks_the_upgrade_even_if_it_is_down() {
        let mixed = cluster(&[("0.10.0", true), ("0.5.0", true), ("0.5.0", false), ("0.4.0", true)]);
        assert_eq!(
            mixed.unfinished_upgrade().unwrap(),
            "the rolling upgrade to 0.10.0 is blocked by node 4 on 0.4.0 and nodes 2, 3 (down) on 0.5.0; upgraded so far: node 1"
        );
        assert_eq!(mixed.unknown_versions(), None);
    }

    #[test]
    fn an_unknown_version_is_neither_old_nor_new() {
        let versions = cluster(&[("0.6.0", true), ("", false)]);
        assert_eq!(versions.unfinished_upgrade(), None);
        assert_eq!(versions.unknown_versions().unwrap(), "could not check the version of node 2 (down)");
    }
}
