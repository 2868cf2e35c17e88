//! Metrics of the group coordinator.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use klamm_broker_coordinators::GroupCoordinator;
use klamm_coordinator::group::GroupSummary;
use klamm_types::{RebalanceStorm, Timestamp};
use tokio::runtime::Handle;

use super::lags::Lags;
use super::samples::Samples;

/// How long the coordinator may take to describe its groups. Prometheus waits 10 s by default.
const PATIENCE: Duration = Duration::from_secs(7);

/// Blocks until the coordinator responds, so it must not be called from async code.
pub(super) fn write_groups(
    groups: &GroupCoordinator,
    now: Timestamp,
    lags: &mut Lags,
    samples: &mut Samples<'_, '_>,
) -> fmt::Result {
    let counts = groups.metrics().counts();
    for (name, help, value) in [
        ("group_coordinator_appends", "Appends of the group coordinator", counts.appends),
        ("group_coordinator_records", "Records of offsets and groups that were appended", counts.records),
        ("group_coordinator_refused_appends", "Appends that were refused", counts.refused_appends),
        ("group_coordinator_failures", "Partitions that could not be loaded, or failed", counts.failures),
        ("group_coordinator_loads", "Partitions of __consumer_offsets that were taken over", counts.loads),
    ] {
        samples.counter(name, help, value)?;
    }
    let as_gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let (help, longest) = ("The longest time from an election to service", as_gauge(counts.load_ms_max));
    samples.gauge("group_coordinator_load_milliseconds_max", help, longest)?;
    let Ok(runtime) = Handle::try_current() else { return Ok(()) };
    let overview = runtime.block_on(async {
        tokio::time::timeout(PATIENCE, groups.measure_groups(|some| lags.add(some))).await
    });
    let help =
        "1 if the groups of this broker could be listed in time; otherwise their metrics are incomplete";
    samples.gauge("groups_listed", help, i64::from(overview.is_ok()))?;
    let overview = overview.unwrap_or_default();
    let mut by_state = BTreeMap::<&str, u64>::new();
    overview.iter().for_each(|group| *by_state.entry(group.state).or_default() += 1);
    let states = by_state.into_iter().map(|(state, count)| ([("state", state)], count));
    samples.gauges("groups", "Groups that this broker coordinates, by their state", states)?;
    write_rebalances(&overview, now, samples)
}

fn write_rebalances(groups: &[GroupSummary], now: Timestamp, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let known = groups.iter().filter(|group| group.has_members || group.rebalances.is_some());
    let counts = known
        .map(|group| ([("group", &*group.id)], group.rebalances.as_ref().map_or(0, |known| known.count)));
    samples.counters(
        "group_rebalances",
        "Rebalances of a group since this broker became its coordinator",
        counts,
    )?;
    let storms = groups.iter().filter(|group| group.has_members).filter_map(|group| {
        let RebalanceStorm { member, count, .. } = group.rebalances.as_ref()?.history.worst_client(now)?;
        Some((
            [("group", &*group.id), ("client_id", &*member.client_id), ("host", &*member.host)],
            count as u64,
        ))
    });
    let help = "How many rebalances one client has recently caused, while it keeps doing so";
    samples.gauges("group_client_rebalances", help, storms)
}
