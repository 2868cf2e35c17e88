//! The leader's side of replication: responds to the fetches of followers.
//!
//! ```text
//!   ReplicaFetchers ══ stream ══▶ FollowerSession ──on_follower_fetch──▶ PartitionHandle
//!          ▲                         │      ▲                                │
//!          └──────── answers ────────┘      └────────── Wakes::wake ─────────┘
//! ```
//!
//! There is one session per stream. If there is no new data for a fetch, its response is held, and the
//! partition wakes the session when this may have changed. So an idle partition needs neither CPU time nor
//! bandwidth nor a timer. Responses are created when the transport can send them, in the order in which their
//! partitions had new data. So no partition starves, and the memory for waiting responses is limited.

mod lags;
mod logs;
mod order;
mod parts;
mod reader;
mod responses;
mod session;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::Log;
use klamm_metadata::MetadataImage;
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_server::{Replication, ReplicationServer};
use klamm_rpc::{LinkPeer, NodeIdentity, TrafficClass, status};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::blocking::run_blocking;
use crate::partition::PartitionHandle;
use crate::replica_manager::ReplicaManager;
use crate::replication::fetcher::throttle::{self, Throttle};
use crate::replication::handover::until_drained;
use crate::replication::memory::PeerMemory;
use crate::storage::disks::Disk;

pub use lags::{MeasuredLag, measure_lags};
use session::FollowerSession;

/// How many messages wait for the transport. Each has at most about 1 MiB, or `replica.fetch.max.bytes`.
const RESPONSES_WAITING_MAX: usize = 2;

/// The partitions of a broker, for its followers.
pub trait HostedPartitions: Send + Sync + fmt::Debug {
    /// The replica of this broker; `None` if it has none, or none yet.
    fn hosted(&self, topic: TopicId, partition: PartitionId) -> Option<PartitionHandle>;

    /// The log of a replica that a reassignment has taken from this broker, as long as it is kept for
    /// repairs.
    fn removed(&self, topic: TopicId, partition: PartitionId) -> Option<Arc<Log>>;

    /// Returns whether the replica's log has been scrubbed since the first call with `epoch`. If not, it will
    /// be.
    fn request_scrub(&self, topic: TopicId, partition: PartitionId, epoch: LeaderEpoch) -> bool;

    /// This broker's incarnation.
    fn broker_epoch(&self) -> BrokerEpoch;

    /// The metadata that the replicas have applied, or are applying.
    fn image(&self) -> Arc<MetadataImage>;

    /// `leader.replication.throttled.rate`: bytes a second that this broker may give followers of replicas
    /// that their topics' `leader.replication.throttled.replicas` name; `None` for any number.
    fn leader_rate(&self) -> Option<u64> {
        None
    }

    /// The cap on messages and on a follower's `replica.fetch.max.bytes`, if the memory is limited.
    fn fetch_bytes_max(&self) -> Option<usize> {
        None
    }

    /// Whether this broker sends consumers to its followers (`replica.selector.class`).
    fn redirects_consumers(&self) -> bool;

    /// The disks of the log directories that are in service.
    fn disks(&self) -> Vec<Arc<Disk>> {
        Vec::new()
    }
}

/// State shared by all sessions.
#[derive(Debug)]
struct Context {
    me: BrokerId,
    hosted: Arc<dyn HostedPartitions>,
    throttle: Throttle,
}

impl Context {
    /// Whether the bytes that `follower` gets of the partition count against the leader's rate: the replica
    /// here is in `leader.replication.throttled.replicas`, and the follower is not in sync.
    fn is_throttled(&self, partition: &PartitionHandle, follower: BrokerId) -> bool {
        let named = &partition.log().config().leader_throttled_replicas;
        throttle::names(named, partition.partition().partition, self.me)
            && !partition.role().in_sync_replicas.contains(&follower)
    }

    /// Whether the leader's rate is used up, so that throttled followers must wait.
    fn is_exhausted(&self) -> bool {
        self.hosted.leader_rate().is_some_and(|rate| self.throttle.is_exhausted(rate, Instant::now()))
    }
}

impl HostedPartitions for ReplicaManager {
    fn hosted(&self, topic: TopicId, partition: PartitionId) -> Option<PartitionHandle> {
        // Whatever the reason, the follower retries a little later.
        self.partition(topic, partition).ok()
    }

    fn removed(&self, topic: TopicId, partition: PartitionId) -> Option<Arc<Log>> {
        self.removed.get((topic, partition))
    }

    fn request_scrub(&self, topic: TopicId, partition: PartitionId, epoch: LeaderEpoch) -> bool {
        self.requested_scrubs.request((topic, partition), epoch)
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        Self::broker_epoch(self)
    }

    fn image(&self) -> Arc<MetadataImage> {
        Self::image(self)
    }

