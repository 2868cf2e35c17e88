//! Metrics of what clients wait for, and of a broker at its limit.

use std::fmt;

use klamm_kafka_api::{SocketServer, WaitTimes};
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::samples::Samples;
use crate::monitoring::overload::{Overload, Resource};

pub(super) fn write_overload(
    server: &SocketServer,
    overload: &Overload,
    samples: &mut Samples<'_, '_>,
) -> fmt::Result {
    let WaitTimes { logins, turns, writes, memory } = server.wait_times();
    let help = "Time that connections have waited in a queue of the broker";
    let mut family =
        samples.encoder.encode_descriptor("front_wait_seconds", help, None, MetricType::Counter)?;
    for (queue, time) in [("logins", logins), ("turns", turns), ("writes", writes), ("memory", memory)] {
        ConstCounter::new(time.as_secs_f64()).encode(family.encode_family(&[("queue", queue)])?)?;
    }
    let report = overload.report();
    let help = "Whether the broker is at the limit of this resource";
    let mut family = samples.encoder.encode_descriptor("overloaded", help, None, MetricType::Gauge)?;
    for resource in Resource::ALL {
        let is_scarce = report.as_ref().is_some_and(|report| report.resource == resource);
        ConstGauge::new(i64::from(is_scarce))
            .encode(family.encode_family(&[("resource", resource.label())])?)?;
    }
    let help = "Part of an overloaded broker that each of its three largest clients takes";
    let mut family =
        samples.encoder.encode_descriptor("overload_client_share", help, None, MetricType::Gauge)?;
    for (index, rank) in ["1", "2", "3"].into_iter().enumerate() {
        let client = report.as_ref().and_then(|report| report.clients.get(index));
        let user = client.and_then(|client| client.user.as_deref()).unwrap_or_default();
        let client_id = client.map_or("", |client| client.client_id.as_deref().unwrap_or("*"));
        let labels = [("rank", rank), ("user", user), ("client_id", client_id)];
        ConstGauge::new(client.map_or(0.0, |client| client.share)).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
