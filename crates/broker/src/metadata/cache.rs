//! The newest metadata image, shared by all parts of this node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use klamm_metadata::MetadataImage;
use klamm_rpc::Deadline;
use klamm_types::{BrokerEpoch, BrokerId, Offset};
use tokio::sync::watch;
use tokio::time::Instant;

use super::recently_fenced::RecentlyFenced;
use super::suspected_brokers::SuspectedBrokers;

/// The requested metadata offset was not applied in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the metadata is applied up to {applied}, not yet to {wanted}")]
pub struct NotApplied {
    /// The last offset that is applied.
    pub applied: Offset,
    /// The requested offset.
    pub wanted: Offset,
}

/// The metadata that this broker has received. Reading takes no lock.
///
/// The image may be ahead of [`applied_offset`](Self::applied_offset): the replicas of this broker may not
/// have applied it yet.
#[derive(Debug)]
pub struct MetadataCache {
    image: ArcSwap<MetadataImage>,
    applied: watch::Sender<Offset>,
    suspected_brokers: SuspectedBrokers,
    recently_fenced: RecentlyFenced,
}

impl Default for MetadataCache {
    fn default() -> Self {
        Self::new()
    }
}

impl MetadataCache {
    pub fn new() -> Self {
        Self::starting_with(MetadataImage::empty())
    }

    /// A cache that starts with an image, all of which counts as applied.
    pub fn starting_with(image: MetadataImage) -> Self {
        let applied = watch::Sender::new(image.provenance.last_offset);
        Self {
            image: ArcSwap::from_pointee(image),
            applied,
            suspected_brokers: SuspectedBrokers::default(),
            recently_fenced: RecentlyFenced::default(),
        }
    }

