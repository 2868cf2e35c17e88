//! The time by which a node deletes (`deletes-by-agreed-time`).
//!
//! Brokers report their clocks in heartbeats, and the active controller responds with a [`ClockVerdict`].
//! Each node adds the uptime since the last verdict to that verdict's time, so a jump of its own clock
//! changes nothing.
//!
//! | verdict | deletions use | records are stamped with |
//! | --- | --- | --- |
//! | most clocks agree | their time | the node's clock, or their time if the clock is off |
//! | the cluster has one clock | that clock | that clock |
//! | too few clocks are known | the last agreed time, if any | as before |
//! | the clocks are split | nothing | the node's clock |
//!
//! Before it has a time, a node stamps nothing earlier than the last write of its previous run.
//!
//! If the agreed time itself jumps, all clocks may be wrong together. For [`JUMP_HOLD_MS`], deletions then use
//! the earlier of the two times, and stamps the later one.

use klamm_pb::controller::v1 as pb;
use klamm_types::{Timestamp, mutant};

/// Clocks agree if they differ by at most this much.
pub const CLOCK_TOLERANCE_MS: i64 = 60_000;
/// How long a jump of the agreed time must last before it counts.
pub const JUMP_HOLD_MS: i64 = 600_000;
/// How long a node deletes after it last knew that its metadata was current. Retention may have been raised
/// since.
const CURRENT_MS: i64 = 60_000;

/// The result of comparing the clocks of a cluster's nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockVerdict {
    /// A majority of the clocks agrees. It has at least two clocks, and includes those of most registered
    /// brokers. The time is that of the earliest of them.
    Agreed(Timestamp),
    /// The cluster has no other clock than this one.
    Alone(Timestamp),
    /// Too many nodes are down for an agreement.
    TooFew,
    /// No majority of the known clocks agrees.
    Split,
}

impl ClockVerdict {
    pub fn to_pb(self) -> (pb::ClockAgreement, i64) {
        match self {
            Self::Agreed(time) => (pb::ClockAgreement::Agreed, time.0),
            Self::Alone(time) => (pb::ClockAgreement::Alone, time.0),
            Self::TooFew => (pb::ClockAgreement::TooFew, 0),
            Self::Split => (pb::ClockAgreement::Split, 0),
        }
    }

    pub fn from_pb(agreement: pb::ClockAgreement, time_ms: i64) -> Self {
        match agreement {
            pb::ClockAgreement::Agreed => Self::Agreed(Timestamp(time_ms)),
            pb::ClockAgreement::Alone => Self::Alone(Timestamp(time_ms)),
            pb::ClockAgreement::TooFew | pb::ClockAgreement::Unspecified => Self::TooFew,
            pb::ClockAgreement::Split => Self::Split,
        }
    }
}

/// A problem with the clocks that needs an operator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClockFault {
    /// This node's clock is ahead of the agreed time by so many milliseconds, or behind it if negative.
    Off(i64),
    /// No majority of the clocks agrees.
    Split,
    /// Too few clocks have been known since this node started.
    Unconfirmed,
}

/// A node's copy of the agreed time. `uptime` is always on a clock that never jumps and includes suspension.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AgreedClock {
    origins: Option<Origins>,
    /// Whether other clocks have confirmed the latest time, so that it outvotes this node's.
    is_confirmed: bool,
    is_split: bool,
    /// The uptime at the first verdict.
    first_verdict: Option<Timestamp>,
    /// The uptime at which the node's metadata was last known to be current.
    current_at: Option<Timestamp>,
    /// When the node's previous run last wrote to its disks. This run has begun later.
    last_write: Option<Timestamp>,
}

/// The agreed time minus the node's uptime: `latest` from the last verdict, and `settled` from the last one
/// that counts. They differ only while a jump has not lasted for `JUMP_HOLD_MS`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Origins {
    settled: Timestamp,
    latest: Timestamp,
    /// The uptime at which `latest` last jumped.
    jumped_at: Timestamp,
}

/// Whether two clocks that show these times agree.
pub fn clocks_agree(one: Timestamp, other: Timestamp) -> bool {
    one.millis_since(other).saturating_abs() <= CLOCK_TOLERANCE_MS
}

impl AgreedClock {
    /// The clock of a node whose previous run wrote to its disks at this wall time.
    pub fn after(last_write: Option<Timestamp>) -> Self {
        Self { last_write, ..Self::default() }
    }

