//! The metrics of a node in Prometheus' text format.

mod clients;
mod controller;
mod front;
mod groups;
mod host;
mod lags;
mod mirrors;
mod overload;
mod partitions;
mod registry;
mod samples;
mod share_partitions;
mod share_state;
mod tier;
mod tool;
mod transactions;

use std::fmt;
use std::sync::Arc;

use klamm_broker::broker::Broker;
use klamm_broker::controller::lifecycle::BrokerPhase;
use klamm_broker::partition::ReplicaLag;
use klamm_broker::replica_manager::{LaggingReplica, ReplicaLags};
use klamm_broker_coordinators::Coordinators;
use klamm_controller::{ControllerMetrics, ControllerStatus};
use klamm_kafka_api::{ClientMetrics, SchemaValidation, SocketServer};
use klamm_metadata::{MetadataProvenance, SnapshotWriter};
use klamm_registry::Monitor;
use klamm_types::{AlarmCode, AlarmSeverity, DurationCounts, ErrorCode};
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use self::host::StartTime;
use self::partitions::TopicTotals;
use self::samples::{Samples, as_gauge};
pub use self::tool::ToolView;
use self::transactions::HeldPartitions;
use crate::monitoring::admin_http::NodeView;
use crate::monitoring::overload::Overload;
use crate::security::listener_security::Renewal;
use crate::security::node_links::NodeLinks;

/// The sources of a broker's metrics.
#[derive(Clone)]
pub(crate) struct BrokerView {
    pub(crate) broker: Arc<Broker>,
    pub(crate) coordinators: Coordinators,
    pub(crate) socket_server: Arc<SocketServer>,
    pub(crate) client_metrics: Option<Arc<ClientMetrics>>,
    pub(crate) validation: Arc<SchemaValidation>,
    pub(crate) overload: Overload,
    pub(crate) renewal: Arc<Renewal>,
}

/// The sources of a controller's metrics.
#[derive(Clone)]
pub(crate) struct ControllerView {
    pub(crate) status: watch::Receiver<ControllerStatus>,
    pub(crate) metrics: ControllerMetrics,
}

/// The running components of a node, and whether it serves.
#[derive(Default)]
struct NodeState {
    broker: Option<BrokerView>,
    controller: Option<ControllerView>,
    schema_registry: Option<Monitor>,
    is_serving: bool,
    is_stopping: bool,
    /// The replicas of its broker have been in sync since the start.
    has_caught_up: bool,
}

/// A node as its admin listener shows it. Clones show the same node.
#[derive(Clone, derive_more::Debug)]
#[debug("Observed")]
pub(crate) struct Observed {
    parts: Arc<Mutex<NodeState>>,
    history: Arc<History>,
    links: Arc<NodeLinks>,
}

impl Observed {
    /// A node that starts.
    pub(crate) fn new(links: Arc<NodeLinks>) -> Self {
        let history = History {
            start: StartTime::now(),
            held: HeldPartitions::default(),
            topics: TopicTotals::default(),
        };
        Self { parts: Arc::default(), history: Arc::new(history), links }
    }

    fn change(&self, change: impl FnOnce(&mut NodeState)) {
        change(&mut self.parts.lock());
    }

    pub(crate) fn set_controller(&self, controller: ControllerView) {
        self.change(|parts| parts.controller = Some(controller));
    }

    pub(crate) fn set_broker(&self, broker: BrokerView) {
        self.change(|parts| parts.broker = Some(broker));
    }

    pub(crate) fn set_registry(&self, monitor: Monitor) {
        self.change(|parts| parts.schema_registry = Some(monitor));
    }

    /// The listeners of clients are open, or there are none to open.
    pub(crate) fn set_serving(&self) {
        self.change(|parts| parts.is_serving = true);
    }

    pub(crate) fn set_stopping(&self) {
        self.change(|parts| parts.is_stopping = true);
    }

    /// Drops the references to the components, which would keep them alive after their shutdown.
    pub(crate) fn forget_parts(&self) {
        self.change(|parts| (parts.broker, parts.controller, parts.schema_registry) = (None, None, None));
    }
}

