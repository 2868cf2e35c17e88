//! The metrics and the health of a process that is no node: a schema registry by itself, or a mirror's copier.

use std::fmt;
use std::sync::Arc;

use klamm_registry::Sample;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

use super::host::{self, StartTime};
use super::registry::write_samples;
use super::samples::Samples;
use crate::monitoring::admin_http::NodeView;

#[derive(Clone, derive_more::Debug)]
#[debug("ToolView")]
pub struct ToolView {
    samples: Arc<dyn Fn() -> Vec<Sample> + Send + Sync>,
    readiness: Arc<dyn Fn() -> Result<(), String> + Send + Sync>,
    start: StartTime,
}

impl ToolView {
    /// `readiness` returns the reason if the process cannot do its work.
    pub fn new(
        samples: impl Fn() -> Vec<Sample> + Send + Sync + 'static,
        readiness: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        Self { samples: Arc::new(samples), readiness: Arc::new(readiness), start: StartTime::now() }
    }
}

impl Collector for ToolView {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut samples = Samples { encoder: &mut encoder };
        host::write_process(self.start, &mut samples)?;
        write_samples((self.samples)(), &mut samples)
    }
}

impl NodeView for ToolView {
    fn metrics(&self, _partitions_max: usize) -> String {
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
        (self.readiness)().map_or_else(|reason| (false, reason), |()| (true, "ready".to_owned()))
    }

    fn metadata(&self) -> Option<String> {
        None
    }
}
