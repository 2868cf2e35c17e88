//! Handles Raft's calls from the other controllers.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use klamm_metadata::SnapshotReader;
use klamm_pb::raft::v1 as pb;
use klamm_rpc::stubs::raft::v1::raft_server::Raft as RaftRpc;
use klamm_rpc::{LinkPeer, NodeAddress};
use openraft::raft::{AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::type_config::alias::SnapshotOf;
use tonic::{Request, Response, Status, Streaming};

use super::ServiceDependencies;
use crate::detection::{Probe, probe};
use crate::raft::wire::{self, WireError};
use crate::raft::{TypeConfig, WatchReceiver as _};
use crate::voter_recovery;

pub(super) struct RaftService {
    dependencies: Arc<ServiceDependencies>,
}

impl RaftService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies }
    }

    /// Fails while this node has an empty disk and has not yet asked the other voters for their state.
    fn may_follow(&self) -> Result<(), Status> {
        if self.dependencies.recovery_state.get().may_follow() {
            return Ok(());
        }
        Err(Status::unavailable(
            "this controller has an empty disk and has not yet learned what the other voters have",
        ))
    }

    fn admit(&self, peer: LinkPeer, header: Option<&pb::RaftHeader>) -> Result<u64, Status> {
        self.dependencies.identity.admit_controller(peer, header)
    }

    /// Whether the leader before `term` is dead as far as this node knows: it has detected that itself, has
    /// had no response from the leader for too long, or the leader's port refuses connections. The claim of
    /// another node is not enough.
    async fn leader_is_dead(&self, term: u64) -> bool {
        if self.dependencies.dead_leader.is_before(term) {
            return true;
        }
        let leader = {
            let metrics = self.dependencies.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            let this_leads = metrics.current_leader == Some(metrics.id);
            let id = metrics.current_leader.filter(|_| !this_leads);
            if this_leads {
                return false;
            }
            let node = |id| metrics.membership_config.membership().get_node(&id).cloned();
            id.and_then(node)
        };
        // The leader watch calls the leader every third of `silence`, so two thirds mean a missed response.
        // A distant or busy leader gets as much more time as it gets from that watch.
        let times = self.dependencies.response_times.lock().clone();
        let is_silent =
            |silence: Duration| !self.dependencies.responses.is_within(times.patience(silence * 2 / 3));
        match leader {
            Some(_) if self.dependencies.leader_silence.is_some_and(is_silent) => true,
            Some(node) => {
                probe(&NodeAddress::new(node.host, node.port), times.round_trip()).await == Probe::Refused
            }
            // There is no leader, so there is no lease to respect.
            None => true,
        }
    }

    /// A denied vote with this node's state.
    async fn rejection(&self) -> Result<VoteResponse<TypeConfig>, Status> {
        let state = self
            .dependencies
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()))
            .await;
        let (vote, last_log_id) = state.map_err(stopped)?;
        Ok(VoteResponse::new(vote, last_log_id, false))
    }

    /// Handles a pre-vote after the leader's death: whether this node would grant the vote if that leader's
    /// lease did not count. Changes nothing in Raft.
    async fn would_grant(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Status> {
        let state = self
            .dependencies
            .raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()))
            .await;
        let (vote, last_log_id) = state.map_err(stopped)?;
        let granted = request.vote.leader_id.term > vote.leader_id.term && request.last_log_id >= last_log_id;
        let this = self.dependencies.raft.server_metrics().borrow_watched().id;
        // This breaks a tie: after granting a pre-vote to a lower id, this node delays its own candidacy
        // once, so that the two do not split the vote.
        if granted && request.vote.leader_id.voted_for < this {
            self.dependencies.dead_leader.granted_to_lower_id.note();
        }
        Ok(VoteResponse::new(vote, last_log_id, granted))
    }
}

