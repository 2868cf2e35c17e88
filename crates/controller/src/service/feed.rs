//! The metadata feed: streams committed metadata from an offset on.
//!
//! Every controller with contact to the quorum serves it. Events are created only as fast as the follower
//! reads them. If the log no longer has what a follower needs next, it gets a snapshot of the newest image.
//! So does one that starts from nothing, unless the history is short.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use klamm_metadata::{HistoryPosition, MetadataImage, SnapshotWriter};
use klamm_pb::metadata::v1 as pb;
use klamm_rpc::LinkPeer;
use klamm_rpc::stubs::metadata::v1::metadata_feed_server::MetadataFeed;
use openraft::raft::ReadPolicy;
use openraft::{Instant as _, RaftLogReader as _};
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::restore::position_of;
use super::{DeadLeader, LastContact, ServiceDependencies};
use crate::raft::{Entry, EntryPayload, LogReader, Raft, SnapshotStore, WatchReceiver as _};
use crate::status::ControllerStatus;

/// How many events may be queued for sending.
const EVENTS_AHEAD: usize = 4;
/// The default maximum size of an event in bytes.
const EVENT_BYTES_DEFAULT: usize = 1 << 20;
/// A follower without metadata replays at most this many records, so that its start does not grow with the history.
const REPLAYED_RECORDS_MAX: u64 = 10_000;
/// The time without events after which a keep-alive is sent.
const IDLE: Duration = Duration::from_millis(500);
/// The time after which a controller without contact to the quorum ends a stream. The broker that reads the
/// stream may have been fenced, and its clients wait until it learns that from another controller.
const IDLE_WITHOUT_CONTACT: Duration = Duration::from_millis(100);

type Event = pb::follow_event::Event;

pub(super) struct FeedService {
    dependencies: Arc<ServiceDependencies>,
}

impl FeedService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies }
    }
}

#[tonic::async_trait]
impl MetadataFeed for FeedService {
    type FollowStream = Pin<Box<dyn Stream<Item = Result<pb::FollowEvent, Status>> + Send>>;

    async fn follow(
        &self,
        request: Request<pb::FollowRequest>,
    ) -> Result<Response<Self::FollowStream>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.identity.admit_follower(peer, &message)?;
        let from = u64::try_from(message.from_offset).map_err(|_| {
            Status::invalid_argument(format!("{} is not a valid offset", message.from_offset))
        })?;
        let position = position_of(message.position.as_ref())?;
        let dependencies = &self.dependencies;
        if !dependencies.status.borrow().is_ready {
            return Err(Status::unavailable("this controller has not caught up yet"));
        }
        let (events, stream) = mpsc::channel(EVENTS_AHEAD);
        let bytes_max = usize::try_from(message.event_bytes_max).ok().filter(|bytes| *bytes > 0);
        let feed = Feed {
            committed: dependencies.committed.clone(),
            reader: dependencies.reader.clone(),
            snapshots: Arc::clone(&dependencies.snapshots),
            quorum: QuorumContact {
                raft: dependencies.raft.clone(),
                status: dependencies.status.clone(),
                contact: Arc::clone(&dependencies.contact),
                dead_leader: Arc::clone(&dependencies.dead_leader),
                lease: dependencies.lease,
            },
            events,
            bytes_max: bytes_max.unwrap_or(EVENT_BYTES_DEFAULT),
            next: from,
            position,
        };
        tokio::spawn(feed.run(message.previous_epoch, dependencies.shutdown.clone()));
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }
}

/// Checks whether this controller is still in contact with the quorum, and so knows what is committed.
struct QuorumContact {
    raft: Raft,
    status: watch::Receiver<ControllerStatus>,
    contact: Arc<LastContact>,
    dead_leader: Arc<DeadLeader>,
    lease: Duration,
}

impl QuorumContact {
    /// Whether a majority confirms that this is the active controller. Then it has everything that was
    /// committed before.
    async fn is_confirmed(&self) -> bool {
        self.status.borrow().is_active && self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.is_ok()
    }

    fn has_contact(&self) -> bool {
        if self.status.borrow().is_active {
            return true;
        }
        let metrics = self.raft.metrics();
        let acked = metrics.borrow_watched().last_quorum_acked;
        let acked = acked.is_some_and(|acked| acked.elapsed() <= self.lease);
        // Only an append that arrived after this node last suspected the leader counts. A leader that has
        // lost its link to this node goes on with the other voters, and fences this node's broker.
        acked || (self.contact.is_within(self.lease) && self.contact.is_after(&self.dead_leader.suspected))
    }
}

