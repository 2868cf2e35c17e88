//! Registers the APIs by which clients push their metrics (KIP-714).

pub(crate) mod get_telemetry_subscriptions;
pub(crate) mod push_telemetry;

use std::sync::Arc;

use self::get_telemetry_subscriptions::GetTelemetrySubscriptionsHandler;
use self::push_telemetry::PushTelemetryHandler;
use crate::client_metrics::ClientMetrics;
use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::cluster::Cluster;

/// Like Kafka without an exporter, a broker that collects nothing does not advertise the APIs, so clients push nothing.
pub(crate) fn add_telemetry_apis(
    table: ApiTableBuilder,
    cluster: &Arc<Cluster>,
    metrics: Option<Arc<ClientMetrics>>,
) -> ApiTableBuilder {
    let Some(metrics) = metrics else { return table };
    table
        .handler(GetTelemetrySubscriptionsHandler { cluster: cluster.clone(), metrics: metrics.clone() })
        .handler(PushTelemetryHandler { cluster: cluster.clone(), metrics })
}
