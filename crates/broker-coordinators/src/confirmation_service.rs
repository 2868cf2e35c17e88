//! The gRPC service through which other brokers learn whether a coordinator on this broker serves a
//! partition, and whether its groups have rejoined after an undelete.

use klamm_pb::replication::v1 as pb;
use klamm_rpc::LinkPeer;
use klamm_rpc::stubs::replication::v1::coordinators_server::{Coordinators, CoordinatorsServer};
use klamm_types::{LeaderEpoch, PartitionId, Timestamp, TopicId};
use tonic::{Request, Response, Status};

use crate::groups::GroupCoordinator;
use crate::share::{SHARE_STATE_TOPIC, ShareCoordinator};
use crate::transactions::{TRANSACTIONS_TOPIC, TransactionCoordinator};

#[derive(Clone, Debug)]
pub(crate) struct CoordinatorService {
    groups: GroupCoordinator,
    transactions: TransactionCoordinator,
    shares: ShareCoordinator,
}

impl CoordinatorService {
    /// The gRPC service of these coordinators, for the node's server.
    pub(crate) fn server(
        groups: GroupCoordinator,
        transactions: TransactionCoordinator,
        shares: ShareCoordinator,
    ) -> CoordinatorsServer<Self> {
        CoordinatorsServer::new(Self { groups, transactions, shares })
    }
}

#[tonic::async_trait]
impl Coordinators for CoordinatorService {
    async fn confirm(
        &self,
        request: Request<pb::ConfirmCoordinatorRequest>,
    ) -> Result<Response<pb::ConfirmCoordinatorResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.groups.peers.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let partition = PartitionId(request.partition);
        let epoch = LeaderEpoch(request.leader_epoch);
        let serves = if request.topic == self.groups.topic_name().as_str() {
            self.groups.runtime().serves(partition, epoch).await
        } else if request.topic == TRANSACTIONS_TOPIC {
            self.transactions.runtime().serves(partition, epoch).await
        } else if request.topic == SHARE_STATE_TOPIC {
            self.shares.runtime().serves(partition, epoch).await
        } else {
            return Err(Status::invalid_argument("the topic is not that of a coordinator"));
        };
        Ok(Response::new(pb::ConfirmCoordinatorResponse { serves }))
    }

    async fn check_undelete(
        &self,
        request: Request<pb::CheckUndeleteRequest>,
    ) -> Result<Response<pb::CheckUndeleteResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.groups.peers.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let id = request.topic_id[..]
            .try_into()
            .map_err(|_| Status::invalid_argument("a topic id has 16 bytes"))?;
        Ok(Response::new(self.groups.check_undelete(TopicId(id), Timestamp(request.undeleted_at_ms)).await))
    }
}
