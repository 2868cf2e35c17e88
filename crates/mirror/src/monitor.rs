//! The numbers of a running copier (`klamm mirror run`), for its progress line, its metrics and its
//! readiness.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The rate and the time left are computed from the totals of this recent period.
const PACE_WINDOW: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The partitions whose copies are not stopped.
    pub partitions: u64,
    pub failed_partitions: u64,
    /// The partitions that have not been compared with their source yet, or wait for another attempt after an
    /// error.
    pub waiting_partitions: u64,
    pub lag_records: u64,
    /// The records and bytes that this process has appended.
    pub records: u64,
    pub bytes: u64,
}

/// A handle through which other threads read a copier's state. Clones refer to the same copier.
#[derive(Clone, Debug, Default)]
pub struct Monitor(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    totals: Totals,
    /// The result of the last round that has looked for topics.
    topics: Option<Result<(), String>>,
}

impl Monitor {
    pub(crate) fn set_totals(&self, totals: Totals) {
        self.0.lock().totals = totals;
    }

    pub(crate) fn set_topics(&self, result: Result<(), String>) {
        self.0.lock().topics = Some(result);
    }

    pub fn totals(&self) -> Totals {
        self.0.lock().totals
    }

    /// Whether every selected topic is being copied, or else what prevents that.
    pub fn readiness(&self) -> Result<(), String> {
        let state = self.0.lock();
        state.topics.clone().unwrap_or_else(|| Err("the topics have not been read yet".to_owned()))?;
        match state.totals {
            Totals { failed_partitions: count @ 1.., .. } => Err(format!("failed partitions: {count}")),
            Totals { waiting_partitions: count @ 1.., .. } => Err(format!("waiting partitions: {count}")),
            _ => Ok(()),
        }
    }
}

/// Estimates the rate of a copier, and when it will have caught up.
#[derive(Debug, Default)]
pub struct Pace(VecDeque<(Duration, Totals)>);

impl Pace {
    /// Takes the totals at a time since the start. Returns the bytes per second, and the time left if the lag
    /// falls.
    pub fn add(&mut self, now: Duration, totals: Totals) -> (u64, Option<Duration>) {
        // The lag jumps when partitions are found, which says nothing about the speed.
        let known = |totals: &Totals| totals.partitions - totals.waiting_partitions;
        self.0.retain(|(at, earlier)| {
            now.saturating_sub(*at) <= PACE_WINDOW && known(earlier) == known(&totals)
        });
        let (since, first) = self.0.front().copied().unwrap_or((now, totals));
        self.0.push_back((now, totals));
        let millis = u64::try_from(now.saturating_sub(since).as_millis()).unwrap_or(u64::MAX).max(1);
        let gained = first.lag_records.saturating_sub(totals.lag_records);
        let left = totals.lag_records.saturating_mul(millis).checked_div(gained).map(Duration::from_millis);
        (totals.bytes.saturating_sub(first.bytes).saturating_mul(1_000) / millis, left)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_the_fall_of_the_lag() {
        let mut pace = Pace::default();
        let mut add = |seconds, partitions, lag_records, bytes| {
            let totals = Totals { partitions, lag_records, bytes, ..Totals::default() };
            let (rate, left) = pace.add(Duration::from_secs(seconds), totals);
            (rate, left.map(|left| left.as_secs()))
        };
        assert_eq!(add(0, 0, 0, 0), (0, None));
        assert_eq!(add(1, 2, 1_000, 0), (0, None));
        assert_eq!(add(3, 2, 800, 4_000), (2_000, Some(8)));
        // The producers are faster than the copier.
        assert_eq!(add(5, 2, 1_200, 8_000), (2_000, None));
    }
}
