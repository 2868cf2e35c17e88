//! Sends Raft's calls to the other controllers.
//!
//! Every call has its own deadline. openraft waits for each call however long it takes, and the timeouts that it
//! suggests are too short for an append, which is acknowledged only after the other node's disk has synced it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_metadata::{MetadataImage, SnapshotWriter};
use klamm_pb::raft::v1 as pb;
use klamm_rpc::stubs::raft::v1::raft_client::RaftClient;
use klamm_rpc::{
    AddressError, ChannelPool, Deadline, LogLimiter, NodeAddress, NodeIdentity, RpcError, TrafficClass,
    jittered,
};
use klamm_types::Backoff as Pauses;
use openraft::OptionalSend;
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use super::types::{ControllerNode, TypeConfig, Vote};
use super::wire::{self, WireError};
use super::{DeadLeader, ElectionPause};

/// How many parts of a snapshot are encoded in advance of the network.
const SNAPSHOT_PARTS_AHEAD: usize = 2;
/// Timeout for a whole snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CallTimeouts {
    /// For pre-votes and the start of a transfer. On a long link, it must leave time to connect.
    pub(crate) short: Duration,
    /// For appends, which wait for a disk, and for heartbeats, whose late responses still count.
    pub(crate) append: Duration,
    /// For votes, which wait for two fsyncs. Only a new election could repeat the call.
    pub(crate) vote: Duration,
}

/// Creates connections to controllers.
#[derive(Clone, Debug)]
pub(crate) struct RaftTransport {
    pub(crate) identity: NodeIdentity,
    pub(crate) channels: ChannelPool,
    pub(crate) timeouts: CallTimeouts,
    /// Whether this node knows that the leader is dead; included in its vote requests.
    pub(crate) dead_leader: Arc<DeadLeader>,
    pub(crate) election_pause: Arc<ElectionPause>,
    /// Limits log lines about controllers of another cluster or quorum, since every call to them fails.
    pub(crate) foreign: Arc<LogLimiter>,
}

/// A connection to one controller.
#[derive(Debug)]
pub(crate) struct Connection {
    transport: RaftTransport,
    target: u64,
    address: NodeAddress,
    traffic_class: TrafficClass,
}

impl RaftNetworkFactory<TypeConfig> for RaftTransport {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &ControllerNode) -> Connection {
        self.connection(target, node, TrafficClass::Raft)
    }

    /// Heartbeats must not wait behind megabytes of entries. Votes cannot, since a candidate sends no entries.
    async fn new_heartbeat_client(&mut self, target: u64, node: &ControllerNode) -> Connection {
        self.connection(target, node, TrafficClass::Liveness)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &ControllerNode) -> Connection {
        self.connection(target, node, TrafficClass::Bulk)
    }
}

impl RaftTransport {
    pub(crate) fn connection(
        &self,
        target: u64,
        node: &ControllerNode,
        traffic_class: TrafficClass,
    ) -> Connection {
        let address = NodeAddress::new(node.host.clone(), node.port);
        Connection { transport: self.clone(), target, address, traffic_class }
    }
}

impl RaftTransport {
    /// Asks another controller for its vote, its newest entry and its voters.
    pub(crate) async fn recall(
        &self,
        id: u64,
        node: &ControllerNode,
    ) -> Result<pb::RecallResponse, RpcError> {
        let connection = self.connection(id, node, TrafficClass::Raft);
        let invalid = |error: AddressError| RpcError::Unreachable { reason: error.to_string() };
        let mut client = connection.client().map_err(invalid)?;
        let deadline = Deadline::after(self.timeouts.short);
        let request = pb::RecallRequest { header: Some(connection.header()) };
        let answer = deadline.run(client.recall(deadline.request(request))).await;
        answer.inspect_err(|error| connection.log_if_foreign(error))
    }
}

impl Connection {
    pub(crate) fn client(&self) -> Result<RaftClient<Channel>, AddressError> {
        let channel = self.transport.channels.channel(&self.address, self.traffic_class)?;
        let bytes_max = self.traffic_class.limits().message_bytes_max;
        Ok(RaftClient::new(channel).max_decoding_message_size(bytes_max).max_encoding_message_size(bytes_max))
    }

    pub(crate) fn header(&self) -> pb::RaftHeader {
        self.transport.identity.raft_header(self.target)
    }

    fn raft_client(&self) -> Result<RaftClient<Channel>, RPCError<TypeConfig>> {
        self.client().map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }

    /// Converts a failed call for openraft. If there was no response, the connection may be dead, so the next
    /// call creates a new one.
    fn failed(&self, error: &RpcError) -> RPCError<TypeConfig> {
        if matches!(error, RpcError::TimedOut) {
            self.transport.channels.on_timeout(&self.address, self.traffic_class);
        }
        match error {
            RpcError::TimedOut | RpcError::Lost { .. } => RPCError::Network(NetworkError::new(error)),
            error => {
                self.log_if_foreign(error);
                tracing::debug!(target = self.target, %error, "cannot call controller");
                RPCError::Unreachable(Unreachable::new(error))
            }
        }
    }

