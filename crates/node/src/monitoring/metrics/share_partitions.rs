//! Metrics of the share partitions that a broker leads.

use std::cmp::Reverse;
use std::fmt;

use klamm_broker_coordinators::{ShareOverview, SharePartitionView, SharePartitions};
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::samples::{Samples, as_gauge};

/// Returns how many share partitions were left out.
pub(super) fn write_share_partitions(
    partitions: &SharePartitions,
    partitions_max: usize,
    samples: &mut Samples<'_, '_>,
) -> Result<usize, fmt::Error> {
    let overview = worst(partitions, partitions_max);
    let metrics = partitions.metrics();
    for (name, help, counter) in [
        ("share_deliveries", "Records that members of share groups have acquired", &metrics.deliveries),
        ("share_redeliveries", "Acquired records that had been delivered before", &metrics.redeliveries),
        ("share_expired_locks", "Acquired records whose lock has expired", &metrics.expired),
        ("share_given_up_records", "Records that were rejected or delivered too often", &metrics.given_up),
        ("share_partition_loads", "Share partitions that were loaded", &metrics.loads),
        ("share_partition_writes", "Writes of share partitions to their coordinators", &metrics.state_writes),
        (
            "share_partition_timeouts",
            "Loads and writes that no share coordinator answered in time",
            &metrics.state_timeouts,
        ),
    ] {
        samples.counter(name, help, counter.get())?;
    }
    let help = "Records that members of share groups have acknowledged, by type";
    let mut family =
        samples.encoder.encode_descriptor("share_acknowledgements", help, None, MetricType::Counter)?;
    for (name, counter) in
        ["gap", "accept", "release", "reject", "renew"].into_iter().zip(&metrics.acknowledgements)
    {
        ConstCounter::new(counter.get()).encode(family.encode_family(&[("type", name)])?)?;
    }
    samples.gauge("share_sessions", "Open share sessions", as_gauge(metrics.sessions()))?;
    samples.gauge("share_partitions", "Share partitions that are loaded", as_gauge(overview.active))?;
    samples.gauge(
        "share_partitions_loading",
        "Share partitions that wait for their state",
        as_gauge(overview.loading),
    )?;
    // Records are counted by state: `acquired` by a member, `waiting` because their delivery is delayed, or
    // `archiving`, which means given up while their dead letter is not written yet.
    let help = "Records that are acquired, not due yet, or without their dead letter";
    let mut family = samples.encoder.encode_descriptor("share_records", help, None, MetricType::Gauge)?;
    for SharePartitionView { group, partition, stats } in &overview.listed {
        for (state, count) in
            [("acquired", stats.acquired), ("waiting", stats.waiting), ("archiving", stats.archiving)]
        {
            let labels = [
                ("group", group.to_string()),
                ("topic", partition.topic.to_string()),
                ("partition", partition.partition.0.to_string()),
                ("state", state.to_owned()),
            ];
            ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX))
                .encode(family.encode_family(&labels)?)?;
        }
    }
    let help = "Records that a share partition has given up since it was loaded";
    let name = "share_partition_given_up_records";
    let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    for SharePartitionView { group, partition, stats } in &overview.listed {
        let labels = [
            ("group", group.to_string()),
            ("topic", partition.topic.to_string()),
            ("partition", partition.partition.0.to_string()),
        ];
        ConstCounter::new(stats.given_up_total).encode(family.encode_family(&labels)?)?;
    }
    Ok(overview.active - overview.listed.len())
}

fn worst(partitions: &SharePartitions, listed_max: usize) -> ShareOverview {
    let mut overview = partitions.overview(usize::MAX);
    let rank = |view: &SharePartitionView| {
        Reverse((view.stats.archiving, view.stats.given_up_total, view.stats.acquired))
    };
    overview.listed.sort_by_key(rank);
    overview.listed.truncate(listed_max);
    overview
}
