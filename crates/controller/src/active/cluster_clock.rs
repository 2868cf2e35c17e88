//! The active controller's side of the agreed time: it compares the brokers' clocks with its own, and follows
//! the verdict as a broker does.

use klamm_control::ClockPoll;
use klamm_metadata::{AgreedClock, ClockFault, ClockVerdict, MetadataImage};
use klamm_types::{BrokerId, Timestamp};

use crate::clock::{uptime, wall_clock};

#[derive(Debug)]
pub(crate) struct ClusterClock {
    node: BrokerId,
    poll: ClockPoll,
    clock: AgreedClock,
    is_off: bool,
}

/// What a broker learns about the clocks from the response to its heartbeat.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReport {
    pub(crate) verdict: ClockVerdict,
    /// How far this controller's clock is ahead, if it is outvoted and its node has no broker to say so.
    pub(crate) controller_error_ms: Option<i64>,
}

impl ClusterClock {
    pub(crate) fn new(node: BrokerId) -> Self {
        Self { node, poll: ClockPoll::default(), clock: AgreedClock::default(), is_off: false }
    }

    /// Records the wall-clock time that a registered broker has `reported`, and compares all clocks again.
    pub(crate) fn on_heartbeat(
        &mut self,
        image: &MetadataImage,
        broker: BrokerId,
        reported: Timestamp,
    ) -> ClockReport {
        let uptime = uptime();
        let wall = wall_clock();
        self.poll.on_heartbeat(broker, uptime, reported);
        let verdict = self.poll.verdict(image, self.node, uptime, wall);
        self.clock.on_verdict(uptime, verdict);
        self.clock.on_metadata_current(uptime);
        let controller_error_ms = match self.clock.fault(uptime, wall) {
            Some(ClockFault::Off(error_ms)) if image.cluster.broker(self.node).is_none() => Some(error_ms),
            _ => None,
        };
        let was_off = std::mem::replace(&mut self.is_off, controller_error_ms.is_some());
        if let Some(ahead_ms) = controller_error_ms.filter(|_| !was_off) {
            tracing::warn!(
                ahead_ms,
                "the clock of this controller disagrees with the brokers' and is not used"
            );
        }
        ClockReport { verdict, controller_error_ms }
    }

    /// The time for deletions; `None` if nothing may be deleted by time.
    pub(crate) fn agreed(&self) -> Option<Timestamp> {
        self.clock.agreed(uptime(), wall_clock())
    }

    /// The time for timestamps: this node's clock, unless the brokers' clocks outvote it.
    pub(crate) fn wall(&self) -> Timestamp {
        self.clock.stamp(uptime(), wall_clock())
    }
}
