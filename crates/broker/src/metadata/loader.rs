//! Follows the metadata feed of a controller.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::{MetadataImage, SnapshotWriter};
use klamm_pb::controller::v1::RestoreRequest;
use klamm_pb::metadata::v1 as pb;
use klamm_rpc::stubs::metadata::v1::metadata_feed_client::MetadataFeedClient;
use klamm_rpc::{Deadline, KnownQuorum, LogLimiter, NodeAddress, RpcError, TrafficClass};
use klamm_types::{Backoff, Offset};
use tokio::time::Instant;
use tonic::Streaming;
use tonic::transport::Channel;
use tracing::{debug, error, info, warn};

use super::feed::{Feed, FeedError, Step};
use super::{ImageStore, MetadataCache, MetadataPublisher};
use crate::blocking::run_blocking;
use crate::controller::client::{ControllerClient, ControllerError};

/// How long opening the stream may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stream may be silent before it is closed. A live controller with contact to the quorum sends a
/// message twice a second.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How long other controllers are preferred to one that could not serve the feed.
const AVOIDED_FOR: Duration = Duration::from_secs(3);
/// The maximum size of an event in bytes; a larger entry is sent alone.
const EVENT_BYTES_MAX: u32 = 4 << 20;
/// The minimum time between two log lines about the followed controller. It can change in quick succession
/// while controllers stop or have no quorum.
const FOLLOWED_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between two log lines about controllers of another quorum.
const FOREIGN_INTERVAL: Duration = Duration::from_secs(30);
/// How long one attempt to return lost metadata may take. The next one continues its work.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);
/// How many records are replayed without a change of thread: some tens of microseconds of work.
const INLINE_RECORDS_MAX: usize = 64;

/// The metadata cannot be decoded or applied. The node must stop, or it would serve wrong metadata.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply the metadata after offset {applied}: {source}")]
pub struct LoaderFault {
    /// The last offset that was applied.
    pub applied: Offset,
    /// The error of the next entry.
    pub source: FeedError,
}

/// Follows the active controller's metadata feed from the cache's offset on, replays it, and calls the
/// publishers.
///
/// If the stream breaks, it is opened again to the current active controller, from the offset reached.
#[derive(Debug)]
pub struct MetadataLoader {
    client: ControllerClient,
    follower: Follower,
}

/// The state of following the feed.
#[derive(Debug)]
struct Follower {
    /// The quorum that this node belongs to.
    quorum: KnownQuorum,
    cache: Arc<MetadataCache>,
    feed: Feed,
    publishers: Vec<Box<dyn MetadataPublisher>>,
    store: Option<Arc<ImageStore>>,
    /// Whether the quorum has lost the last entry that was applied here.
    needs_snapshot: bool,
    /// The last controller that was logged.
    logged_address: Option<NodeAddress>,
    budget: LogLimiter,
    /// Limits the log lines about controllers of another quorum.
    foreign: LogLimiter,
}

enum Ended {
    /// The stream has ended or failed.
    Broken(RpcError),
    /// The stream had an invalid event.
    Invalid(FeedError),
    /// The active controller is elsewhere.
    Moved,
}

impl MetadataLoader {
    /// A loader that continues from the state of `cache`.
    pub fn new(client: ControllerClient, cache: Arc<MetadataCache>) -> Self {
        let feed = Feed::new(cache.image());
        let budget = LogLimiter::new(FOLLOWED_LOG_INTERVAL);
        let foreign = LogLimiter::new(FOREIGN_INTERVAL);
        let quorum = client.identity().quorum().clone();
        Self {
            client,
            follower: Follower {
                quorum,
                cache,
                feed,
                publishers: Vec::new(),
                store: None,
                needs_snapshot: false,
                logged_address: None,
                budget,
                foreign,
            },
        }
    }

    /// Adds a publisher after those that the loader has.
    #[must_use]
    pub fn with_publisher(mut self, publisher: impl MetadataPublisher) -> Self {
        self.add_publisher(publisher);
        self
    }

    pub(crate) fn add_publisher(&mut self, publisher: impl MetadataPublisher) {
        self.follower.publishers.push(Box::new(publisher));
    }

    /// Makes the loader pass each image to `store`, and return the newest one to a quorum that has lost it.
    #[must_use]
    pub(crate) fn with_store(mut self, store: Arc<ImageStore>) -> Self {
        self.follower.store = Some(store);
        self
    }

    /// Follows until `shutdown` completes.
    pub async fn run(self, shutdown: impl Future<Output = ()>) -> Result<(), LoaderFault> {
        tokio::select! {
            biased;
            () = shutdown => Ok(()),
            fault = self.follow() => Err(fault),
        }
    }

