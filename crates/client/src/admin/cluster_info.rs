//! Describes the cluster and its brokers.

use klamm_protocol::messages::DescribeClusterRequest;
use klamm_types::{BrokerId, format_address};

use super::Admin;
use crate::error::{ApiError, ClientError};

/// The cluster, as reported by one of its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    pub cluster_id: String,
    /// The broker to which clients send changes. With KRaft, this is any broker.
    pub controller: Option<BrokerId>,
    /// The brokers by ascending id.
    pub brokers: Vec<BrokerDescription>,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerDescription {
    pub id: BrokerId,
    /// The host of the listener that received the request.
    pub host: String,
    /// The port of the listener that received the request.
    pub port: i32,
    pub rack: Option<String>,
    /// Whether the controller has fenced the broker. A fenced broker leads no partitions and is hidden from clients.
    pub is_fenced: bool,
}

impl BrokerDescription {
    /// `host:port`, with an IPv6 address in brackets.
    pub fn address(&self) -> String {
        format_address(&self.host, self.port)
    }
}

impl Admin {
    /// Describes the cluster. Includes fenced brokers if the responding broker supports that (KIP-1073).
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        let connection = self.cluster.any_broker().await?;
        let version = connection.newest(klamm_protocol::ApiKey::DescribeCluster, i16::MAX)?;
        let request = DescribeClusterRequest {
            include_fenced_brokers: version >= 2,
            ..DescribeClusterRequest::default()
        };
        self.look_up(&request, |answer| {
            ApiError::check(answer.error_code, answer.error_message.as_deref())?;
            let brokers = answer.brokers.into_iter().map(|broker| BrokerDescription {
                id: BrokerId(broker.broker_id),
                host: broker.host,
                port: broker.port,
                rack: broker.rack,
                is_fenced: broker.is_fenced,
            });
            let mut brokers: Vec<_> = brokers.collect();
            brokers.sort_unstable_by_key(|broker| broker.id);
            Ok(ClusterDescription {
                cluster_id: answer.cluster_id,
                controller: (answer.controller_id >= 0).then_some(BrokerId(answer.controller_id)),
                brokers,
            })
        })
        .await
    }
}