fn malformed(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.admit(peer, message.header.as_ref())?;
        let (pre_vote, leader_is_dead) = (message.pre_vote, message.leader_is_dead);
        let is_transfer = message.leadership_transfer;
        let mut vote = wire::vote_request_from_pb(message).map_err(malformed)?;
        self.may_follow()?;
        if !self.dependencies.recovery_state.get().may_vote_for(vote.last_log_id) {
            return Ok(Response::new(wire::vote_response_to_pb(&self.rejection().await?)));
        }
        let raft = &self.dependencies.raft;
        // This is read before the probe, so that a leader that is elected meanwhile keeps its lease.
        let followed = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        let term = vote.vote.leader_id.term;
        let dead = leader_is_dead && self.leader_is_dead(term).await;
        let response = match (pre_vote, dead) {
            (true, _) if self.dependencies.transport.election_pause.is_on() => self.rejection().await?,
            (true, true) => self.would_grant(&vote).await?,
            (true, false) => raft.pre_vote(vote).await.map_err(stopped)?,
            (false, dead) => {
                // A successor stands in the term after that of the leader that has asked it to take over.
                let is_successor = is_transfer && followed.leader_id.term + 1 == term;
                // openraft ignores the lease of the leader that is named here.
                vote.leadership_transfer_from = (dead || is_successor).then_some(followed);
                raft.vote(vote).await.map_err(stopped)?
            }
        };
        Ok(Response::new(wire::vote_response_to_pb(&response)))
    }

    async fn append(
        &self,
        request: Request<pb::AppendRequest>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.admit(peer, message.header.as_ref())?;
        let append = wire::append_request_from_pb(message).map_err(malformed)?;
        self.may_follow()?;
        let response = self.dependencies.raft.append_entries(append).await.map_err(stopped)?;
        if !matches!(response, Err(AppendError::HigherVote(_))) {
            self.dependencies.contact.note();
        }
        Ok(Response::new(wire::append_response_to_pb(&response)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotRequest>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        use pb::snapshot_request::Part;
        let (peer, mut stream) = LinkPeer::split(request);
        let incomplete = || Status::invalid_argument("the snapshot is incomplete");
        let Some(pb::SnapshotRequest { part: Some(Part::Open(open)) }) = stream.message().await? else {
            return Err(Status::invalid_argument("a snapshot must begin with its header"));
        };
        self.admit(peer, open.header.as_ref())?;
        let (vote, meta) = wire::snapshot_open_from_pb(open).map_err(malformed)?;
        self.may_follow()?;
        let (mut reader, mut image) = (SnapshotReader::new(), None);
        let (mut bytes, mut crc32c) = (0_u64, 0);
        let end = loop {
            match stream.message().await?.and_then(|message| message.part).ok_or_else(incomplete)? {
                Part::Open(_) => return Err(Status::invalid_argument("the snapshot is opened twice")),
                Part::Data(part) => {
                    bytes += part.len() as u64;
                    crc32c = crc32c::crc32c_append(crc32c, &part);
                    let pushed =
                        reader.push(part).map_err(|error| Status::invalid_argument(error.to_string()))?;
                    image = pushed.or(image);
                }
                Part::End(end) => break end,
            }
        };
        if (end.bytes, end.crc32c) != (bytes, crc32c) {
            return Err(Status::invalid_argument("the snapshot does not match its checksum"));
        }
        let image = image.ok_or_else(incomplete)?;
        if meta.last_log_id.map(crate::raft::provenance_of) != Some(image.provenance) {
            return Err(Status::invalid_argument("the snapshot does not end at the log id in its header"));
        }
        let snapshot = SnapshotOf::<TypeConfig, _> { meta, snapshot: image };
        let response = self.dependencies.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        self.dependencies.contact.note();
        Ok(Response::new(pb::SnapshotResponse { vote: Some(wire::vote_to_pb(&response.vote)) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Result<Response<pb::TransferLeaderResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.admit(peer, message.header.as_ref())?;
        let from = wire::vote_from_pb(message.from_leader).map_err(malformed)?;
        let last_log_id = message.last_log_id.map(wire::log_id_from_pb).transpose().map_err(malformed)?;
        if !self.dependencies.recovery_state.get().may_become_candidate() {
            return Err(Status::aborted("this controller may have lost entries and cannot lead yet"));
        }
        let transfer = TransferLeaderRequest::new(from, message.to_node, last_log_id);
        let answer = self.dependencies.raft.handle_transfer_leader(transfer).await.map_err(stopped)?;
        answer.map_err(|rejected| Status::aborted(rejected.to_string()))?;
        let vote =
            self.dependencies.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
        Ok(Response::new(pb::TransferLeaderResponse { vote: Some(wire::vote_to_pb(&vote)) }))
    }

    /// Klamm's own call: returns this node's vote, newest entry and voters to a controller that may have lost
    /// its state. It changes nothing, so followers also use it to check that the leader responds.
    async fn recall(
        &self,
        request: Request<pb::RecallRequest>,
    ) -> Result<Response<pb::RecallResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.identity.admit_recall(peer, message.header.as_ref())?;
        let remembered = voter_recovery::remembered_to_pb(
            &self.dependencies.raft,
            &self.dependencies.identity,
            &self.dependencies.control.features,
        )
        .await;
        Ok(Response::new(remembered.map_err(stopped)?))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<pb::WatchResponse, Status>> + Send>>;

    /// Klamm's own call: the stream sends one message, and then stays open and silent until this controller
    /// stops. Its end tells a follower at once that the leader's process may have ended.
    async fn watch(&self, request: Request<pb::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.admit(peer, message.header.as_ref())?;
        let shutdown = self.dependencies.shutdown.clone();
        let begun = futures_util::stream::once(async { Ok(pb::WatchResponse {}) });
        let end = futures_util::stream::once(async move {
            shutdown.cancelled().await;
            Err(Status::unavailable("the controller shuts down"))
        });
        Ok(Response::new(Box::pin(futures_util::StreamExt::chain(begun, end))))
    }
}