    async fn follow(self) -> LoaderFault {
        let Self { client, mut follower } = self;
        let mut backoff = client.backoff();
        // Any controller serves the feed. A broker that is cut off from the active one must learn from
        // another that it is fenced, although that one sends the broker's heartbeats back to the active one.
        let mut failures: Vec<(Instant, NodeAddress)> = Vec::new();
        loop {
            failures.retain(|(at, _)| at.elapsed() < AVOIDED_FOR);
            let avoided: Vec<_> = failures.iter().map(|(_, address)| address.clone()).collect();
            let (address, channel) = match client.target_other_than(&avoided) {
                Ok(target) => target,
                Err(error) => {
                    debug!(%error, "no controller to follow");
                    tokio::time::sleep(backoff.next_pause()).await;
                    continue;
                }
            };
            let (back, ended) = follower.follow_one(&client, &address, channel, &mut backoff).await;
            follower = back;
            let applied = follower.feed.provenance().last_offset;
            let ended = match ended {
                Ended::Invalid(error @ FeedError::QuorumWentBack { .. }) => {
                    follower.restore(&client, error).await.map_or_else(Ended::Invalid, |()| Ended::Moved)
                }
                other => other,
            };
            match ended {
                Ended::Invalid(source) if source.is_fatal() => {
                    error!(%applied, error = %source, "cannot apply the metadata; the broker stops");
                    return LoaderFault { applied, source };
                }
                Ended::Invalid(error) => {
                    warn!(controller = %address, %applied, %error, "invalid metadata feed; trying another controller");
                    client.on_failure(&address, &RpcError::Failed { message: error.to_string() });
                }
                Ended::Broken(error @ RpcError::ForeignQuorum { .. }) => {
                    if let Some(held_back) = follower.foreign.take() {
                        warn!(
                            controller = %address, %error, held_back,
                            "refusing the metadata of this controller; this passes while a quorum is being replaced. If it lasts, restore the metadata that this broker has applied; or, to start the broker without its records, move its partitions' directories away and remove meta.properties"
                        );
                    }
                    client.on_failure(&address, &error);
                }
                Ended::Broken(error) => {
                    debug!(controller = %address, %applied, %error, "metadata feed ended");
                    client.on_failure(&address, &error);
                    let is_cut = matches!(
                        error,
                        RpcError::Unreachable { .. } | RpcError::Lost { .. } | RpcError::TimedOut
                    );
                    failures.extend(is_cut.then(|| (Instant::now(), address)));
                }
                Ended::Moved => {
                    debug!(controller = %address, %applied, "metadata feed moves to the active controller");
                    failures.clear();
                    continue;
                }
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}

impl Follower {
    /// Follows one stream to its end.
    async fn follow_one(
        mut self,
        client: &ControllerClient,
        address: &NodeAddress,
        channel: Channel,
        backoff: &mut Backoff,
    ) -> (Self, Ended) {
        let mut active = client.active_changes();
        let mut stream = match active.unless_away_from(address, self.open(client, channel)).await {
            Some(Ok(stream)) => stream,
            Some(Err(error)) => return (self, Ended::Broken(error)),
            None => return (self, Ended::Moved),
        };
        self.feed.on_reconnected();
        let mut is_new = true;
        loop {
            let event = tokio::select! {
                biased;
                () = active.away_from(address) => return (self, Ended::Moved),
                event = tokio::time::timeout(SILENCE_MAX, stream.message()) => event,
            };
            let event = match event {
                Err(_) => return (self, Ended::Broken(RpcError::TimedOut)),
                Ok(Ok(Some(event))) => event,
                Ok(Ok(None)) => {
                    let reason = "the controller ended the stream".to_owned();
                    return (self, Ended::Broken(RpcError::Lost { reason }));
                }
                Ok(Err(status)) => return (self, Ended::Broken(status.into())),
            };
            if std::mem::take(&mut is_new) {
                backoff.reset();
                debug!(controller = %address, "metadata feed started");
            }
            self.log_followed(address);
            let (back, outcome) = self.take(event).await;
            self = back;
            if let Err(error) = outcome {
                return (self, Ended::Invalid(error));
            }
        }
    }

    /// Sends the newest image to a quorum that has lost it. Returns `went_back`, the feed's error, if that is
    /// impossible. After `Ok` the feed is tried again.
    async fn restore(&mut self, client: &ControllerClient, went_back: FeedError) -> Result<(), FeedError> {
        let newest = self.store.as_ref().map(|store| store.newest());
        let Some(image) = newest.filter(|image| image.history.position().is_some()) else {
            return Err(went_back);
        };
        let applied = image.provenance.last_offset;
        warn!(%applied, "the controllers have lost metadata that this broker has; sending it to them");
        self.needs_snapshot = true;
        let parts = run_blocking(move || SnapshotWriter::new(&image).parts().collect()).await;
        let Ok(parts) = parts else { return Err(went_back) };
        match client.call(RestoreRequest { caller: None, parts }, RESTORE_TIMEOUT).await {
            Ok(()) => {}
            Err(ControllerError::Rejected { message, .. }) => {
                return Err(FeedError::RestoreRefused { reason: message });
            }
            Err(ControllerError::Impossible(error)) => {
                error!(%error, "cannot send the lost metadata; use `klamm quorum recover --config FILE`");
                return Err(went_back);
            }
            Err(error) => warn!(%error, "cannot send the lost metadata; will retry"),
        }
        Ok(())
    }

    /// Binds the node to the quorum of `image`.
    fn bind_quorum(&self, image: &MetadataImage) -> Result<(), FeedError> {
        let Some(quorum) = image.quorum_id.filter(|quorum| self.quorum.get() != Some(*quorum)) else {
            return Ok(());
        };
        let replaced = image.history.replaced_quorums();
        self.quorum.bind_or_switch(quorum, &replaced).map_err(|foreign| {
            match replaced.contains(&foreign.known) {
                true => FeedError::QuorumReplaced(foreign),
                false => FeedError::Quorum(foreign),
            }
        })
    }

    /// Logs the controller that is followed if it has changed. If the log limit suppresses this, a later
    /// event of the stream logs it.
    fn log_followed(&mut self, address: &NodeAddress) {
        if self.logged_address.as_ref() == Some(address) {
            return;
        }
        if let Some(held_back) = self.budget.take() {
            let applied = self.feed.provenance().last_offset;
            info!(controller = %address, %applied, held_back, "following the metadata");
            self.logged_address = Some(address.clone());
        }
    }

    async fn open(
        &self,
        client: &ControllerClient,
        channel: Channel,
    ) -> Result<Streaming<pb::FollowEvent>, RpcError> {
        let provenance = self.feed.provenance();
        let request = pb::FollowRequest {
            from_offset: provenance.last_offset.next().0,
            previous_epoch: if self.needs_snapshot { -1 } else { provenance.last_epoch },
            event_bytes_max: EVENT_BYTES_MAX,
            ..client.identity().follow_request()
        };
        let bytes_max = TrafficClass::Control.limits().message_bytes_max;
        let mut feed = MetadataFeedClient::new(channel).max_decoding_message_size(bytes_max);
        // The request has no timeout, since the stream is long-lived.
        Deadline::after(OPEN_TIMEOUT).run(feed.follow(request)).await
    }

    /// Handles one event, and calls the publishers if it completes a step.
    async fn take(mut self, event: pb::FollowEvent) -> (Self, Result<(), FeedError>) {
        let (feed, outcome) = replay(self.feed, event).await;
        self.feed = feed;
        let step = match outcome {
            Ok(Some(step)) => step,
            Ok(None) => return (self, Ok(())),
            Err(error) => return (self, Err(error)),
        };
        // Check this first: another quorum's metadata would make the broker delete its partitions.
        if let Err(foreign) = self.bind_quorum(&step.image) {
            return (self, Err(foreign));
        }
        self.needs_snapshot = false;
        if let Some(store) = &self.store {
            store.on_step(&step);
            if step.delta.created_topics().count() > 0 {
                store.write_for_new_topic().await;
            }
        }
        self.cache.publish(Arc::clone(&step.image));
        for publisher in &mut self.publishers {
            publisher.publish(&step.delta, &step.image).await;
        }
        self.cache.on_applied(step.image.provenance.last_offset);
        (self, Ok(()))
    }
}

/// Replays `event`; a large one on a blocking thread.
async fn replay(mut feed: Feed, event: pb::FollowEvent) -> (Feed, Result<Option<Step>, FeedError>) {
    if records(&event) <= INLINE_RECORDS_MAX {
        let outcome = feed.on_event(event);
        return (feed, outcome);
    }
    let replayed = run_blocking(move || {
        let outcome = feed.on_event(event);
        (feed, outcome)
    });
    match replayed.await {
        Ok(replayed) => replayed,
        Err(failed) => match failed.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is going down, and this task with it.
            Err(_) => std::future::pending().await,
        },
    }
}

/// How many records an event applies. The end of a snapshot applies all of its records.
fn records(event: &pb::FollowEvent) -> usize {
    use pb::follow_event::Event;
    use pb::snapshot_part::Part;
    match &event.event {
        Some(Event::Entries(entries)) => {
            entries.entries.iter().filter_map(|entry| Some(entry.batch.as_ref()?.records.len())).sum()
        }
        Some(Event::Snapshot(part)) => match &part.part {
            Some(Part::Chunk(chunk)) => chunk.records.len(),
            Some(Part::Trailer(_)) => usize::MAX,
            Some(Part::Header(_)) | None => 0,
        },
        Some(Event::Idle(_) | Event::Behind(_)) | None => 0,
    }
}

#[cfg(test)]
#[path = "loader_test.rs"]
mod tests;