    /// The newest image. For a consistent view, call this once and use the result.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.image.load_full()
    }

    /// Whether any client quota is set. Unlike [`image`](Self::image), it writes to no memory that threads
    /// share.
    pub fn has_quotas(&self) -> bool {
        self.image.load().configs.has_quotas()
    }

    /// The last offset of the metadata log that all parts of this node have applied; -1 for none.
    pub fn applied_offset(&self) -> Offset {
        *self.applied.borrow()
    }

    /// Waits until everything up to `offset` (inclusive) is applied.
    pub async fn wait_for(&self, offset: Offset, deadline: Deadline) -> Result<(), NotApplied> {
        let mut applied = self.applied.subscribe();
        let reached = applied.wait_for(|applied| *applied >= offset);
        match tokio::time::timeout_at(deadline.instant(), reached).await {
            Ok(Ok(_)) => Ok(()),
            // The sender lives as long as `self`, so this can only be the timeout.
            Ok(Err(_)) | Err(_) => Err(NotApplied { applied: self.applied_offset(), wanted: offset }),
        }
    }

    /// Waits until an image that satisfies `condition` is applied, and returns it.
    pub async fn wait_until(
        &self,
        mut condition: impl FnMut(&MetadataImage) -> bool,
        deadline: Deadline,
    ) -> Result<Arc<MetadataImage>, NotApplied> {
        let mut applied = self.applied.subscribe();
        loop {
            let seen = *applied.borrow_and_update();
            let image = self.image();
            if image.provenance.last_offset <= seen && condition(&image) {
                return Ok(image);
            }
            let changed = tokio::time::timeout_at(deadline.instant(), applied.changed()).await;
            if !matches!(changed, Ok(Ok(()))) {
                return Err(NotApplied { applied: seen, wanted: seen.next() });
            }
        }
    }

    /// Waits until an entry after `offset` is applied. Returns the applied offset.
    pub async fn applied_past(&self, offset: Offset) -> Offset {
        let mut applied = self.applied.subscribe();
        match applied.wait_for(|applied| *applied > offset).await.map(|applied| *applied) {
            Ok(applied) => applied,
            // The sender lives as long as `self`.
            Err(_) => std::future::pending().await,
        }
    }

    /// Records that the stream from this epoch of `broker` broke. The broker may be dead, and then its
    /// leaderships will soon change.
    pub fn suspect(&self, broker: BrokerId, epoch: BrokerEpoch) {
        self.suspected_brokers.add(broker, epoch);
    }

    /// Records that this epoch of `broker` does not respond to pings, and may soon be fenced.
    pub(crate) fn suspect_silent(&self, broker: BrokerId, epoch: BrokerEpoch) {
        self.suspected_brokers.add_silent(broker, epoch);
    }

    /// The brokers that may be dead, and until when they are suspected. Excludes brokers that are fenced or
    /// have another epoch in the newest image.
    pub fn suspected_brokers(&self) -> BTreeMap<BrokerId, Instant> {
        self.suspected_brokers.in_image(&self.image())
    }

    /// Waits until the metadata shows whether `broker` is dead, or until the suspicion expires.
    pub async fn suspicion_resolved(&self, broker: BrokerId) {
        let mut applied = self.applied.subscribe();
        while let Some(until) = self.suspected_brokers().get(&broker) {
            // The sender lives as long as `self`. After the timeout, the next check finds no suspicion.
            drop(tokio::time::timeout_at(*until, applied.changed()).await);
        }
    }

    /// Brokers that were fenced while they served, within the last ten seconds, and have not come back.
    pub fn recently_fenced(&self) -> BTreeSet<BrokerId> {
        self.recently_fenced.in_image(&self.image())
    }

    /// Replaces the image; images come in order.
    pub(super) fn publish(&self, image: Arc<MetadataImage>) {
        self.recently_fenced.watch(&self.image(), &image);
        self.image.store(image);
    }

    /// Records that all parts have applied the metadata up to `offset`.
    pub(crate) fn on_applied(&self, offset: Offset) {
        self.applied.send_if_modified(|applied| applied.advance_to(offset));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use klamm_metadata::{
        BrokerChanged, BrokerRegistration, DirectoryId, IncarnationId, MetadataDelta, MetadataProvenance,
        MetadataRecord,
    };

    use super::*;
    use crate::metadata::SUSPICION_TIME;

    const BROKER: BrokerId = BrokerId(2);

    fn registration(epoch: i64) -> BrokerRegistration {
        BrokerRegistration {
            id: BROKER,
            epoch: BrokerEpoch(epoch),
            incarnation: IncarnationId([1; 16]),
            directory: DirectoryId([1; 16]),
            endpoints: Vec::new(),
            rack: None,
            features: Vec::new(),
            fenced: false,
            shutting_down: false,
            cordoned: false,
            heard_in: None,
        }
    }

    fn apply(cache: &MetadataCache, record: &MetadataRecord) {
        let image = cache.image();
        let last_offset = image.provenance.last_offset.next();
        let mut delta = MetadataDelta::new((*image).clone());
        delta.replay(record).unwrap();
        cache.publish(Arc::new(delta.apply(MetadataProvenance { last_offset, last_epoch: 1 })));
        cache.on_applied(last_offset);
    }

    fn cache() -> MetadataCache {
        let cache = MetadataCache::new();
        apply(&cache, &MetadataRecord::BrokerRegistered(registration(7)));
        cache
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspicion_ends_when_the_broker_is_fenced_or_registers_again() {
        let fenced = BrokerChanged { fenced: Some(true), ..BrokerChanged::of(&registration(7)) };
        for record in
            [MetadataRecord::BrokerChanged(fenced), MetadataRecord::BrokerRegistered(registration(8))]
        {
            let cache = cache();
            cache.suspect(BROKER, BrokerEpoch(7));
            let mut waiting = std::pin::pin!(cache.suspicion_resolved(BROKER));
            assert_eq!(waiting.as_mut().now_or_never(), None);
            assert!(cache.recently_fenced().is_empty());
            apply(&cache, &record);
            assert_eq!(waiting.now_or_never(), Some(()));
            assert!(cache.suspected_brokers().is_empty());
            let has_died = matches!(record, MetadataRecord::BrokerChanged(_));
            assert_eq!(cache.recently_fenced().contains(&BROKER), has_died);
            tokio::time::advance(Duration::from_secs(10)).await;
            assert!(cache.recently_fenced().is_empty());
        }
    }

    #[test]
    fn a_broker_that_left_in_an_orderly_way_or_came_back_is_not_lately_dead() {
        let leaving = BrokerChanged { shutting_down: Some(true), ..BrokerChanged::of(&registration(7)) };
        let fenced = BrokerChanged { fenced: Some(true), ..BrokerChanged::of(&registration(7)) };
        let left = cache();
        apply(&left, &MetadataRecord::BrokerChanged(leaving));
        apply(&left, &MetadataRecord::BrokerChanged(fenced));
        assert!(left.recently_fenced().is_empty());
        let back = cache();
        apply(&back, &MetadataRecord::BrokerChanged(fenced));
        assert!(!back.recently_fenced().is_empty());
        // It has started again, and has yet to catch up with the metadata.
        let registered = BrokerRegistration { fenced: true, ..registration(8) };
        apply(&back, &MetadataRecord::BrokerRegistered(registered));
        assert!(back.recently_fenced().contains(&BROKER));
        apply(&back, &MetadataRecord::BrokerRegistered(registration(9)));
        assert!(back.recently_fenced().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_suspicion_that_proves_wrong_ends_by_itself() {
        let cache = cache();
        cache.suspect(BROKER, BrokerEpoch(7));
        let begin = Instant::now();
        assert_eq!(cache.suspected_brokers(), BTreeMap::from([(BROKER, begin + SUSPICION_TIME)]));
        cache.suspicion_resolved(BROKER).await;
        assert!(begin.elapsed() >= SUSPICION_TIME, "{:?}", begin.elapsed());
        assert!(cache.suspected_brokers().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_broker_is_suspected_for_longer() {
        let cache = cache();
        cache.suspect(BROKER, BrokerEpoch(7));
        cache.suspect_silent(BROKER, BrokerEpoch(7));
        let begin = Instant::now();
        cache.suspicion_resolved(BROKER).await;
        assert_eq!(begin.elapsed(), Duration::from_millis(600));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_that_breaks_repeatedly_delays_clients_only_once() {
        let cache = cache();
        let begin = Instant::now();
        while begin.elapsed() < Duration::from_secs(5) {
            cache.suspect(BROKER, BrokerEpoch(7));
            assert_eq!(cache.suspected_brokers().is_empty(), begin.elapsed() >= SUSPICION_TIME);
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        tokio::time::advance(Duration::from_secs(10)).await;
        cache.suspect(BROKER, BrokerEpoch(7));
        assert!(!cache.suspected_brokers().is_empty(), "it may be dead");
    }

    #[tokio::test(start_paused = true)]
    async fn a_former_incarnation_is_not_suspected() {
        let cache = cache();
        cache.suspect(BROKER, BrokerEpoch(6));
        assert!(cache.suspected_brokers().is_empty());
        cache.suspicion_resolved(BROKER).await;
    }
}
