//! Compares the clocks of a cluster's nodes. The active controller sends the verdict to each broker, whose
//! [`AgreedClock`](klamm_metadata::AgreedClock) derives the agreed time from it.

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
    wall: Timestamp,
}

#[derive(Clone, Copy, Debug)]
struct KnownClock {
    wall: Timestamp,
    is_broker: bool,
}

impl ClockPoll {
    pub fn on_heartbeat(&mut self, broker: BrokerId, uptime: Timestamp, wall: Timestamp) {
        self.reports.insert(broker, Report { uptime, wall });
    }

    /// Compares the clocks of the registered brokers, and the clock `wall` of the active `controller`. A node
    /// with both roles counts once. Most of the registered brokers must agree, counting those that are down:
    /// the first nodes to start may be on one machine.
    pub fn verdict(
        &self,
        image: &MetadataImage,
        controller: BrokerId,
        uptime: Timestamp,
        wall: Timestamp,
    ) -> ClockVerdict {
        let is_broker = image.cluster.broker(controller).is_some();
        let mut clocks = vec![KnownClock { wall, is_broker }];
        let mut missing = 0;
        for broker in image.cluster.brokers().filter(|broker| broker.id != controller) {
            match self.reports.get(&broker.id).map(|report| (uptime.millis_since(report.uptime), report.wall))
            {
                Some((age_ms @ ..=REPORT_AGE_MAX_MS, wall)) => {
                    clocks.push(KnownClock { wall: wall.plus_millis(age_ms), is_broker: true });
                }
                _ => missing += 1,
            }
        }
        if clocks.len() == 1 {
            return if missing > 0 { ClockVerdict::TooFew } else { ClockVerdict::Alone(wall) };
        }
        clocks.sort_unstable_by_key(|clock| clock.wall);
        let brokers = |clocks: &[KnownClock]| clocks.iter().filter(|clock| clock.is_broker).count();
        let agreeing = |from: usize| {
            let count = clocks[from..].partition_point(|clock| clocks_agree(clocks[from].wall, clock.wall));
            &clocks[from..from + count]
        };
        let groups = (0..clocks.len()).map(agreeing);
        let majorities: Vec<_> = groups.filter(|group| group.len() * 2 > clocks.len()).collect();
        match majorities.iter().find(|group| brokers(group) * 2 > brokers(&clocks) + missing) {
            Some(group) => ClockVerdict::Agreed(group[0].wall),
            None if missing > 0 && !majorities.is_empty() => ClockVerdict::TooFew,
            None => ClockVerdict::Split,
        }
    }
}