    /// Logs now and then that this controller belongs to another cluster or quorum, if `error` says so.
    pub(crate) fn log_if_foreign(&self, error: &RpcError) {
        let advice = match error {
            RpcError::ForeignCluster { .. } => {
                "a voter is of another cluster: one of the two has the wrong CLUSTER_ID or controller.quorum.voters"
            }
            RpcError::ForeignQuorum { .. } => {
                "a voter is of another quorum: one of the two was created with empty disks next to the other; stop that one and move its directories away"
            }
            _ => return,
        };
        if let Some(held_back) = self.transport.foreign.take() {
            tracing::warn!(
                voter = self.target, address = %self.address, %error, held_back, advice,
                "voter belongs to another cluster or metadata quorum"
            );
        }
    }

    /// Requests a vote, or asks whether it would be given.
    pub(crate) async fn ask_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        pre_vote: bool,
        leader_is_dead: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if pre_vote && self.transport.election_pause.is_on() {
            return Err(withheld("an election is in progress"));
        }
        let mut client = self.raft_client()?;
        let message = wire::vote_request_to_pb(request, self.header(), pre_vote, leader_is_dead);
        let timeouts = self.transport.timeouts;
        let deadline = Deadline::after(if pre_vote { timeouts.short } else { timeouts.vote });
        let answer = deadline.run(client.vote(deadline.request(message))).await;
        let answer = answer.map_err(|error| self.failed(&error))?;
        wire::vote_response_from_pb(answer).map_err(|error| senseless(&error))
    }

    async fn send_snapshot(
        &self,
        open: pb::SnapshotOpen,
        image: MetadataImage,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.raft_client()?;
        let (parts, queue) = tokio::sync::mpsc::channel(SNAPSHOT_PARTS_AHEAD);
        let encoder = tokio::task::spawn_blocking(move || encode_snapshot(open, &image, &parts));
        let deadline = Deadline::after(SNAPSHOT_TIMEOUT);
        let answer =
            deadline.run(client.install_snapshot(deadline.request(ReceiverStream::new(queue)))).await;
        let answer = answer.map_err(|error| self.failed(&error))?;
        // The other node has the last part, so the encoder has finished.
        encoder.await.map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let vote = wire::vote_from_pb(answer.vote).map_err(|error| senseless(&error))?;
        Ok(SnapshotResponse::new(vote))
    }
}

/// Sends the parts of a snapshot, one per message. Stops early if the receiver is gone.
fn encode_snapshot(
    open: pb::SnapshotOpen,
    image: &MetadataImage,
    parts: &tokio::sync::mpsc::Sender<pb::SnapshotRequest>,
) {
    use pb::snapshot_request::Part;
    let send = |part| parts.blocking_send(pb::SnapshotRequest { part: Some(part) }).is_ok();
    if !send(Part::Open(open)) {
        return;
    }
    let (mut bytes, mut crc32c) = (0, 0);
    for part in SnapshotWriter::new(image).parts() {
        bytes += part.len() as u64;
        crc32c = crc32c::crc32c_append(crc32c, &part);
        if !send(Part::Data(Bytes::clone(&part))) {
            return;
        }
    }
    send(Part::End(pb::SnapshotEnd { bytes, crc32c }));
}

/// An invalid response, from a newer binary or due to a bug. An immediate retry would only repeat it.
fn senseless(error: &WireError) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(error))
}

/// A call that was not sent.
fn withheld(reason: &'static str) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other(reason)))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = MetadataImage;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.raft_client()?;
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let sent = request.prev_log_id..=last;
        let message = wire::append_request_to_pb(request, self.header());
        let deadline = Deadline::after(self.transport.timeouts.append);
        let answer = deadline.run(client.append(deadline.request(message))).await;
        let answer = answer.map_err(|error| self.failed(&error))?;
        wire::append_response_from_pb(answer, &sent).map_err(|error| senseless(&error))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let leader_is_dead = self.transport.dead_leader.is_before(request.vote.leader_id.term);
        self.ask_vote(&request, false, leader_is_dead).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // On a long link, openraft's timer expires in the middle of the election that the leader watch holds. A
        // second election would depose its winner.
        if self.transport.dead_leader.is_before(request.vote.leader_id.term) {
            return Err(withheld("the leader watch holds an election"));
        }
        self.ask_vote(&request, true, false).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, MetadataImage>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let open = wire::snapshot_open_to_pb(self.header(), &vote, &snapshot.meta);
        tokio::select! {
            sent = self.send_snapshot(open, snapshot.snapshot) => Ok(sent?),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.raft_client()?;
        let message = pb::TransferLeaderRequest {
            header: Some(self.header()),
            from_leader: Some(wire::vote_to_pb(request.from_leader())),
            to_node: *request.to_node_id(),
            last_log_id: request.last_log_id().copied().map(wire::log_id_to_pb),
        };
        let deadline = Deadline::after(self.transport.timeouts.short);
        let answer = deadline.run(client.transfer_leader(deadline.request(message))).await;
        answer.map_err(|error| self.failed(&error))?;
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        let mut pauses = jittered(Pauses::between_nodes());
        Some(Backoff::new(std::iter::from_fn(move || Some(pauses.next_pause()))))
    }
}
