//! Brokers that may be dead although the metadata does not show it yet.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::MetadataImage;
use klamm_types::{BrokerEpoch, BrokerId};
use tokio::time::Instant;

use super::recent_events::RecentBrokerEvents;

/// The maximum time for which a broker is suspected. A dead broker is fenced within this time, even if the
/// controllers must elect a leader first.
pub const SUSPICION_TIME: Duration = Duration::from_millis(300);

/// The same for a broker that does not respond to pings. It is suspected before it is reported, and the
/// controllers need longer to replace a silent leader of their own.
const SILENT_SUSPICION_TIME: Duration = Duration::from_millis(600);

/// The maximum time to notice that a stream has ended after the death of its process, with a reserve. The
/// kernel closes the connections of a dead process one after the other. In one of five tests, a client that
/// requested metadata at once (as librdkafka does) was faster: it got the dead leader, and asked again only
/// after up to a second.
pub const NOTICE_TIME: Duration = Duration::from_millis(2);

/// Brokers whose replication streams to this broker broke, or whose pings are late. If a suspicion was wrong,
/// the broker is not suspected again for the same reason as long as [`RecentBrokerEvents`] keeps it, so that
/// a connection that breaks repeatedly does not delay clients each time.
#[derive(Debug, Default)]
pub(super) struct SuspectedBrokers {
    disconnected: RecentBrokerEvents,
    silent: RecentBrokerEvents,
}

impl SuspectedBrokers {
    pub(super) fn add(&self, broker: BrokerId, epoch: BrokerEpoch) {
        self.disconnected.note(broker, epoch);
    }

    pub(super) fn add_silent(&self, broker: BrokerId, epoch: BrokerEpoch) {
        self.silent.note(broker, epoch);
    }

    /// The suspected brokers that are still alive in `image`, and until when they are suspected.
    pub(super) fn in_image(&self, image: &MetadataImage) -> BTreeMap<BrokerId, Instant> {
        let now = Instant::now();
        let until = |events: &RecentBrokerEvents, time: Duration| {
            let known = events.in_image(image, |registration| !registration.fenced).into_iter();
            known.map(move |(broker, since)| (broker, since + time))
        };
        let all = until(&self.disconnected, SUSPICION_TIME).chain(until(&self.silent, SILENT_SUSPICION_TIME));
        all.filter(|(_, until)| now < *until).collect()
    }
}