/// The stream to one follower.
struct Feed {
    committed: watch::Receiver<MetadataImage>,
    reader: LogReader,
    snapshots: Arc<SnapshotStore>,
    quorum: QuorumContact,
    events: mpsc::Sender<Result<pb::FollowEvent, Status>>,
    bytes_max: usize,
    /// The next offset to send.
    next: u64,
    /// The newest metadata that the follower has ever applied.
    position: Option<HistoryPosition>,
}

/// The follower has disconnected.
struct Disconnected;

impl Feed {
    async fn run(mut self, previous_epoch: i64, shutdown: CancellationToken) {
        let events = self.events.clone();
        let end = tokio::select! {
            Err(end) = self.feed(previous_epoch) => end,
            () = shutdown.cancelled() => Some(Status::unavailable("the controller shuts down")),
            () = events.closed() => None,
        };
        if let Some(end) = end {
            let _ = events.send(Err(end)).await;
        }
    }

    /// Sends events until the stream ends. Returns the status for the follower if it is still connected.
    async fn feed(&mut self, previous_epoch: i64) -> Result<std::convert::Infallible, Option<Status>> {
        self.until_committed().await?;
        if (self.next == 0 && self.is_history_long()) || !self.has_same_history(previous_epoch).await {
            self.send_snapshot().await.map_err(|Disconnected| None)?;
        }
        if self.next >= self.committed_end() {
            // Confirm at once to a follower that it is up to date.
            self.send_idle().await.map_err(|Disconnected| None)?;
        }
        loop {
            let end = self.committed_end();
            if self.next >= end {
                self.wait().await?;
                continue;
            }
            match self.reader.limited_get_log_entries(self.next, end).await {
                Ok(entries) => self.send_entries(entries, end).await?,
                // The log has been purged up to a later offset.
                Err(_) if !self.is_in_log(self.next) => {
                    self.send_snapshot().await.map_err(|Disconnected| None)?;
                }
                Err(error) => {
                    tracing::error!(%error, offset = self.next, "cannot read the metadata log");
                    return Err(Some(Status::internal("the metadata log cannot be read")));
                }
            }
        }
    }

    fn is_history_long(&self) -> bool {
        let committed = self.committed.borrow();
        committed.history.timelines().map(|timeline| timeline.records).fold(0, u64::saturating_add)
            > REPLAYED_RECORDS_MAX
    }

    fn committed_end(&self) -> u64 {
        self.committed.borrow().provenance.last_offset.next().0.cast_unsigned()
    }

    /// If a follower is ahead of this controller, waits to catch up. If even the active controller does not
    /// have these entries, the follower's history has diverged from the quorum's.
    async fn until_committed(&mut self) -> Result<(), Option<Status>> {
        while self.is_behind() {
            if self.quorum.is_confirmed().await && self.is_behind() {
                let committed_end_offset = self.committed_end().cast_signed();
                tracing::warn!(
                    committed_end_offset,
                    applied_end_offset = self.next,
                    "a node has applied metadata that the quorum does not have; were the controllers' disks restored from an older copy?"
                );
                let behind = Event::Behind(pb::FeedBehind { committed_end_offset });
                self.send(behind).await.map_err(|Disconnected| None)?;
                return Err(Some(Status::data_loss("the quorum has lost committed metadata")));
            }
            if !self.committed.borrow().history.includes(self.position) {
                // The follower's other calls are rejected too, so they cannot lead it to the active
                // controller.
                let leader = self.quorum.status.borrow().leader.clone();
                return Err(Some(klamm_rpc::status::not_active_controller(leader.as_ref())));
            }
            self.wait().await?;
        }
        Ok(())
    }

    fn is_behind(&self) -> bool {
        self.committed_end() < self.next || !self.committed.borrow().history.includes(self.position)
    }

