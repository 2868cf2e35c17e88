//! Decides when a broker is idle. A state machine without I/O.

use klamm_types::{Offset, Timestamp};

/// How long a broker must have had no work.
const IDLE_AFTER_MS: i64 = 8_000;
/// How long [`Activity::Settling`] lasts, and for how many responses of the controller. Within that time each other
/// broker has learned of it from a ping or from the controller, or has woken the cluster: the responses span more
/// than the two intervals for which a heartbeat counts.
const SETTLING_MS: i64 = 2_000;
const SETTLING_RESPONSES: u32 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Activity {
    #[default]
    Busy,
    /// All brokers are idle. This one reports no other and permits no reports, but still watches for its own pauses,
    /// because another one may hold an earlier permission.
    Settling,
    /// Only sessions detect a silent broker.
    Idle,
}

#[derive(Default, Debug)]
pub(super) struct IdleTracker {
    /// The work that was done and the metadata that was applied, unchanged since this time.
    unchanged: Option<(u64, Offset, Timestamp)>,
    /// What the last heartbeat said, unless there was trouble since.
    is_idle: bool,
    /// When the controller began to respond that the cluster is idle, and how often it has.
    confirmed: Option<(Timestamp, u32)>,
    activity: Activity,
}

impl IdleTracker {
    pub(super) fn activity(&self) -> Activity {
        self.activity
    }

    /// Returns whether this broker is idle. `work` is a number that changes with all work.
    pub(super) fn on_heartbeat(&mut self, now: Timestamp, work: u64, applied: Offset) -> bool {
        match self.unchanged {
            Some((done, offset, since)) if done == work && offset == applied => {
                self.is_idle = now.millis_since(since) >= IDLE_AFTER_MS;
            }
            _ => *self = Self { unchanged: Some((work, applied, now)), ..Self::default() },
        }
        self.is_idle
    }

    pub(super) fn on_response(&mut self, now: Timestamp, cluster_is_idle: bool) {
        let (since, responses) = self.confirmed.unwrap_or((now, 0));
        let responses = responses.saturating_add(1);
        self.confirmed = (self.is_idle && cluster_is_idle).then_some((since, responses));
        let has_settled = now.millis_since(since) >= SETTLING_MS && responses >= SETTLING_RESPONSES;
        self.activity = match self.confirmed {
            None => Activity::Busy,
            Some(_) if has_settled => Activity::Idle,
            Some(_) => Activity::Settling,
        };
    }

    pub(super) fn wake(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a heartbeat every 500 ms. Returns the changes of the activity, with their times.
    fn run(
        tracker: &mut IdleTracker,
        times: std::ops::Range<i64>,
        others_idle: bool,
    ) -> Vec<(i64, Activity)> {
        let mut changes = Vec::new();
        for at in times.step_by(500) {
            let before = tracker.activity();
            let is_idle = tracker.on_heartbeat(Timestamp(at), 7, Offset(3));
            tracker.on_response(Timestamp(at), is_idle && others_idle);
            changes.extend(Some((at, tracker.activity())).filter(|(_, after)| *after != before));
        }
        changes
    }

    fn idle() -> IdleTracker {
        let mut tracker = IdleTracker::default();
        let changes = run(&mut tracker, 0..20_000, true);
        assert_eq!(changes, [(8_000, Activity::Settling), (10_000, Activity::Idle)]);
        tracker
    }

    #[test]
    fn work_or_new_metadata_makes_a_broker_busy_whatever_the_controller_says() {
        for (work, applied) in [(8, Offset(3)), (7, Offset(4))] {
            let mut tracker = idle();
            assert!(!tracker.on_heartbeat(Timestamp(20_000), work, applied));
            assert_eq!(tracker.activity(), Activity::Busy);
            tracker.on_response(Timestamp(20_000), true);
            assert_eq!(tracker.activity(), Activity::Busy);
        }
    }

    #[test]
    fn the_work_of_another_broker_makes_it_busy_and_it_settles_again_afterwards() {
        let mut tracker = idle();
        assert_eq!(run(&mut tracker, 20_000..40_000, false), [(20_000, Activity::Busy)]);
        let changes = run(&mut tracker, 40_000..50_000, true);
        assert_eq!(changes, [(40_000, Activity::Settling), (42_000, Activity::Idle)]);
    }

    #[test]
    fn trouble_counts_like_work_even_if_a_response_is_on_its_way() {
        let mut tracker = idle();
        tracker.wake();
        tracker.on_response(Timestamp(20_000), true);
        assert_eq!(tracker.activity(), Activity::Busy);
        let changes = run(&mut tracker, 20_000..40_000, true);
        assert_eq!(changes, [(28_000, Activity::Settling), (30_000, Activity::Idle)]);
    }

    #[test]
    fn a_pause_does_not_complete_the_settling() {
        let mut tracker = IdleTracker::default();
        assert_eq!(run(&mut tracker, 0..8_500, true), [(8_000, Activity::Settling)]);
        assert_eq!(run(&mut tracker, 15_000..15_500, true), []);
    }
}
