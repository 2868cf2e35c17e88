//! Collects the metrics that clients push (KIP-714), and writes them for Prometheus.
//!
//! The modules below are pure. This one reads the clock and the metadata, holds the locks, and moves decoding to a
//! blocking thread. Neither decoding nor writing the page holds a lock, so no response waits for them.

mod instances;
mod otlp;
mod page;
mod series;
pub(crate) mod subscriptions;

use std::future::Future;
use std::sync::Arc;

use klamm_config::{ServerSettings, keys};
use klamm_metadata::ConfigurationsImage;
use klamm_protocol::messages::PushTelemetryRequest;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_record::Codec;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::instances::{Caller, InstanceKey, Instances, Limits, Push};
use self::series::{Labels, shortened};
use self::subscriptions::{Client, Subscription, Subscriptions};
use crate::dispatch::context::RequestContext;
use crate::server::blocking::spawn_for_client;

/// The most pushes that are decoded at a time. Decoding may need 32 bytes of memory for every two of a push.
const DECODERS_MAX: usize = 2;
/// The most client instances, as in Kafka.
const INSTANCES_MAX: usize = 16_384;
/// Kafka's name for the software of a client that has given none.
const UNKNOWN: &str = "unknown";

/// The client instances of a broker, and their latest metrics.
#[derive(derive_more::Debug)]
#[debug("ClientMetrics")]
pub struct ClientMetrics {
    origin: Instant,
    /// `telemetry.max.bytes`
    pub(crate) push_bytes_max: i32,
    subscriptions: Mutex<Arc<Subscriptions>>,
    instances: Mutex<Instances>,
    decoders: Arc<Semaphore>,
}

impl ClientMetrics {
    /// `None` if the node does not collect the metrics of clients.
    pub fn new(settings: &ServerSettings) -> Option<Arc<Self>> {
        if settings.get(keys::KLAMM_CLIENT_METRICS_EXPORT) == "none" {
            return None;
        }
        let series_max = usize::try_from(settings.get(keys::KLAMM_CLIENT_METRICS_SERIES_MAX)).unwrap_or(0);
        Some(Arc::new(Self {
            origin: Instant::now(),
            push_bytes_max: i32::try_from(settings.get(keys::TELEMETRY_MAX_BYTES)).unwrap_or(i32::MAX),
            subscriptions: Mutex::default(),
            instances: Mutex::new(Instances::new(Limits { instances_max: INSTANCES_MAX, series_max })),
            decoders: Arc::new(Semaphore::new(DECODERS_MAX)),
        }))
    }

    /// All series, in version 0.0.4 of Prometheus' text format. This may take long, so it belongs on a blocking thread.
    pub fn page(&self) -> String {
        let snapshot = self.instances.lock().snapshot(self.now_ms());
        page::write(&snapshot)
    }

    /// Returns what the client instance `id` is to push.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        context: &RequestContext,
        configs: &ConfigurationsImage,
        id: Uuid,
    ) -> Result<Subscription, ErrorCode> {
        let subscription = self.subscription(context, configs, id);
        let caller = self.caller(context, id, &subscription);
        let mut instances = self.instances.lock();
        instances.on_get(self.now_ms(), &caller)?;
        if subscription.metrics.is_empty() {
            instances.clear_series(&caller.key);
        }
        Ok(subscription)
    }

    /// Checks a push at once. The future decodes and stores it.
    pub(crate) fn push(
        self: &Arc<Self>,
        context: &RequestContext,
        configs: &ConfigurationsImage,
        request: PushTelemetryRequest,
    ) -> Result<impl Future<Output = Result<(), ErrorCode>> + Send + use<>, ErrorCode> {
        let id = request.client_instance_id;
        // Kafka reserves the ids 0 and 1.
        if u128::from_be_bytes(id.0) <= 1 {
            return Err(ErrorCode::InvalidRequest);
        }
        let caller = self.caller(context, id, &self.subscription(context, configs, id));
        let codec = usize::try_from(request.compression_type).ok().and_then(|number| Codec::ALL.get(number));
        let terminating = request.terminating;
        let push = Push { subscription_id: request.subscription_id, terminating, codec: codec.copied() };
        let codec = self.instances.lock().on_push(self.now_ms(), &caller, push)?;

        let client = client_labels(context, &caller.key);
        let metrics = self.clone();
        Ok(async move {
            // The semaphore is never closed.
            let permit = metrics.decoders.clone().acquire_owned().await.ok();
            let stored = spawn_for_client(move || {
                let _permit = permit;
                let bytes_max = u64::try_from(metrics.push_bytes_max).unwrap_or(0);
                let decoded = otlp::decode(codec, &request.metrics, bytes_max);
                let mut instances = metrics.instances.lock();
                let decoded = decoded.inspect_err(|_| instances.clear_series(&caller.key))?;
                instances.on_decoded(&caller.key, client, decoded, terminating);
                Ok(())
            });
            stored.await.unwrap_or(Err(ErrorCode::UnknownServerError))
        })
    }

    fn subscription(
        &self,
        context: &RequestContext,
        configs: &ConfigurationsImage,
        id: Uuid,
    ) -> Subscription {
        let mut current = self.subscriptions.lock();
        if !current.are_those_of(configs) {
            *current = Arc::new(current.updated(configs));
        }
        let subscriptions = current.clone();
        drop(current);
        subscriptions.select(&Client {
            instance_id: id,
            client_id: context.client_id.as_deref().unwrap_or_default(),
            software_name: context.software.name().unwrap_or(UNKNOWN),
            software_version: context.software.version().unwrap_or(UNKNOWN),
            address: context.peer,
        })
    }

    /// Identifies the sender of a request, and arranges for the end of its connection to be reported.
    fn caller(self: &Arc<Self>, context: &RequestContext, id: Uuid, subscription: &Subscription) -> Caller {
        let connection = context.connection;
        if self.instances.lock().add_connection(connection) {
            let metrics = self.clone();
            let on_end = move || metrics.instances.lock().on_connection_end(metrics.now_ms(), connection);
            context.connection_end.on_end(on_end);
        }
        let principal = shortened(&context.session.principal().to_string()).into();
        Caller {
            key: InstanceKey { id: id.0, principal },
            connection,
            subscription_id: subscription.id,
            interval_ms: subscription.interval_ms.into(),
        }
    }

    fn now_ms(&self) -> i64 {
        self.origin.elapsed().as_millis().try_into().unwrap_or(i64::MAX)
    }
}

/// The labels that identify a client. They come from its connection, since its pushes do not name it.
fn client_labels(context: &RequestContext, key: &InstanceKey) -> Box<str> {
    let instance_id = Uuid(key.id).to_string();
    let values = [
        context.client_id.as_deref().unwrap_or_default(),
        &instance_id,
        context.software.name().unwrap_or(UNKNOWN),
        context.software.version().unwrap_or(UNKNOWN),
        &key.principal,
    ];
    Labels::of_client(values).text()
}

#[cfg(test)]
#[path = "client_metrics/client_metrics_test.rs"]
mod tests;