impl NodeView for Observed {
    fn metrics(&self, partitions_max: usize) -> String {
        let mut registry = Registry::with_prefix("klamm");
        registry.register_collector(Box::new(NodeCollector { node: self.clone(), partitions_max }));
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode(&mut text, &registry);
        text
    }

    fn client_metrics(&self) -> Option<String> {
        let metrics = self.parts.lock().broker.as_ref()?.client_metrics.clone()?;
        Some(metrics.page())
    }

    fn liveness(&self) -> (bool, String) {
        if let Some(work) = self.links.health.stuck_work().filter(|_| self.links.health.is_dead()) {
            return (false, format!("stuck: {work}"));
        }
        let parts = self.parts.lock();
        let failure = parts.controller.as_ref().and_then(|view| view.status.borrow().failure.clone());
        match failure {
            Some(reason) => (false, format!("controller: stopped: {reason}")),
            None => (true, "alive".to_owned()),
        }
    }

    fn readiness(&self) -> (bool, String) {
        if let Some(work) = self.links.health.stuck_work() {
            return (false, format!("stuck: {work}"));
        }
        let mut parts = self.parts.lock();
        let mut lines = Vec::new();
        // Replicas are checked only until they first are in sync: a node that falls behind later stays ready.
        if parts.is_serving && !parts.has_caught_up {
            let behind = parts.broker.as_ref().map_or(0, |view| view.broker.replicas().catching_up());
            lines.extend((behind > 0).then(|| format!("broker: {behind} replicas are not in sync yet")));
            parts.has_caught_up = behind == 0;
        }
        let mut is_ready = parts.has_caught_up && !parts.is_stopping;
        let is_no_voter = parts.broker.as_ref().is_some_and(|view| view.broker.is_no_voter());
        if parts.controller.is_some() && is_no_voter {
            lines.push("controller: no voter; `klamm node add --voter` makes it one".to_owned());
        } else if let Some(view) = &parts.controller {
            let status = view.status.borrow();
            is_ready &= status.is_ready;
            let leader =
                status.leader.as_ref().map_or_else(|| "no node".to_owned(), |at| at.node_id.to_string());
            let term = status.term;
            lines.push(format!("controller: {:?}, led by {leader} in term {term}", status.role));
            if !status.awaited.is_empty() {
                is_ready = false;
                lines.push(format!("controller: waits for {}", status.awaited.join(",")));
            }
        }
        if let Some(view) = &parts.broker {
            let state = view.broker.lifecycle().state();
            is_ready &= state.phase == BrokerPhase::Active;
            lines.push(format!("broker: {:?}, epoch {}", state.phase, state.epoch));
            for (dir, missing) in view.broker.replicas().log_dirs().full() {
                lines.push(format!("disk full: {} lacks {missing} bytes", dir.display()));
            }
            let disks = view.broker.replicas().log_dirs().disks();
            is_ready &= !disks.iter().all(|disk| disk.health().is_hung());
            lines.extend(disks.iter().filter_map(|disk| disk.problem()));
            if state.phase == BrokerPhase::Active && !view.broker.is_in_session() {
                is_ready = false;
                lines.push("broker: no controller has answered it for longer than its session".to_owned());
            }
        }
        lines.push(
            if parts.is_stopping {
                "stopping"
            } else if is_ready {
                "ready"
            } else {
                "starting"
            }
            .to_owned(),
        );
        (is_ready, lines.join("\n"))
    }

    fn metadata(&self) -> Option<String> {
        let image = {
            let parts = self.parts.lock();
            parts.broker.as_ref()?.broker.metadata().image()
        };
        // Equal images have equal snapshots, byte for byte.
        let digest = |(bytes, crc): (usize, u32), part: bytes::Bytes| {
            (bytes + part.len(), crc32c::crc32c_append(crc, &part))
        };
        let (bytes, crc) = SnapshotWriter::new(&image).parts().fold((0, 0), digest);
        let MetadataProvenance { last_offset, last_epoch } = image.provenance;
        Some(format!("offset={last_offset} epoch={last_epoch} bytes={bytes} crc32c={crc:08x}"))
    }
}

/// What one scrape needs of earlier ones.
struct History {
    start: StartTime,
    held: HeldPartitions,
    topics: TopicTotals,
}

