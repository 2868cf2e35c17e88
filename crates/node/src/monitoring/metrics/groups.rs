//! Metrics of the group coordinator.

use std::fmt;
use std::time::Duration;

use klamm_broker_coordinators::{GroupCoordinator, GroupLag, GroupOverview};
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use tokio::runtime::Handle;

use super::samples::Samples;

/// The most pairs of a group and a partition that get their own samples.
const LAGS_MAX: usize = 1_000;

/// How long the coordinator may take to describe its groups; later ones are left out.
const PATIENCE: Duration = Duration::from_secs(2);

/// Blocks until the coordinator responds, so it must not be called from async code.
pub(super) fn write_groups(groups: &GroupCoordinator, samples: &mut Samples<'_, '_>) -> fmt::Result {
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
    let overview = async { tokio::time::timeout(PATIENCE, groups.overview(LAGS_MAX)).await };
    let GroupOverview { by_state, lags } = runtime.block_on(overview).unwrap_or_default();
    let help = "Groups that this broker coordinates, by their state";
    let mut family = samples.encoder.encode_descriptor("groups", help, None, MetricType::Gauge)?;
    for (state, count) in by_state {
        let labels = [("state", state)];
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        ConstGauge::new(count).encode(family.encode_family(&labels)?)?;
    }
    let help = "Records that a group has not committed yet, for up to 1000 partitions of groups";
    let mut family = samples.encoder.encode_descriptor("group_lag", help, None, MetricType::Gauge)?;
    for lag in &lags {
        ConstGauge::new(as_gauge(lag.records)).encode(family.encode_family(&labels_of(lag))?)?;
    }
    let help = "Age of the next batch that a group has not committed, for the same partitions";
    let mut family =
        samples.encoder.encode_descriptor("group_lag_milliseconds", help, None, MetricType::Gauge)?;
    for (lag, millis) in lags.iter().filter_map(|lag| Some((lag, lag.millis?))) {
        ConstGauge::new(as_gauge(millis)).encode(family.encode_family(&labels_of(lag))?)?;
    }
    Ok(())
}

fn labels_of(lag: &GroupLag) -> [(&'static str, String); 3] {
    [("group", lag.group.clone()), ("topic", lag.topic.clone()), ("partition", lag.partition.to_string())]
}
