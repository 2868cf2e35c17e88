//! Brokers that died a moment ago.

use std::collections::BTreeSet;

use klamm_metadata::MetadataImage;
use klamm_types::BrokerId;

use super::recent_events::RecentBrokerEvents;

/// Brokers that were fenced while they were active, not counting controlled shutdowns. Clients still see them
/// in metadata responses as long as [`RecentBrokerEvents`] keeps them; in Kafka, that is as long as a session
/// lasts, nine seconds by default. That includes the time in which a restarted broker is registered and still
/// fenced: librdkafka forgets a broker that is missing in one response, and may then wait for it for ever
/// (<https://github.com/confluentinc/librdkafka/issues/5511>).
#[derive(Debug, Default)]
pub(super) struct RecentlyFenced(RecentBrokerEvents);

impl RecentlyFenced {
    /// Records the brokers that were active in `old` and are fenced in `new`.
    pub(super) fn watch(&self, old: &MetadataImage, new: &MetadataImage) {
        let served = old.cluster.brokers().filter(|was| !was.fenced && !was.shutting_down);
        for was in served {
            if let Some(now) = new.cluster.broker(was.id).filter(|now| now.fenced) {
                self.0.note(now.id, now.epoch);
            }
        }
        self.0.follow(new, |now| now.fenced);
    }

    /// The recorded brokers that are still fenced in `image`.
    pub(super) fn in_image(&self, image: &MetadataImage) -> BTreeSet<BrokerId> {
        self.0.in_image(image, |registration| registration.fenced).into_keys().collect()
    }
}