    fn leader_rate(&self) -> Option<u64> {
        throttle::rate(&self.image(), self.node_id(), throttle::LEADER_RATE)
    }

    fn fetch_bytes_max(&self) -> Option<usize> {
        Some(PeerMemory::of(self.config.replication_buffer_bytes?, &self.image()).fetch_bytes())
    }

    fn redirects_consumers(&self) -> bool {
        self.config.properties.contains_key("replica.selector.class")
    }

    fn disks(&self) -> Vec<Arc<Disk>> {
        let dirs = self.log_dirs();
        let in_service =
            dirs.disks().iter().zip(dirs.statuses()).filter(|(_, status)| status.failure.is_none());
        in_service.map(|(disk, _)| Arc::clone(disk)).collect()
    }
}

/// The gRPC service of a leader broker. Clones share their sessions.
#[derive(Clone, Debug)]
pub struct ReplicaService {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    identity: NodeIdentity,
    ping_response: watch::Sender<pb::PingResponse>,
    context: Arc<Context>,
    shutdown: CancellationToken,
    sessions: Mutex<JoinSet<()>>,
}

impl ReplicaService {
    /// A service without sessions. Other brokers report this one if a ping has no response for
    /// `silence_timeout_ms`.
    pub fn new(
        identity: NodeIdentity,
        hosted: Arc<dyn HostedPartitions>,
        silence_timeout_ms: Option<u32>,
    ) -> Self {
        let context = Arc::new(Context { me: identity.node_id(), hosted, throttle: Throttle::new() });
        let shared = Shared {
            identity,
            ping_response: watch::Sender::new(pb::PingResponse {
                silence_timeout_ms: silence_timeout_ms.unwrap_or(0),
                ..Default::default()
            }),
            context,
            shutdown: CancellationToken::new(),
            sessions: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The response to pings, which the silence watch keeps current.
    pub(crate) fn ping_response(&self) -> watch::Sender<pb::PingResponse> {
        self.shared.ping_response.clone()
    }

    /// The gRPC service for the node's server.
    pub fn server(&self) -> ReplicationServer<Self> {
        let limit = TrafficClass::Bulk.limits().message_bytes_max;
        ReplicationServer::new(self.clone()).max_decoding_message_size(limit).max_encoding_message_size(limit)
    }

    /// Ends all streams in order, so that followers do not consider this broker dead, and rejects new ones.
    pub async fn stop(&self) {
        self.shared.shutdown.cancel();
        let sessions = std::mem::take(&mut *self.shared.sessions.lock());
        sessions.join_all().await;
    }
}

/// Checks the follower's identity and limits.
fn check_opening(
    identity: &NodeIdentity,
    peer: LinkPeer,
    request: Option<&pb::FetchRequest>,
) -> Result<(BrokerId, usize), Status> {
    let Some(opening) = request.and_then(|request| request.opening.as_ref()) else {
        return Err(Status::invalid_argument("the first message does not open the stream"));
    };
    let from = identity.admit_node(peer, &opening.cluster_id, opening.from_broker)?;
    match u64::try_from(opening.to_broker) {
        Ok(_) if opening.to_broker == identity.node_id().0 => {}
        Ok(to) => return Err(status::wrong_node(to, identity.node_id())),
        Err(_) => return Err(Status::invalid_argument(format!("{} is not a node id", opening.to_broker))),
    }
    let bytes_max = usize::try_from(opening.partition_bytes_max).unwrap_or(usize::MAX);
    Ok((from, bytes_max.max(1)))
}

/// The leader epochs of the partitions of which both brokers have a replica.
fn shared_leader_epochs(image: &MetadataImage, brokers: [BrokerId; 2]) -> Vec<pb::PartitionLeaderEpoch> {
    let mut listed = Vec::new();
    for (topic, id, partition) in image.topics.partitions() {
        if brokers.iter().all(|broker| partition.replicas.contains(broker)) {
            listed.push(pb::PartitionLeaderEpoch {
                topic_id: Bytes::copy_from_slice(&topic.id.0),
                partition_id: id.0,
                leader_epoch: partition.leader_epoch.0,
            });
        }
    }
    listed
}

#[tonic::async_trait]
impl Replication for ReplicaService {
    type FetchStream = ReceiverStream<Result<pb::FetchResponse, Status>>;

    async fn fetch(
        &self,
        request: Request<Streaming<pb::FetchRequest>>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let (peer, mut requests) = LinkPeer::split(request);
        let first = requests.message().await?;
        let (follower, partition_bytes_max) = check_opening(&self.shared.identity, peer, first.as_ref())?;
        let (responses, receiver) = mpsc::channel(RESPONSES_WAITING_MAX);
        let first = first.unwrap_or_default();
        let credits = first.opening.as_ref().map_or(0, |opening| opening.credits);
        let context = Arc::clone(&self.shared.context);
        let session = FollowerSession::new(context, follower, partition_bytes_max, credits, responses);
        let task = session.run(first, requests, self.shared.shutdown.clone());
        let mut sessions = self.shared.sessions.lock();
        while sessions.try_join_next().is_some() {}
        sessions.spawn(task);
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn ping(&self, request: Request<pb::PingRequest>) -> Result<Response<pb::PingResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let me = self.shared.identity.node_id();
        if let Some(other) = request.to_broker.filter(|id| *id != me.0) {
            return Err(klamm_rpc::status::wrong_node(other.unsigned_abs().into(), me));
        }
        Ok(Response::new(pb::PingResponse { needs_hand_over: true, ..*self.shared.ping_response.borrow() }))
    }

    async fn hand_over(
        &self,
        request: Request<pb::HandOverRequest>,
    ) -> Result<Response<pb::HandOverResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        let successor = self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let elected = request.partitions.iter().filter_map(|one| {
            let epoch = LeaderEpoch(one.leader_epoch);
            let topic = one.topic_id.as_ref().try_into().ok().map(TopicId);
            let partition =
                topic.and_then(|topic| self.shared.context.hosted.hosted(topic, PartitionId(one.partition)));
            Some((partition?, epoch))
        });
        until_drained(successor, elected.collect()).await;
        Ok(Response::new(pb::HandOverResponse { drained: (0..).take(request.partitions.len()).collect() }))
    }

    async fn cleaned_offsets(
        &self,
        request: Request<pb::CleanedOffsetsRequest>,
    ) -> Result<Response<pb::CleanedOffsetsResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let Context { me, hosted, .. } = &*self.shared.context;
        logs::cleaned_offsets(*me, hosted.as_ref(), &request).map(Response::new)
    }