    /// Takes a verdict that has arrived at `uptime`. Returns by how many milliseconds the agreed time has
    /// jumped, if it has.
    pub fn on_verdict(&mut self, uptime: Timestamp, verdict: ClockVerdict) -> Option<i64> {
        self.first_verdict.get_or_insert(uptime);
        let time = match verdict {
            ClockVerdict::Agreed(time) | ClockVerdict::Alone(time) => time,
            ClockVerdict::TooFew => return None,
            ClockVerdict::Split => {
                self.is_split = true;
                self.is_confirmed = false;
                return None;
            }
        };
        self.is_split = false;
        self.is_confirmed = matches!(verdict, ClockVerdict::Agreed(_));
        let latest = Timestamp(time.millis_since(uptime));
        let origins = self.origins.get_or_insert(Origins { settled: latest, latest, jumped_at: uptime });
        let jump_ms = (!clocks_agree(latest, origins.latest)).then(|| latest.millis_since(origins.latest));
        if jump_ms.is_some() {
            origins.jumped_at = uptime;
        }
        origins.latest = latest;
        if clocks_agree(latest, origins.settled) || uptime.millis_since(origins.jumped_at) >= JUMP_HOLD_MS {
            origins.settled = latest;
        }
        jump_ms
    }

    /// Records that the node has applied all metadata that the controller had at `uptime`.
    pub fn on_metadata_current(&mut self, uptime: Timestamp) {
        self.current_at = self.current_at.max(Some(uptime));
    }

    /// The time for deletions, given the node's `own` clock; `None` if nothing may be deleted by time.
    pub fn agreed(&self, uptime: Timestamp, own: Timestamp) -> Option<Timestamp> {
        let is_current = self.current_at.is_some_and(|at| uptime.millis_since(at) <= CURRENT_MS);
        let origins = self.origins.filter(|_| is_current && !self.is_split)?;
        if mutant!("own-clock-deletes") {
            return Some(own);
        }
        let agreed = origins.settled.min(origins.latest).plus_millis(uptime.0);
        // Records that this node has stamped must not look older than they are.
        Some(if clocks_agree(own, agreed) { own.min(agreed) } else { agreed })
    }

    /// The time for stamps, given the node's `own` clock. A stamp that is too early would make a record expire
    /// too soon.
    pub fn stamp(&self, uptime: Timestamp, own: Timestamp) -> Timestamp {
        let Some(origins) = self.origins else {
            return self.last_write.map_or(own, |last| own.max(last.plus_millis(uptime.0)));
        };
        let time = own.plus_millis(self.error_ms(uptime, own).unwrap_or(0).saturating_neg());
        let settled = origins.settled.plus_millis(uptime.0);
        if clocks_agree(time, settled) { time } else { time.max(settled) }
    }

    /// What is wrong with the clocks, given the node's `own` one.
    pub fn fault(&self, uptime: Timestamp, own: Timestamp) -> Option<ClockFault> {
        if self.is_split {
            return Some(ClockFault::Split);
        }
        let has_waited = self.first_verdict.is_some_and(|at| uptime.millis_since(at) > CURRENT_MS);
        if self.origins.is_none() && has_waited {
            return Some(ClockFault::Unconfirmed);
        }
        self.error_ms(uptime, own).map(ClockFault::Off)
    }

