//! Raises alarms while reads or deletions in the object store fail, whichever part of the broker makes them.
//!
//! The store's client remembers the failed calls. This task makes it retry them, so an alarm ends only when
//! they work.

use std::time::Duration;

use klamm_tier::{Call, FailingCall, TierLimits};
use klamm_types::{Alarm, AlarmCode};

use super::{Tier, millis};

/// The longest pause between two attempts while it is not known whether a failure lasts.
const EARLY_PAUSE_MS_MAX: i64 = 5_000;
/// For how many pauses of `early_pause` a call must keep failing before an alarm is raised.
const FAILING_PAUSES: u32 = 2;
/// A failed deletion counts as abandoned if its caller has not repeated it for this many pauses. A pause is
/// the longest time between two retries, or between two backups of the metadata if that is longer. The
/// store's client then tests whether deletions work by deleting a probe object.
const ABANDONED_PAUSES: i64 = 3;

/// Never returns.
pub(super) async fn run(tier: &Tier) {
    loop {
        let limits = tier.limits();
        let is_known = !alarms(tier).is_empty();
        tokio::time::sleep(if is_known { millis(limits.task_interval_ms) } else { early_pause(&limits) })
            .await;
        let retry_ms = limits.retry_backoff_max_ms.cast_signed().saturating_add(limits.task_interval_ms);
        let abandoned_ms = retry_ms.max(limits.backup_interval_ms).saturating_mul(ABANDONED_PAUSES);
        tier.store().recheck(millis(abandoned_ms)).await;
    }
}

pub(super) fn alarms(tier: &Tier) -> Vec<Alarm> {
    let duration_min = early_pause(&tier.limits()) * FAILING_PAUSES;
    let failing = [Call::Get, Call::Delete].into_iter().filter_map(|call| tier.store().failing(call));
    failing.filter(|failing| failing.duration() >= duration_min).map(|failing| alarm(&failing)).collect()
}

fn early_pause(limits: &TierLimits) -> Duration {
    millis(limits.task_interval_ms.min(EARLY_PAUSE_MS_MAX))
}

fn alarm(failing: &FailingCall) -> Alarm {
    let (code, verb, effect) = match failing.call {
        Call::Get => (AlarmCode::StoreUnreadable, "read from", "consumers of remote records wait"),
        _ => (AlarmCode::StoreUndeletable, "delete from", "expired and erased records stay in it"),
    };
    let FailingCall { key, error, .. } = failing;
    let seconds = failing.duration().as_secs();
    Alarm::new(
        code,
        format!("has failed to {verb} the object store for {seconds} s, so {effect}: {key}: {error}"),
    )
}
