//! Enforces client quotas on this broker.
//!
//! A request over quota is handled and answered at once. Its response has the throttle time, and its connection is not
//! read for that long (KIP-219). While the cluster has no quota, a request costs one check of the metadata image.

pub(crate) mod request_quota;
pub(crate) mod sensors;
mod throttle_time;
mod throttled;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use klamm_config::{Key, keys};
use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_security::quota::{self, QuotaKind, QuotaWindow, SampledRate, TokenBucket};
use parking_lot::Mutex;

use self::request_quota::RequestQuota;
use self::sensors::Sensors;
use self::throttled::ThrottledClients;
use crate::dispatch::context::RequestContext;
use crate::handlers::cluster::Cluster;
use crate::handlers::cluster::controller_request::ApiError;

pub use throttle_time::ThrottleTime;
pub use throttled::{ThrottledClient, Throttling};

const CONNECTION_RATE: Key<i64> = keys::MAX_CONNECTION_CREATION_RATE;
/// The longest delay of a new connection by the connection rate; beyond it, connections are closed. Clients
/// give up after about this time, so a longer queue would spend the rate on connections that are gone.
const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(5);

/// The usage of all clients of this broker.
pub(crate) struct ClientQuotas {
    cluster: Arc<Cluster>,
    rates: Sensors<SampledRate>,
    mutations: Sensors<TokenBucket>,
    connections: Sensors<TokenBucket>,
    /// The value of [`CONNECTION_RATE`] that the node was started with.
    connection_rate: i64,
    pub(crate) throttled: Arc<ThrottledClients>,
}

/// What happens to a new connection (KIP-612).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    ServeAfter(Duration),
    /// The delay keeps the client from reconnecting at once.
    CloseAfter(Duration),
}

impl ClientQuotas {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        let window = |samples, seconds| QuotaWindow {
            samples: u32::try_from(cluster.settings.unsigned(samples)).unwrap_or(u32::MAX),
            sample_time: Duration::from_secs(cluster.settings.unsigned(seconds)),
        };
        let of_clients = window(keys::QUOTA_WINDOW_NUM, keys::QUOTA_WINDOW_SIZE_SECONDS);
        Self {
            rates: Sensors::new(of_clients),
            mutations: Sensors::new(window(
                keys::CONTROLLER_QUOTA_WINDOW_NUM,
                keys::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS,
            )),
            connections: Sensors::new(of_clients),
            connection_rate: cluster.settings.get(CONNECTION_RATE),
            throttled: Arc::default(),
            cluster,
        }
    }

    /// The quotas that apply to a request; `None` if there are none.
    pub(crate) fn of_request(&self, context: &RequestContext) -> Option<Arc<RequestQuota>> {
        let key = context.key;
        // These come before the client has a principal.
        let is_exempt = matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate);
        if is_exempt || !self.cluster.metadata.has_quotas() {
            return None;
        }
        let (image, principal) = (self.cluster.metadata.image(), context.session.principal());
        let kinds = [
            QuotaKind::RequestTime,
            QuotaKind::ProducerBytes,
            QuotaKind::ConsumerBytes,
            QuotaKind::ControllerMutations,
        ];
        let client_id = context.client_id.as_deref().unwrap_or_default();
        let [time, produced, fetched, mutations] =
            quota::of_client(&image, kinds, principal.name(), client_id);
        let produced = produced.filter(|_| key == ApiKey::Produce);
        let fetched = fetched.filter(|_| matches!(key, ApiKey::Fetch | ApiKey::ShareFetch));
        let mutations = mutations.filter(|_| {
            matches!(key, ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics)
        });
        time.or(produced).or(fetched).or(mutations)?;
        let rate = |kind: QuotaKind, quota: quota::Quota<'_>| {
            self.rates.get((kind, quota.user, quota.client_id), quota.limit)
        };
        Some(Arc::new(RequestQuota {
            session: context.session.clone(),
            time: time.map(|quota| rate(QuotaKind::RequestTime, quota)),
            produced: produced.map(|quota| rate(QuotaKind::ProducerBytes, quota)),
            fetched: fetched.map(|quota| rate(QuotaKind::ConsumerBytes, quota)),
            mutations: mutations.map(|quota| self.mutations.get((quota.user, quota.client_id), quota.limit)),
            client_id: context.client_id.clone(),
            throttled: Arc::clone(&self.throttled),
            busy: Mutex::default(),
            throttle: Mutex::default(),
        }))
    }

    /// Counts a new connection of a client.
    pub(crate) fn admit_connection(&self, address: IpAddr) -> Admission {
        let image = self.cluster.metadata.image();
        if let Some(limit) = quota::of_address(&image, address) {
            let sensor = self.connections.get(Some(address), limit);
            if let Err(wait) = sensor.try_take(1.0) {
                return Admission::CloseAfter(wait.min(sensor.window.sample_time));
            }
        }
        let Some(limit) = self.connection_rate(&image) else { return Admission::ServeAfter(Duration::ZERO) };
        let sensor = self.connections.get(None::<IpAddr>, limit);
        if sensor.take(0.0) >= CONNECTION_WAIT_MAX {
            return Admission::CloseAfter(Duration::ZERO);
        }
        Admission::ServeAfter(sensor.take(1.0))
    }

    fn connection_rate(&self, image: &MetadataImage) -> Option<f64> {
        let resources = [ConfigResource::Broker(self.cluster.broker), ConfigResource::BrokerDefault];
        let dynamic = resources
            .iter()
            .find_map(|resource| image.configs.value(resource, CONNECTION_RATE.name())?.trim().parse().ok());
        let rate = i32::try_from(dynamic.unwrap_or(self.connection_rate)).ok()?;
        // A rate of 0 counts as 1, so that an administrator can still connect and change it.
        (rate < i32::MAX).then(|| f64::from(rate.max(1)))
    }
}

/// Counts the partitions that a request creates or deletes in one topic (KIP-599).
///
/// # Errors
/// The quota is used up. Versions that do not know this error are throttled instead.
pub(crate) fn admit_mutation(
    context: &RequestContext,
    partitions: impl FnOnce() -> usize,
) -> Result<(), ApiError> {
    let Some(quota) = &context.quota else { return Ok(()) };
    let Some(sensor) = &quota.mutations else { return Ok(()) };
    let knows_error = matches!(
        (context.key, context.version),
        (ApiKey::CreateTopics, 6..) | (ApiKey::CreatePartitions, 3..) | (ApiKey::DeleteTopics, 5..)
    );
    match partitions() {
        0 => Ok(()),
        count if knows_error => sensor.try_take(count as f64).map_err(|wait| {
            quota.throttle(QuotaKind::ControllerMutations, wait);
            ApiError::plain(ErrorCode::ThrottlingQuotaExceeded)
        }),
        count => {
            quota.throttle(QuotaKind::ControllerMutations, sensor.take(count as f64));
            Ok(())
        }
    }
}
