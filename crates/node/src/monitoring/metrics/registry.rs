//! Metrics of the schema registry, and of a broker's schema validation.

use std::fmt;

use klamm_broker::Broker;
use klamm_kafka_api::SchemaValidation;
use klamm_registry::{Sample, SampleKind};
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::samples::Samples;

pub(super) fn write_samples(values: Vec<Sample>, samples: &mut Samples<'_, '_>) -> fmt::Result {
    values.into_iter().try_for_each(|Sample { name, help, kind, value }| match kind {
        SampleKind::Counter => samples.counter(name, help, value),
        SampleKind::Gauge => samples.gauge(name, help, i64::try_from(value).unwrap_or(i64::MAX)),
    })
}

pub(super) fn write_refusals(
    broker: &Broker,
    validation: &SchemaValidation,
    samples: &mut Samples<'_, '_>,
) -> fmt::Result {
    let help = "Batches that schema validation has refused, by the fault of their first bad record";
    let mut family =
        samples.encoder.encode_descriptor("broker_schema_refusals", help, None, MetricType::Counter)?;
    for ((topic, reason), count) in validation.refusals(&broker.metadata().image()) {
        let labels = [("topic", topic.as_str()), ("reason", reason.name())];
        ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
