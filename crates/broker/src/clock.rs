//! The broker's times: a monotonic one for deadlines, one for stamps, and the cluster's for deletions.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use klamm_log::{DeletionTime, HIGH_WATERMARK_FILE};
use klamm_metadata::{AgreedClock, ClockFault};
use klamm_types::{Alarm, AlarmCode, Timestamp};
use tokio::time::Instant;

/// A broker's clock. Cheap to copy; all copies agree.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The machine's uptime in milliseconds when this clock was created.
    origin: i64,
    /// `None` outside of a cluster.
    agreement: Option<&'static ArcSwap<Agreement>>,
}

/// What the controller has said about the clocks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Agreement {
    pub(crate) clock: AgreedClock,
    /// How far the active controller's own clock is ahead, if it is off and its node has no broker.
    pub(crate) controller_error_ms: Option<i64>,
}

/// When the high watermarks in `dir` were last stored, which happens within seconds of a write.
fn last_write(dir: &Path) -> Option<Timestamp> {
    let modified = dir.join(HIGH_WATERMARK_FILE).metadata().ok()?.modified().ok()?;
    let millis = modified.duration_since(std::time::UNIX_EPOCH).ok()?.as_millis();
    millis.try_into().ok().map(Timestamp)
}

impl Clock {
    /// A clock whose [`now`](Self::now) starts at zero, and which trusts the machine's time.
    pub fn start() -> Self {
        Self { origin: since_boot(), agreement: None }
    }

    /// The clock of a broker, which follows the cluster's time. A process runs one broker, so the shared
    /// state is leaked, and copies need no reference count. `dirs` are its log directories, which are not
    /// open yet.
    pub(crate) fn start_in_cluster(dirs: &[PathBuf]) -> Self {
        let clock = AgreedClock::after(dirs.iter().filter_map(|dir| last_write(dir)).max());
        let agreement = ArcSwap::from_pointee(Agreement { clock, ..Agreement::default() });
        Self { agreement: Some(Box::leak(Box::new(agreement))), ..Self::start() }
    }

    /// Milliseconds since the clock was started. Never jumps or goes back. Used for deadlines, lags and
    /// leases; meaningless on other nodes and after a restart.
    ///
    /// Includes time during which the machine was suspended, so that a lease expires then as well.
    pub fn now(&self) -> Timestamp {
        Timestamp(since_boot() - self.origin)
    }

    /// The instant `timeout` from now, on the clock of [`now`](Self::now).
    pub fn after(&self, timeout: Duration) -> Timestamp {
        self.now().plus_millis(i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX))
    }

    /// The same instant for tokio's timers; now, if it has passed.
    pub fn instant(&self, at: Timestamp) -> Instant {
        let left = at.millis_since(self.now());
        Instant::now() + Duration::from_millis(u64::try_from(left).unwrap_or(0).min(FAR_MS))
    }

    /// Milliseconds since 1970, for stamps such as those of records: the machine's clock, unless other nodes
    /// outvote it. It may jump, so deletions use [`agreed`](Self::agreed).
    pub fn wall(&self) -> Timestamp {
        self.agreement().clock.stamp(self.now(), Self::own_wall())
    }

    /// The time for deletions. `None` while the nodes agree on no time, or this broker's metadata may be old.
    pub fn agreed(&self) -> Option<Timestamp> {
        match self.agreement {
            Some(shared) => shared.load().clock.agreed(self.now(), Self::own_wall()),
            None => Some(Self::own_wall()),
        }
    }

    /// Both [`wall`](Self::wall) and [`agreed`](Self::agreed).
    pub fn deletion_time(&self) -> DeletionTime {
        DeletionTime { wall: self.wall(), agreed: self.agreed() }
    }

    pub(crate) fn agreement(&self) -> Agreement {
        self.agreement.map(|shared| **shared.load()).unwrap_or_default()
    }

    /// Only the session with the controller calls this.
    pub(crate) fn set_agreement(&self, agreement: Agreement) {
        if let Some(shared) = self.agreement {
            shared.store(Arc::new(agreement));
        }
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        let Agreement { clock, controller_error_ms } = self.agreement();
        let of_controller = |error_ms| {
            format!(
                "the clock of the active controller is {} the brokers'; correct it",
                describe_error(error_ms)
            )
        };
        let fault = clock.fault(self.now(), Self::own_wall());
        let message = fault.map(describe_fault).or_else(|| controller_error_ms.map(of_controller))?;
        Some(Alarm::new(AlarmCode::ClockDisagrees, message))
    }

    /// The machine's clock in milliseconds since 1970, however wrong it is.
    pub(crate) fn own_wall() -> Timestamp {
        #[expect(clippy::disallowed_methods, reason = "this is the place where the broker reads the clock")]
        let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let millis = since_epoch.map_or(0, |since| since.as_millis());
        Timestamp(i64::try_from(millis).unwrap_or(i64::MAX))
    }
}

/// The text for the alarm and the log.
pub(crate) fn describe_fault(fault: ClockFault) -> String {
    match fault {
        ClockFault::Off(error_ms) => format!(
            "its clock is {} the other nodes', so it uses their time; correct the clock",
            describe_error(error_ms)
        ),
        ClockFault::Split => "most nodes' clocks differ by over a minute, so nothing is deleted by time or \
                              compacted; compare and correct the clocks"
            .to_owned(),
        ClockFault::Unconfirmed => "too few brokers run to confirm the time, so nothing is deleted by time \
                                    or compacted; start most brokers, or remove those that are lost"
            .to_owned(),
    }
}

fn describe_error(error_ms: i64) -> String {
    let direction = if error_ms > 0 { "ahead of" } else { "behind" };
    let seconds = error_ms.unsigned_abs().saturating_add(500) / 1_000;
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let (length, unit) =
        units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "seconds"));
    format!("{} {unit} {direction}", (seconds + length / 2) / length)
}

/// The maximum delay of a timer: one year.
const FAR_MS: u64 = 365 * 24 * 3_600 * 1_000;

/// Milliseconds since the machine was started, suspension included.
fn since_boot() -> i64 {
    i64::try_from(klamm_os::uptime().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_and_timers_end_no_earlier() {
        let clock = Clock::start();
        let before = clock.now();
        assert!((0..1_000).contains(&before.0), "{before}");
        let at = before.plus_millis(5);
        let timer = clock.instant(at);
        while Instant::now() < timer {
            std::thread::yield_now();
        }
        assert!(clock.now() >= at);
        let over = clock.instant(Timestamp(i64::MIN));
        assert!(over <= Instant::now());
        assert!(clock.instant(Timestamp(i64::MAX)) > Instant::now() + Duration::from_secs(3_600));
    }
}
