//! Compares the clocks of a cluster's nodes. The active controller sends the verdict to each broker, whose
//! [`AgreedClock`](klamm_metadata::AgreedClock) carries it forward.

use std::collections::BTreeMap;

use klamm_metadata::{ClockVerdict, MetadataImage, clocks_agree};
use klamm_types::{BrokerId, Timestamp};

/// How long a reported clock counts.
const REPORT_AGE_MAX_MS: i64 = 30_000;

/// The clocks that nodes have reported. `uptime` is on a clock that never jumps and includes suspension.
#[derive(Clone, Debug, Default)]
pub struct ClockPoll {
    reports: BTreeMap<BrokerId, Report>,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    uptime: Timestamp,
    /// `None` for a broker of a release that reports no clock.
    wall: Option<Timestamp>,
}

impl ClockPoll {
    pub fn on_heartbeat(&mut self, broker: BrokerId, uptime: Timestamp, wall: Option<Timestamp>) {
        self.reports.insert(broker, Report { uptime, wall });
    }

    /// Compares the clocks of the registered brokers, and the clock `wall` of the active `controller`. A node
    /// with both roles counts once.
    pub fn verdict(
        &self,
        image: &MetadataImage,
        controller: BrokerId,
        uptime: Timestamp,
        wall: Timestamp,
    ) -> ClockVerdict {
        let mut clocks = vec![wall];
        let mut is_any_missing = false;
        for broker in image.cluster.brokers().filter(|broker| broker.id != controller) {
            match self.reports.get(&broker.id).map(|report| (uptime.millis_since(report.uptime), report.wall))
            {
                Some((_, None)) => {}
                Some((age_ms @ ..=REPORT_AGE_MAX_MS, Some(wall))) => clocks.push(wall.plus_millis(age_ms)),
                _ => is_any_missing = true,
            }
        }
        if clocks.len() == 1 {
            return if is_any_missing { ClockVerdict::TooFew } else { ClockVerdict::Alone(wall) };
        }
        clocks.sort_unstable();
        let mut majorities = clocks.windows(clocks.len() / 2 + 1);
        let agreeing = majorities.find(|clocks| clocks_agree(clocks[0], clocks[clocks.len() - 1]));
        agreeing.map_or(ClockVerdict::Split, |clocks| ClockVerdict::Agreed(clocks[0]))
    }
}