    /// Whether the follower's last entry before `next` is the one that the quorum committed. If unknown,
    /// false.
    async fn has_same_history(&mut self, previous_epoch: i64) -> bool {
        let Some(previous) = self.next.checked_sub(1) else { return true };
        if self.committed.borrow().history.restored_at().is_some_and(|at| previous < at.0.cast_unsigned()) {
            return false;
        }
        let provenance = self.committed.borrow().provenance;
        let known = if provenance.last_offset.0.cast_unsigned() == previous {
            Some(provenance.last_epoch)
        } else {
            let entry = self.reader.limited_get_log_entries(previous, self.next).await;
            let entry = entry.ok().and_then(|entries| entries.into_iter().next());
            let snapshot = self.snapshots.current().and_then(|snapshot| snapshot.meta.last_log_id);
            let term = entry.map(|entry| entry.log_id).or(snapshot).filter(|log_id| log_id.index == previous);
            term.map(|log_id| log_id.leader_id.term.cast_signed())
        };
        known == Some(previous_epoch)
    }

    /// Whether the entry is still in the log.
    fn is_in_log(&self, index: u64) -> bool {
        self.reader.first_index().is_some_and(|first| first <= index)
    }

    /// Waits for new entries, and sends keep-alives meanwhile.
    async fn wait(&mut self) -> Result<(), Option<Status>> {
        let idle = if self.quorum.has_contact() { IDLE } else { IDLE_WITHOUT_CONTACT };
        match tokio::time::timeout(idle, self.committed.changed()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Some(Status::unavailable("the controller has stopped"))),
            Err(_) if self.quorum.has_contact() => self.send_idle().await.map_err(|Disconnected| None),
            Err(_) => Err(Some(Status::unavailable("this controller has no contact with the quorum"))),
        }
    }

    async fn send_idle(&self) -> Result<(), Disconnected> {
        let committed_end_offset = self.committed_end().cast_signed();
        self.send(Event::Idle(pb::FeedIdle { committed_end_offset })).await
    }

    async fn send(&self, event: Event) -> Result<(), Disconnected> {
        self.events.send(Ok(pb::FollowEvent { event: Some(event) })).await.map_err(|_| Disconnected)
    }

    async fn send_entries(&mut self, entries: Vec<Entry>, end: u64) -> Result<(), Option<Status>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for entry in entries {
            let index = entry.log_id.index;
            let entry = committed_entry(entry).map_err(|error| {
                tracing::error!(%error, index, "cannot decode a committed metadata entry");
                Some(Status::internal("the metadata log cannot be decoded"))
            })?;
            let len = entry.encoded_len();
            if !batch.is_empty() && bytes + len > self.bytes_max {
                self.send_batch(std::mem::take(&mut batch), end).await.map_err(|Disconnected| None)?;
                bytes = 0;
            }
            bytes += len;
            batch.push(entry);
            self.next = index + 1;
        }
        self.send_batch(batch, end).await.map_err(|Disconnected| None)
    }

    async fn send_batch(&self, entries: Vec<pb::CommittedEntry>, end: u64) -> Result<(), Disconnected> {
        if entries.is_empty() {
            return Ok(());
        }
        let committed_end_offset = end.cast_signed();
        self.send(Event::Entries(pb::CommittedEntries { entries, committed_end_offset })).await
    }

    /// Sends the newest image in parts and continues after it.
    async fn send_snapshot(&mut self) -> Result<(), Disconnected> {
        let image = self.committed.borrow().clone();
        self.next = image.provenance.last_offset.next().0.cast_unsigned();
        let (parts, mut encoded) = mpsc::channel(2);
        tokio::task::spawn_blocking(move || {
            for part in SnapshotWriter::new(&image).parts() {
                if parts.blocking_send(part).is_err() {
                    return;
                }
            }
        });
        while let Some(part) = encoded.recv().await {
            // The part was just encoded, so it can be decoded.
            let part = pb::SnapshotPart::decode(part).map_err(|_| Disconnected)?;
            self.send(Event::Snapshot(part)).await?;
        }
        Ok(())
    }
}

fn committed_entry(entry: Entry) -> Result<pb::CommittedEntry, prost::DecodeError> {
    let batch = match entry.payload {
        EntryPayload::Normal(records) => Some(pb::RecordBatch::decode(records.0)?),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    };
    let log_id = entry.log_id;
    Ok(pb::CommittedEntry {
        offset: log_id.index.cast_signed(),
        epoch: log_id.leader_id.term.cast_signed(),
        batch,
    })
}