/// Reads the counters of all parts for one request.
#[derive(Debug)]
struct NodeCollector {
    node: Observed,
    /// How many partitions get series of their own.
    partitions_max: usize,
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let (broker, controller, schema_registry) = {
            let parts = self.node.parts.lock();
            (parts.broker.clone(), parts.controller.clone(), parts.schema_registry.clone())
        };
        let mut samples = Samples { encoder: &mut encoder };
        host::write_process(self.node.history.start, &mut samples)?;
        let certificates = broker
            .as_ref()
            .map_or_else(|| self.node.links.certificates(), |view| view.renewal.certificates());
        clients::write_certificates(&certificates, &mut samples)?;
        if let Some(ControllerView { status, metrics }) = controller {
            let status = status.borrow().clone();
            controller::of_controller(&status, &mut samples)?;
            controller::of_cluster(&metrics, &mut samples)?;
        }
        if let Some(view) = &broker {
            self.write_broker(view, &mut samples)?;
        }
        schema_registry.map_or(Ok(()), |monitor| registry::write_samples(monitor.samples(), &mut samples))
    }
}

impl NodeCollector {
    fn write_broker(&self, view: &BrokerView, samples: &mut Samples<'_, '_>) -> fmt::Result {
        let BrokerView { broker, coordinators, socket_server, validation, overload, .. } = view;
        let history = &self.node.history;
        let max = self.partitions_max;
        of_broker(broker, samples)?;
        samples.alarms(broker)?;
        of_followers(broker, samples)?;
        host::write_disks(broker, samples)?;
        host::write_demotions(broker, samples)?;
        host::write_moves(broker, samples)?;
        host::write_flushes(broker, samples)?;
        registry::write_refusals(broker, validation, samples)?;
        mirrors::write_mirrors(broker, samples)?;
        tier::write_tier(broker, samples)?;
        transactions::write_transactions(
            broker,
            &coordinators.transactions.coordinator,
            &history.held,
            samples,
        )?;
        share_state::write_share_state(coordinators, samples)?;
        front::write_socket_server(socket_server, samples)?;
        overload::write_overload(socket_server, overload, samples)?;
        let mut lags = lags::Lags::new(max);
        groups::write_groups(&coordinators.groups, broker.clock().wall(), &mut lags, samples)?;
        lags::write_lags(&lags, samples)?;
        let omitted = [
            ("partitions", partitions::write_partitions(broker, &history.topics, max, samples)?),
            ("group_partitions", lags.omitted),
            (
                "share_partitions",
                share_partitions::write_share_partitions(&coordinators.share_partitions, max, samples)?,
            ),
            ("throttled_clients", clients::write_throttling(socket_server, samples)?),
        ];
        let omitted = omitted.into_iter().map(|(kind, count)| ([("kind", kind)], as_gauge(count)));
        samples.gauges(
            "metrics_omitted",
            "Entries that have no series of their own, because of a limit",
            omitted,
        )
    }
}

