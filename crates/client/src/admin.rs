//! Administration over the public protocol.
//!
//! Requests go to any reachable broker; brokers forward changes to the controller. Reads are retried until
//! [`ClientOptions::operation_timeout`](crate::ClientOptions::operation_timeout), and so are changes that are safe to
//! repeat. Other changes are sent only once. If the connection is lost, the caller must decide whether to repeat
//! them, with the help of [`ClientError::is_retryable`].

use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_protocol::ApiRequest;

use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::retries::Retries;

mod adding_replicas;
mod alarms;
mod cluster_info;
mod configs;
mod coordinator;
mod groups;
mod lifecycle;
mod log_dirs;
mod partitions;
mod planner;
mod quorum;
mod quotas;
mod replicas;
mod security;
mod strays;
mod tier_recovery;
mod tiers;
mod topics;
mod transactions;
mod trash;
mod trash_outlook;
mod versions;

pub use alarms::{BrokerAlarm, BrokerAlarms};
pub use cluster_info::{BrokerDescription, ClusterDescription};
pub use configs::{ConfigEntry, ConfigOperation, ConfigResource, ConfigSource, ConfigSynonym};
pub use groups::{
    CommittedOffset, DeadLetterProblem, DeadLetterTopic, GroupDescription, GroupMember, GroupSummary,
    PartitionLag, ShareGroup, ShareRecords, StreamsMember, StreamsStatus,
};
pub use lifecycle::{FeatureDescription, LifecycleAdmin};
pub use log_dirs::{LogDirDescription, LogDirReplica, LogDirs};
pub use partitions::Reassignment;
pub use planner::{GoalChange, PlannerAdmin};
pub use quorum::{QuorumDescription, QuorumNode, QuorumReplica};
pub use replicas::{FollowerLag, FollowerLags};
pub use security::{SecurityAdmin, UserDescription};
pub use strays::StrayLog;
pub use tier_recovery::{Recovery, RecoveryPlan, RecoveryStep};
pub(crate) use tiers::pair_value;
pub use tiers::{ClaimPreview, ClaimedTopic, PartitionTiers, TierAdmin, TierStatus, VerifiedPart};
pub use topics::{CreatedTopic, NewTopic, PartitionDescription, TopicDescription, TopicSummary};
pub use transactions::{PartitionProducer, TransactionDescription, TransactionSummary};
pub use trash::{DeletedTopic, Trash, TrashAdmin, UndeleteRequest, UndoFacts};
pub use trash_outlook::TrashOutlook;
pub use versions::ClusterVersions;

#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Cluster,
}

impl Admin {
    pub fn new(cluster: Cluster) -> Self {
        Self { cluster }
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The request timeout in milliseconds, for the requests that contain it.
    fn timeout_ms(&self) -> i32 {
        i32::try_from(self.request_timeout().as_millis()).unwrap_or(i32::MAX)
    }

    fn request_timeout(&self) -> Duration {
        self.cluster.options().request_timeout
    }

    /// Sends a change to one broker, once. Tries another broker only if no connection could be opened. The client
    /// waits one second longer than the broker, so that the broker can report its own timeout.
    async fn change<R: ApiRequest>(&self, request: &R) -> Result<R::Response, ClientError> {
        let limit = self.request_timeout() + Duration::from_secs(1);
        self.reachable_broker().await?.exchange(request, i16::MAX, limit).await?.decode()
    }

    /// Returns a connection to any broker. Retries until the operation times out.
    fn reachable_broker(&self) -> BoxFuture<'_, Result<Connection, ClientError>> {
        Box::pin(async move {
            let mut retries = Retries::for_operation(self.cluster.options());
            loop {
                match self.cluster.any_broker().await {
                    Err(error) if error.is_retryable() => retries.pause(error).await?,
                    result => return result,
                }
            }
        })
    }

    /// Sends a read request until `classify` accepts a response or the operation times out.
    pub(crate) async fn look_up<R: ApiRequest, T>(
        &self,
        request: &R,
        mut classify: impl FnMut(R::Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut retries = Retries::for_operation(self.cluster.options());
        loop {
            match self.cluster.ask_any(request, self.request_timeout()).await.and_then(&mut classify) {
                Ok(found) => return Ok(found),
                Err(error) if error.is_retryable() => retries.pause(error).await?,
                Err(error) => return Err(error),
            }
        }
    }
}
