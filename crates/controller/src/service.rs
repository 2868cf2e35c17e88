//! The gRPC services of a controller. They pass requests to the active controller or to Raft.
//!
//! Every call names its cluster. Calls from another cluster are rejected before anything else is read.

mod admin;
mod changes;
mod configs;
mod decision;
mod discovery;
mod feature_support;
mod feed;
mod first_topics;
mod lifecycle;
mod partition;
mod planning;
mod quorum;
mod raft;
mod request_error;
mod restore;
mod trash;

use std::sync::Arc;
use std::time::Duration;

use klamm_control::ControlConfig;
use klamm_metadata::MetadataImage;
use klamm_rpc::stubs::controller::v1::admin_server::AdminServer;
use klamm_rpc::stubs::controller::v1::broker_lifecycle_server::BrokerLifecycleServer;
use klamm_rpc::stubs::controller::v1::partition_control_server::PartitionControlServer;
use klamm_rpc::stubs::controller::v1::planning_server::PlanningServer;
use klamm_rpc::stubs::controller::v1::quorum_server::QuorumServer;
use klamm_rpc::stubs::metadata::v1::metadata_feed_server::MetadataFeedServer;
use klamm_rpc::stubs::raft::v1::discovery_server::DiscoveryServer;
use klamm_rpc::stubs::raft::v1::raft_server::RaftServer;
use klamm_rpc::{NodeIdentity, TrafficClass};
use klamm_types::ResponseTimes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::service::Routes;

use crate::ControllerError;
use crate::active::ControllerHandle;
use crate::detection::until_acknowledged;
use crate::last_contact::LastContact;
use crate::options::BootstrapServers;
use crate::raft::transport::RaftTransport;
use crate::raft::{DeadLeader, LogReader, Raft, SnapshotStore, WatchReceiver as _};
use crate::status::ControllerStatus;
use crate::voter_recovery::VoterRecoveryWatch;

/// The dependencies of the services.
pub(crate) struct ServiceDependencies {
    pub(crate) raft: Raft,
    pub(crate) identity: NodeIdentity,
    /// For calls to the other controllers.
    pub(crate) transport: RaftTransport,
    pub(crate) bootstrap_servers: BootstrapServers,
    pub(crate) handle: ControllerHandle,
    pub(crate) control: ControlConfig,
    pub(crate) committed: watch::Receiver<MetadataImage>,
    pub(crate) reader: LogReader,
    pub(crate) snapshots: Arc<SnapshotStore>,
    pub(crate) status: watch::Receiver<ControllerStatus>,
    /// Cancelled when the controller shuts down.
    pub(crate) shutdown: CancellationToken,
    pub(crate) dead_leader: Arc<DeadLeader>,
    /// When the leader's last append or snapshot arrived.
    pub(crate) contact: Arc<LastContact>,
    /// When the leader last responded to a call of this node.
    pub(crate) responses: Arc<LastContact>,
    /// How long these responses have taken.
    pub(crate) response_times: Arc<Mutex<ResponseTimes>>,
    /// Which votes this node may give after it may have lost state.
    pub(crate) recovery_state: VoterRecoveryWatch,
    /// How long a controller may serve committed metadata without contact to the quorum.
    pub(crate) lease: Duration,
    /// See [`ControllerOptions::leader_silence`](crate::ControllerOptions::leader_silence).
    pub(crate) leader_silence: Option<Duration>,
}

impl ServiceDependencies {
    /// Waits until a quorum confirms that this leader had not been replaced at `at`. Fails if it steps down first.
    async fn until_confirmed(&self, at: Instant) -> Result<(), Status> {
        let slack = self.leader_silence.map_or(self.lease, |silence| silence * 2 / 3);
        let is_confirmed = tokio::select! {
            biased;
            is_confirmed = until_acknowledged(&self.raft, at, slack) => is_confirmed,
            () = self.until_inactive() => false,
        };
        if is_confirmed { Ok(()) } else { Err(self.not_active()) }
    }

    /// Waits until this controller is not active, or has stopped.
    async fn until_inactive(&self) {
        drop(self.status.clone().wait_for(|status| !status.is_active).await);
    }

    /// The status that a controller returns while it is not active.
    fn not_active(&self) -> Status {
        ControllerError::NotActive { hint: crate::active::hint(&self.raft.server_metrics().borrow_watched()) }
            .into()
    }
}

/// The services, each with the limits of its traffic class.
pub(crate) fn routes(dependencies: ServiceDependencies) -> Routes {
    let dependencies = Arc::new(dependencies);
    let control = TrafficClass::Control.limits().message_bytes_max;
    let raft = TrafficClass::Raft.limits().message_bytes_max;
    let mut routes = tonic::service::RoutesBuilder::default();
    routes
        .add_service(
            RaftServer::new(raft::RaftService::new(Arc::clone(&dependencies)))
                .max_decoding_message_size(raft),
        )
        .add_service(DiscoveryServer::new(discovery::DiscoveryService::new(Arc::clone(&dependencies))))
        .add_service(
            BrokerLifecycleServer::new(lifecycle::LifecycleService::new(Arc::clone(&dependencies)))
                .max_decoding_message_size(control),
        )
        .add_service(
            PartitionControlServer::new(partition::PartitionService::new(Arc::clone(&dependencies)))
                .max_decoding_message_size(control),
        )
        .add_service(
            AdminServer::new(admin::AdminService::new(Arc::clone(&dependencies)))
                .max_decoding_message_size(control),
        )
        .add_service(
            QuorumServer::new(quorum::QuorumService::new(Arc::clone(&dependencies)))
                .max_decoding_message_size(control),
        )
        .add_service(
            PlanningServer::new(planning::PlanningService::new(Arc::clone(&dependencies)))
                .max_decoding_message_size(control),
        )
        .add_service(
            MetadataFeedServer::new(feed::FeedService::new(dependencies)).max_decoding_message_size(control),
        );
    routes.routes()
}