    async fn list_leader_epochs(
        &self,
        request: Request<pb::ListLeaderEpochsRequest>,
    ) -> Result<Response<pb::ListLeaderEpochsResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        let caller = self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let Context { me, hosted, .. } = &*self.shared.context;
        let broker_epoch = hosted.broker_epoch().0;
        let image = hosted.image();
        let metadata_offset = image.provenance.last_offset.0;
        let mut partitions = Vec::new();
        if request.known_offset != Some(metadata_offset) {
            // This thread also answers pings, and there may be a great many partitions.
            let brokers = [caller, *me];
            let listed = run_blocking(move || shared_leader_epochs(&image, brokers)).await;
            partitions = listed.map_err(|error| Status::internal(error.to_string()))?;
        }
        Ok(Response::new(pb::ListLeaderEpochsResponse { broker_epoch, metadata_offset, partitions }))
    }

    async fn read_range(
        &self,
        request: Request<pb::ReadRangeRequest>,
    ) -> Result<Response<pb::ReadRangeResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        logs::read_range(self.shared.context.hosted.as_ref(), &request).await.map(Response::new)
    }

    async fn check_logs(
        &self,
        request: Request<pb::CheckLogsRequest>,
    ) -> Result<Response<pb::CheckLogsResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let Context { me, hosted, .. } = &*self.shared.context;
        logs::check_logs(*me, hosted.as_ref(), &request).map(Response::new)
    }

    async fn measure_disks(
        &self,
        request: Request<pb::MeasureDisksRequest>,
    ) -> Result<Response<pb::MeasureDisksResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let disks = self.shared.context.hosted.disks();
        let latencies = disks.into_iter().map(Disk::latency_micros);
        let sync_micros = futures_util::future::join_all(latencies).await.into_iter().max().unwrap_or(0);
        Ok(Response::new(pb::MeasureDisksResponse { sync_micros, carried_rate: Some(0) }))
    }

    async fn measure_lags(
        &self,
        request: Request<pb::MeasureLagsRequest>,
    ) -> Result<Response<pb::MeasureLagsResponse>, Status> {
        let (peer, request) = LinkPeer::split(request);
        self.shared.identity.admit_node(peer, &request.cluster_id, request.from_broker)?;
        let (mut indexes, mut replicas) = (Vec::new(), Vec::new());
        for (index, asked) in (0_u32..).zip(&request.offsets) {
            let Ok(topic) = <[u8; 16]>::try_from(&asked.topic_id[..]) else {
                return Err(Status::invalid_argument("a topic id has 16 bytes"));
            };
            if let Some(replica) =
                self.shared.context.hosted.hosted(TopicId(topic), PartitionId(asked.partition))
            {
                indexes.push(index);
                replicas.push((replica, Offset(asked.offset)));
            }
        }
        let lags = indexes.into_iter().zip(measure_lags(replicas, request.skips_ages).await);
        let lags = lags.map(|(index, MeasuredLag { records, deleted_records, millis })| pb::MeasuredLag {
            index,
            records,
            millis,
            deleted_records,
        });
        let lags = lags.collect();
        Ok(Response::new(pb::MeasureLagsResponse { lags }))
    }
}