impl Samples<'_, '_> {
    /// The number of requests, like Kafka's `RequestsPerSec`.
    fn requests(&mut self, socket_server: &SocketServer) -> fmt::Result {
        let help = "Requests answered, by API and version";
        let mut family = self.encoder.encode_descriptor("front_requests", help, None, MetricType::Counter)?;
        for (key, version, count) in socket_server.request_counts() {
            let labels = [("request", key.name().to_owned()), ("version", version.to_string())];
            ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
        }
        let help =
            "How long requests took, by API: from their arrival until the response was ready to be sent";
        let durations = socket_server.request_durations();
        let durations = durations.map(|(key, counts)| (("request", key.name().to_owned()), counts));
        self.durations("front_request_duration_seconds", help, durations)?;
        let help = "Errors in responses, by API and Kafka's name of the error; one response may have several";
        let mut family = self.encoder.encode_descriptor("front_errors", help, None, MetricType::Counter)?;
        for (key, code, count) in socket_server.error_counts() {
            let error =
                ErrorCode::from_code(code).map_or_else(|| code.to_string(), |code| code.name().to_owned());
            let labels = [("request", key.name().to_owned()), ("error", error)];
            ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }

    /// One histogram for each value of a label.
    fn durations(
        &mut self,
        name: &str,
        help: &str,
        all: impl Iterator<Item = ((&'static str, String), DurationCounts)>,
    ) -> fmt::Result {
        let mut family = self.encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (label, DurationCounts { sum, count, buckets }) in all {
            let labels = [label];
            let mut metric = family.encode_family(&labels)?;
            metric.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        Ok(())
    }
}

impl Samples<'_, '_> {
    /// One gauge for each code, so that a series exists before its first alarm.
    fn alarms(&mut self, broker: &Broker) -> fmt::Result {
        let help = "Lasting faults that this broker sees, by code; `klamm cluster health` lists them";
        let mut family =
            self.encoder.encode_descriptor("broker_active_alarms", help, None, MetricType::Gauge)?;
        let alarms = broker.alarms();
        // Users alert on this metric. Of the warnings, it is documented to count only one.
        let is_counted = |code: &&AlarmCode| {
            code.severity() != AlarmSeverity::Warning || **code == AlarmCode::DefaultsDiffer
        };
        for code in AlarmCode::ALL.iter().filter(is_counted) {
            let count = alarms.iter().filter(|alarm| alarm.code == *code).count();
            ConstGauge::new(as_gauge(count)).encode(family.encode_family(&[("code", code.name())])?)?;
        }
        Ok(())
    }

    /// One gauge for each listed follower.
    fn lagging(
        &mut self,
        name: &str,
        help: &str,
        lags: &ReplicaLags,
        value: impl Fn(ReplicaLag) -> i64,
    ) -> fmt::Result {
        let mut family = self.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for LaggingReplica { partition, broker, lag } in &lags.worst {
            let labels = [
                ("topic", partition.topic.to_string()),
                ("partition", partition.partition.to_string()),
                ("replica", broker.to_string()),
            ];
            ConstGauge::new(value(*lag)).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

/// A follower that has not been caught up for longer than this gets its own gauges.
const LAGGING_AFTER_MS: u64 = 1_000;
/// The most followers with their own gauges.
const LAGGING_NAMED_MAX: usize = 100;

/// How far followers are behind, as the leaders here see it.
fn of_followers(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let lags = broker.replicas().replica_lags(LAGGING_AFTER_MS, LAGGING_NAMED_MAX);
    let as_gauge = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    for (name, help, value) in [
        (
            "broker_replica_lag_records_max",
            "The largest lag of a follower of this broker's leaders, in records",
            as_gauge(lags.records_max),
        ),
        (
            "broker_replica_lag_milliseconds_max",
            "The longest time since a follower of this broker's leaders was last caught up",
            as_gauge(lags.millis_max),
        ),
        (
            "broker_lagging_replicas",
            "Followers of this broker's leaders that have not been caught up for a second",
            i64::try_from(lags.lagging).unwrap_or(i64::MAX),
        ),
    ] {
        samples.gauge(name, help, value)?;
    }
    let of_records = |lag: ReplicaLag| as_gauge(lag.records);
    let of_millis = |lag: ReplicaLag| as_gauge(lag.millis);
    samples.lagging(
        "broker_replica_lag_records",
        "Records that a lagging follower lacks",
        &lags,
        of_records,
    )?;
    samples.lagging(
        "broker_replica_lag_milliseconds",
        "The time since a lagging follower was last caught up",
        &lags,
        of_millis,
    )
}

fn of_log_cleaner(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let cleaner = broker.replicas().log_cleaner().gauges();
    for (name, help, value) in [
        (
            "broker_cleaner_max_dirty_percent",
            "Largest part of a compacted partition that is not cleaned yet",
            (100.0 * cleaner.dirty_ratio_max) as i64,
        ),
        (
            "broker_uncleanable_partitions",
            "Partitions that the log cleaner cannot clean; the log names them",
            as_gauge(cleaner.uncleanable_partitions),
        ),
        (
            "broker_uncleanable_bytes",
            "Bytes in partitions that cannot be cleaned",
            i64::try_from(cleaner.uncleanable_bytes).unwrap_or(i64::MAX),
        ),
    ] {
        samples.gauge(name, help, value)?;
    }
    let help = "Compacted partitions in which expired tombstones or markers wait for this other replica";
    let name = "broker_tombstones_held_partitions";
    let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (replica, partitions) in broker.replicas().log_cleaner().held_back() {
        let labels = [("replica", replica.to_string())];
        ConstGauge::new(as_gauge(partitions)).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn of_broker(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let state = broker.lifecycle().state();
    let is_active = i64::from(state.phase == BrokerPhase::Active);
    samples.gauge("broker_active", "1 while the controller lets this broker serve", is_active)?;
    samples.gauge("broker_epoch", "The epoch of this broker's registration", state.epoch.0)?;
    let applied = broker.metadata().applied_offset().0;
    samples.gauge(
        "broker_metadata_applied_offset",
        "The last metadata offset that is applied here",
        applied,
    )?;
    let gauges = broker.replicas().gauges();
    for (name, help, value) in [
        ("broker_partitions", "Replicas on this broker", gauges.partitions),
        ("broker_leaders", "Replicas that lead", gauges.leaders),
        (
            "broker_under_replicated_partitions",
            "Leaders on this broker with a replica out of sync",
            gauges.under_replicated,
        ),
        (
            "broker_under_min_isr_partitions",
            "Leaders on this broker whose ISR is below min.insync.replicas",
            gauges.under_min_isr,
        ),
        (
            "broker_at_min_isr_partitions",
            "Leaders on this broker whose ISR is exactly at min.insync.replicas",
            gauges.at_min_isr,
        ),
        ("broker_offline_replicas", "Replicas whose log is out of service", gauges.offline),
    ] {
        samples.gauge(name, help, as_gauge(value))?;
    }
    of_log_cleaner(broker, samples)?;
    let dirs = broker.replicas().log_dirs().statuses();
    let offline = dirs.iter().filter(|dir| dir.failure.is_some()).count();
    samples.gauge("broker_log_dirs", "Log directories", as_gauge(dirs.len()))?;
    samples.gauge("broker_offline_log_dirs", "Log directories that are out of service", as_gauge(offline))?;
    let full = broker.replicas().log_dirs().full().len();
    samples.gauge("broker_full_log_dirs", "Log directories whose disks refuse records", as_gauge(full))?;
    let trash = i64::try_from(broker.replicas().log_dirs().trash_bytes()).unwrap_or(i64::MAX);
    samples.gauge("broker_trash_bytes", "Bytes in the logs of deleted topics that can come back", trash)?;
    of_broker_counters(broker, samples)
}

fn of_broker_counters(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let metrics = broker.replicas().metrics();
    for (name, help, counter) in [
        ("broker_bytes_in", "Bytes that clients appended", &metrics.bytes_in),
        ("broker_records_in", "Records that clients appended", &metrics.records_in),
        ("broker_bytes_out", "Bytes sent to consumers", &metrics.bytes_out),
        ("broker_replication_bytes_in", "Bytes copied from leaders", &metrics.replication_bytes_in),
        ("broker_replication_bytes_out", "Bytes sent to followers", &metrics.replication_bytes_out),
        ("broker_isr_expands", "In-sync sets that grew", &metrics.isr_expands),
        ("broker_isr_shrinks", "In-sync sets that shrank", &metrics.isr_shrinks),
        ("broker_failed_appends", "Appends refused or not acknowledged", &metrics.failed_appends),
        ("broker_damaged_ranges", "Ranges of offsets in which corruption was found", &metrics.damaged_ranges),
        ("broker_repaired_segments", "Segments that repairs have replaced", &metrics.repaired_segments),
        (
            "broker_repair_bytes_in",
            "Bytes that repairs have copied from other replicas",
            &metrics.repair_bytes_in,
        ),
        ("broker_scrubbed_bytes", "Bytes that the scrub has read", &metrics.scrubbed_bytes),
        ("broker_cleaned_bytes", "Bytes that the log cleaner has gone through", &metrics.cleaned_bytes),
        (
            "broker_cleaner_removed_bytes",
            "Bytes that the log cleaner has removed",
            &metrics.cleaner_removed_bytes,
        ),
        ("broker_alarms", "Problems that an operator must look at; each was logged", &metrics.alarms),
    ] {
        samples.counter(name, help, counter.get())?;
    }
    Ok(())
}
