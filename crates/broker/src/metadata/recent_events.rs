//! Recent observations about brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::{BrokerRegistration, MetadataImage};
use klamm_types::{BrokerEpoch, BrokerId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an observation is kept.
const KEPT: Duration = Duration::from_secs(10);

/// Brokers about which something was observed, with the time of the first observation within [`KEPT`].
#[derive(Debug, Default)]
pub(super) struct RecentBrokerEvents(Mutex<BTreeMap<BrokerId, (BrokerEpoch, Instant)>>);

impl RecentBrokerEvents {
    pub(super) fn note(&self, broker: BrokerId, epoch: BrokerEpoch) {
        let now = Instant::now();
        let mut known = self.0.lock();
        let is_kept = |(of, since): &(BrokerEpoch, Instant)| *of == epoch && now < *since + KEPT;
        if !known.get(&broker).is_some_and(is_kept) {
            known.insert(broker, (epoch, now));
        }
    }

    /// Keeps the observations of brokers that have registered again since, if `holds` is still true.
    pub(super) fn follow(&self, image: &MetadataImage, holds: impl Fn(&BrokerRegistration) -> bool) {
        for (broker, (epoch, _)) in self.0.lock().iter_mut() {
            if let Some(registration) = image.cluster.broker(*broker).filter(|found| holds(found)) {
                *epoch = registration.epoch;
            }
        }
    }

    /// The brokers that still have the observed epoch in `image` and for which `holds` is true, with the time
    /// of the observation. Removes all others.
    pub(super) fn in_image(
        &self,
        image: &MetadataImage,
        holds: impl Fn(&BrokerRegistration) -> bool,
    ) -> BTreeMap<BrokerId, Instant> {
        let now = Instant::now();
        let mut known = self.0.lock();
        known.retain(|broker, (epoch, since)| {
            let registration =
                image.cluster.broker(*broker).filter(|registration| registration.epoch == *epoch);
            now < *since + KEPT && registration.is_some_and(|registration| holds(registration))
        });
        known.iter().map(|(broker, (_, since))| (*broker, *since)).collect()
    }
}
