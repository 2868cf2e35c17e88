//! Metrics of tiered storage. A broker without an object store has none.

use std::fmt;

use klamm_broker::broker::Broker;
use klamm_tier::store::CallStats;
use klamm_tier::{Call, Remote, Store};
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::samples::{Samples, as_gauge};

pub(super) fn write_tier(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let (Some(tier), Some(service)) = (broker.replicas().tier(), broker.tier_service()) else {
        return Ok(());
    };
    let gauges = service.gauges();
    for (name, help, value) in [
        (
            "remote_partitions",
            "Partitions that this broker leads and that are or were tiered",
            as_gauge(gauges.partitions),
        ),
        (
            "remote_stored_bytes",
            "The size of the remote records of the partitions that this broker leads",
            signed(gauges.stored_bytes),
        ),
        (
            "remote_pending_bytes",
            "An estimate of the size of the committed records that are not uploaded",
            signed(gauges.pending_bytes),
        ),
        (
            "remote_pending_age_seconds",
            "How long the oldest committed record has waited for its upload",
            gauges.pending_ms / 1_000,
        ),
        (
            "remote_upload_overdue_seconds",
            "The longest wait of a record beyond the upload interval, in topics without a copy lag",
            gauges.overdue_ms / 1_000,
        ),
        (
            "remote_failing_replicas",
            "Replicas whose last upload, commit, retention or deletion has failed",
            as_gauge(gauges.failing_replicas),
        ),
        (
            "remote_deleted_topics",
            "Deleted topics of the cluster that may still have objects",
            as_gauge(broker.metadata().image().tiers.pending_sweeps().count()),
        ),
        (
            "remote_backup_age_seconds",
            "How long a change of the metadata has been without a backup; 0 if the newest backup is complete",
            broker.backup_age_ms() / 1_000,
        ),
    ] {
        samples.gauge(name, help, value)?;
    }
    samples.counter("remote_uploaded_segments", "Uploads that were committed", gauges.uploaded_segments)?;
    samples.counter(
        "remote_deleted_objects",
        "Objects of segments that were deleted",
        gauges.deleted_objects,
    )?;
    write_reads(tier.remote(), samples)?;
    write_calls(tier.store(), samples)
}

fn write_reads(remote: &Remote, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let stats = remote.stats();
    samples.gauge(
        "remote_cache_bytes",
        "Memory in use for remote records and their indexes",
        signed(stats.cached_bytes),
    )?;
    let help = "Reads from the object store that wait for room in the cache, or for the quota";
    samples.gauge("remote_queued_loads", help, signed(stats.queued_loads))?;
    let help = "Reads from the object store that failed, or found a corrupt object";
    samples.counter("remote_failed_loads", help, stats.failed_loads)?;
    samples.counter("remote_served_bytes", "Bytes of remote records that were read", stats.served_bytes)
}

fn write_calls(store: &Store, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let mut by_call = |name, help, value: fn(CallStats) -> u64| {
        let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        Call::ALL.into_iter().try_for_each(|call| {
            ConstCounter::new(value(store.stats(call)))
                .encode(family.encode_family(&[("call", call.name())])?)
        })
    };
    by_call("remote_calls", "Calls of the object store", |stats| stats.calls)?;
    by_call("remote_failed_calls", "Calls of the object store that failed", |stats| stats.failures)?;
    by_call("remote_call_bytes", "Bytes written to the object store, and read from it", |stats| stats.bytes)
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