    /// How far `own` is ahead, if other clocks outvote it.
    fn error_ms(&self, uptime: Timestamp, own: Timestamp) -> Option<i64> {
        let latest = self.origins.filter(|_| self.is_confirmed)?.latest.plus_millis(uptime.0);
        (!clocks_agree(own, latest)).then(|| own.millis_since(latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONTH_MS: i64 = 30 * 86_400_000;

    /// The true time at this uptime, plus `error_ms`.
    fn time(uptime: i64, error_ms: i64) -> Timestamp {
        Timestamp(1_800_000_000_000 + uptime + error_ms)
    }

    #[test]
    fn a_clock_that_starts_behind_stamps_from_the_last_write_on_until_there_is_a_time() {
        let mut clock = AgreedClock::after(Some(time(0, -5_000)));
        assert_eq!(clock.stamp(Timestamp(7), time(7, -MONTH_MS)), time(7, -5_000));
        assert_eq!(clock.stamp(Timestamp(7), time(7, 0)), time(7, 0));
        clock = AgreedClock::after(Some(time(0, MONTH_MS)));
        hear(&mut clock, 7, ClockVerdict::Alone(time(7, 0)));
        assert_eq!(clock.stamp(Timestamp(8), time(8, 0)), time(8, 0), "the previous run was ahead");
    }

    fn hear(clock: &mut AgreedClock, uptime: i64, verdict: ClockVerdict) -> Option<i64> {
        clock.on_metadata_current(Timestamp(uptime));
        clock.on_verdict(Timestamp(uptime), verdict)
    }

    /// The errors of the times for deletions and for stamps, and the fault, if the own clock has `error_ms`.
    fn read(clock: &AgreedClock, uptime: i64, error_ms: i64) -> (Option<i64>, i64, Option<ClockFault>) {
        let own = time(uptime, error_ms);
        let error = |shown: Timestamp| shown.millis_since(time(uptime, 0));
        let at = Timestamp(uptime);
        (clock.agreed(at, own).map(error), error(clock.stamp(at, own)), clock.fault(at, own))
    }

    #[test]
    fn a_clock_that_jumps_between_heartbeats_neither_deletes_nor_stamps() {
        let mut clock = AgreedClock::default();
        assert_eq!(read(&clock, 0, 0), (None, 0, None));
        hear(&mut clock, 0, ClockVerdict::Agreed(time(0, 0)));
        assert_eq!(read(&clock, 500, 20), (Some(0), 20, None));
        for error_ms in [MONTH_MS, -MONTH_MS] {
            assert_eq!(read(&clock, 500, error_ms), (Some(0), 0, Some(ClockFault::Off(error_ms))));
        }
    }

    #[test]
    fn a_jump_of_all_clocks_counts_once_it_has_lasted() {
        for verdict in [ClockVerdict::Agreed, ClockVerdict::Alone] {
            for jump_ms in [MONTH_MS, -MONTH_MS] {
                let mut clock = AgreedClock::default();
                hear(&mut clock, 0, verdict(time(0, 0)));
                let held = (Some(jump_ms.min(0)), jump_ms.max(0), None);
                assert_eq!(hear(&mut clock, 1_000, verdict(time(1_000, jump_ms))), Some(jump_ms));
                assert_eq!(read(&clock, 1_000, jump_ms), held);
                assert_eq!(hear(&mut clock, 6_000, verdict(time(6_000, 0))), Some(-jump_ms));
                assert_eq!(read(&clock, 6_000, 0), (Some(0), 0, None));
                let end = 7_000 + JUMP_HOLD_MS;
                for uptime in [7_000, end - 1] {
                    hear(&mut clock, uptime, verdict(time(uptime, jump_ms)));
                    assert_eq!(read(&clock, uptime, jump_ms), held);
                }
                hear(&mut clock, end, verdict(time(end, jump_ms)));
                assert_eq!(read(&clock, end, jump_ms), (Some(jump_ms), jump_ms, None));
            }
        }
    }

    #[test]
    fn after_a_sleep_or_without_a_controller_deletions_wait_for_current_metadata() {
        let mut clock = AgreedClock::default();
        hear(&mut clock, 0, ClockVerdict::Alone(time(0, 0)));
        assert_eq!(read(&clock, CURRENT_MS, 0), (Some(0), 0, None));
        assert_eq!(read(&clock, MONTH_MS, 0), (None, 0, None));
        assert_eq!(hear(&mut clock, MONTH_MS, ClockVerdict::Alone(time(MONTH_MS, 0))), None);
        assert_eq!(read(&clock, MONTH_MS, 0), (Some(0), 0, None));
    }

    #[test]
    fn split_clocks_delete_nothing_and_a_lone_clock_only_continues_an_agreement() {
        let mut clock = AgreedClock::default();
        hear(&mut clock, 0, ClockVerdict::TooFew);
        assert_eq!(read(&clock, 0, 0), (None, 0, None));
        hear(&mut clock, 70_000, ClockVerdict::TooFew);
        assert_eq!(read(&clock, 70_000, 0), (None, 0, Some(ClockFault::Unconfirmed)));
        hear(&mut clock, 71_000, ClockVerdict::Agreed(time(71_000, 0)));
        hear(&mut clock, MONTH_MS, ClockVerdict::TooFew);
        assert_eq!(read(&clock, MONTH_MS, 0), (Some(0), 0, None));
        // Stopping one of two nodes does not show which clock was right.
        for verdict in [ClockVerdict::Split, ClockVerdict::TooFew] {
            hear(&mut clock, MONTH_MS, verdict);
            assert_eq!(read(&clock, MONTH_MS, -MONTH_MS), (None, 0, Some(ClockFault::Split)));
        }
    }
}
