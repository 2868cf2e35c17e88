//! The interface of the active controller for request handlers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_pb::controller::v1::{
    AddVoterRequest, DescribePlanRequest, DescribeQuorumRequest, DescribeQuorumResponse, Plan,
    QuorumReplica as PbReplica, RemoveVoterRequest, SubmitRequest, submit_request,
};
use klamm_pb::raft::v1::RecallRequest;
use klamm_rpc::stubs::raft::v1::raft_client::RaftClient;
use klamm_rpc::{Deadline, KnownQuorum, RpcError, TrafficClass};
use klamm_types::{BrokerId, NodeAddress, Offset, Release};

use super::{ControllerClient, ControllerError, Submitted};

/// The active controller, whichever node that is.
pub trait ControllerApi: Send + Sync + 'static {
    /// Submits a change requested by an administrator and waits for its outcome. A change that may have been
    /// carried out is never repeated: the result is then [`ControllerError::OutcomeUnknown`].
    fn submit(
        &self,
        change: submit_request::Change,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Submitted, ControllerError>>;

    /// Adds a voter to the metadata quorum. The caller and the timeout are filled in.
    fn add_voter(
        &self,
        voter: AddVoterRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(), ControllerError>>;

    /// Removes a voter from the metadata quorum. The caller and the timeout are filled in.
    fn remove_voter(
        &self,
        voter: RemoveVoterRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(), ControllerError>>;

    /// The state of the metadata quorum.
    fn describe_quorum(
        &self,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<QuorumDescription, ControllerError>>;

    /// What the planner does and will do.
    fn describe_plan(
        &self,
        request: DescribePlanRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Plan, ControllerError>>;

    /// The voters as the controllers themselves report them, for a quorum without a leader.
    fn survey_quorum(&self) -> BoxFuture<'static, QuorumDescription>;

    /// The release of the controller `id` at `address`; `None` if it does not respond.
    fn release_of(&self, id: BrokerId, address: NodeAddress) -> BoxFuture<'static, Option<Release>>;
}

impl ControllerClient {
    /// The release that the controller `id` at `address` names, if any.
    pub(crate) fn ask_release(
        &self,
        id: BrokerId,
        address: NodeAddress,
    ) -> BoxFuture<'static, Result<Option<Release>, RpcError>> {
        let channel = self.channel(&address, TrafficClass::Control);
        let request = RecallRequest { header: Some(self.identity().raft_header(id.0.unsigned_abs().into())) };
        let deadline = Deadline::after(self.config.attempt_timeout);
        Box::pin(async move {
            let mut client = RaftClient::new(channel?);
            let response = deadline.run(client.recall(deadline.request(request))).await?;
            Ok(Release::from_features(response.features.iter().map(|feature| feature.name.as_str())))
        })
    }

    /// The id of the controller at `address`, if one responds there. It need not be a voter.
    pub fn id_at(&self, address: NodeAddress) -> BoxFuture<'static, Option<BrokerId>> {
        // A controller that has never joined a quorum responds only to a caller that names none.
        let mut client = self.clone();
        Arc::make_mut(&mut client.config).identity =
            self.identity().clone().of_quorum(KnownQuorum::new(None));
        let request = DescribeQuorumRequest { caller: None, own_view: true };
        Box::pin(
            async move { client.ask_once(&address, request).await.ok().map(|view| BrokerId(view.leader_id)) },
        )
    }
}

impl ControllerApi for ControllerClient {
    fn submit(
        &self,
        mut change: submit_request::Change,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Submitted, ControllerError>> {
        let client = self.clone();
        if let submit_request::Change::CreateTopics(creation) = &mut change {
            for topic in &mut creation.topics {
                // Each half of a UUID has a few fixed bits, but in other places.
                let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
                topic.token = high ^ low;
                topic.broker_partitions = self.config.num_partitions;
                topic.broker_replication_factor = self.config.default_replication_factor;
            }
        }
        let request = SubmitRequest { change: Some(change), ..SubmitRequest::default() };
        Box::pin(async move { client.call(request, timeout).await })
    }

    fn add_voter(
        &self,
        voter: AddVoterRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(), ControllerError>> {
        let client = self.clone();
        Box::pin(async move { client.call(voter, timeout).await })
    }

    fn remove_voter(
        &self,
        voter: RemoveVoterRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<(), ControllerError>> {
        let client = self.clone();
        Box::pin(async move { client.call(voter, timeout).await })
    }

    fn describe_quorum(
        &self,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<QuorumDescription, ControllerError>> {
        let client = self.clone();
        Box::pin(async move {
            client.call(DescribeQuorumRequest::default(), timeout).await.map(QuorumDescription::from)
        })
    }

    fn describe_plan(
        &self,
        request: DescribePlanRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Plan, ControllerError>> {
        let client = self.clone();
        Box::pin(async move { client.call(request, timeout).await })
    }

    fn survey_quorum(&self) -> BoxFuture<'static, QuorumDescription> {
        let client = self.clone();
        Box::pin(async move {
            let ask = |address| {
                let request = DescribeQuorumRequest { caller: None, own_view: true };
                let client = client.clone();
                async move { client.ask_once(&address, request).await }
            };
            let views = join_all(client.controllers().into_iter().map(ask)).await;
            QuorumDescription::from_own_views(
                views.into_iter().flatten().map(QuorumDescription::from).collect(),
            )
        })
    }

    fn release_of(&self, id: BrokerId, address: NodeAddress) -> BoxFuture<'static, Option<Release>> {
        let asked = self.ask_release(id, address);
        Box::pin(async move { asked.await.ok().flatten() })
    }
}

/// The metadata quorum at one moment, as its leader sees it (KIP-595, KIP-836).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    pub leader: BrokerId,
    pub term: i64,
    /// Exclusive end of the committed entries.
    pub committed_end_offset: Offset,
    /// The members, including the leader, ordered by id.
    pub voters: Vec<QuorumReplica>,
    /// Nodes that follow without a vote, ordered by id.
    pub observers: Vec<QuorumReplica>,
}

impl QuorumDescription {
    /// A quorum without a leader. In each of `views`, `leader` is the controller that reported it.
    pub fn from_own_views(views: Vec<Self>) -> Self {
        let own = |view: &Self| view.voters.iter().find(|voter| voter.node == view.leader).cloned();
        let reported: Vec<_> = views.iter().filter_map(own).collect();
        let newest = views.iter().max_by_key(|view| view.committed_end_offset);
        let as_reported = |voter: &QuorumReplica| {
            reported.iter().find(|own| own.node == voter.node).unwrap_or(voter).clone()
        };
        Self {
            leader: BrokerId::NONE,
            term: views.iter().map(|view| view.term).max().unwrap_or(-1),
            committed_end_offset: newest.map_or(Offset(-1), |view| view.committed_end_offset),
            voters: newest.into_iter().flat_map(|view| &view.voters).map(as_reported).collect(),
            observers: Vec::new(),
        }
    }
}

/// A node's copy of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    pub node: BrokerId,
    /// Its log directory; all zero if it is not known.
    pub directory: [u8; 16],
    /// Exclusive end of its log, as far as the leader knows; -1 if it does not.
    pub log_end_offset: Offset,
    /// When it last fetched or acknowledged, in milliseconds of Unix time; -1 if it is not known.
    pub last_fetch_ms: i64,
    /// When it last had all that the leader had, in milliseconds of Unix time; -1 if it is not known.
    pub last_caught_up_ms: i64,
    /// Where its controller listens: host and port; `None` for a broker without one.
    pub endpoint: Option<(String, u16)>,
}

impl From<DescribeQuorumResponse> for QuorumDescription {
    fn from(response: DescribeQuorumResponse) -> Self {
        let replicas = |replicas: Vec<PbReplica>| {
            let mut replicas: Vec<_> = replicas.into_iter().map(QuorumReplica::from).collect();
            replicas.sort_unstable_by_key(|replica| replica.node);
            replicas
        };
        Self {
            leader: BrokerId(response.leader_id),
            term: response.leader_epoch.into(),
            committed_end_offset: Offset(response.high_watermark),
            voters: replicas(response.voters),
            observers: replicas(response.observers),
        }
    }
}

impl From<PbReplica> for QuorumReplica {
    fn from(replica: PbReplica) -> Self {
        let endpoint = u16::try_from(replica.port).ok().filter(|_| !replica.host.is_empty());
        Self {
            node: BrokerId(replica.node_id),
            directory: replica.directory_id.as_ref().try_into().unwrap_or_default(),
            log_end_offset: Offset(replica.log_end_offset),
            last_fetch_ms: replica.last_fetch_timestamp_ms,
            last_caught_up_ms: replica.last_caught_up_timestamp_ms,
            endpoint: endpoint.map(|port| (replica.host, port)),
        }
    }
}
