//! The things that settings in the metadata belong to. Users, ACLs, quotas and the planner's goals are stored
//! as settings too.

use klamm_types::{BrokerId, TopicName};

/// The resource that has a setting.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ConfigResource {
    /// A topic. Its settings are removed when it is deleted.
    Topic(TopicName),
    Broker(BrokerId),
    /// The default of all brokers.
    BrokerDefault,
    /// A consumer, share or streams group; it need not exist (KIP-848).
    Group(String),
    /// A subscription to client metrics (KIP-714).
    ClientMetrics(String),
    /// A user, with its SCRAM credentials by mechanism; like the variants below, from `metadata.version` 5
    /// on.
    User(String),
    /// The ACLs of the resource pattern with this stored name.
    Acls(String),
    /// The quotas of the entity with this stored name.
    Quota(String),
    /// The delegation token with this id.
    DelegationToken(String),
    /// The planner's goals and [other state of the cluster](crate::ClusterStateKey); from `metadata.version` 8 on.
    Planner,
}

impl ConfigResource {
    /// Whether the resource holds credentials, ACLs or quotas instead of settings.
    pub const fn is_about_security(&self) -> bool {
        matches!(self, Self::User(_) | Self::Acls(_) | Self::Quota(_) | Self::DelegationToken(_))
    }
}
