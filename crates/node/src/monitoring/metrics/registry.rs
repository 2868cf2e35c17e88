//! Metrics of the schema registry, and of a broker's schema validation.

use std::fmt;

use klamm_broker::Broker;
use klamm_kafka_api::SchemaValidation;
use klamm_registry::{Monitor, Sample, SampleKind};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;

use super::host::{self, StartTime};
use super::samples::Samples;
use crate::monitoring::admin_http::NodeView;

pub(super) fn write_registry(monitor: &Monitor, samples: &mut Samples<'_, '_>) -> fmt::Result {
    monitor.samples().into_iter().try_for_each(|Sample { name, help, kind, value }| match kind {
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

/// A registry that runs without a node, as its admin listener shows it.
#[derive(Clone)]
pub(crate) struct RegistryView {
    monitor: Monitor,
    start: StartTime,
}

impl fmt::Debug for RegistryView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryView").finish_non_exhaustive()
    }
}

impl RegistryView {
    pub(crate) fn new(monitor: Monitor) -> Self {
        Self { monitor, start: StartTime::now() }
    }
}

impl Collector for RegistryView {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut samples = Samples { encoder: &mut encoder };
        host::write_process(self.start, &mut samples)?;
        write_registry(&self.monitor, &mut samples)
    }
}

impl NodeView for RegistryView {
    fn metrics(&self) -> String {
        let mut collectors = Registry::with_prefix("klamm");
        collectors.register_collector(Box::new(self.clone()));
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode(&mut text, &collectors);
        text
    }

    fn liveness(&self) -> (bool, String) {
        (true, "alive".to_owned())
    }

    fn readiness(&self) -> (bool, String) {
        let is_ready = self.monitor.is_ready();
        (is_ready, if is_ready { "ready" } else { "registry: waits for its topic" }.to_owned())
    }

    fn metadata(&self) -> Option<String> {
        None
    }
}
