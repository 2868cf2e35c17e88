//! Counts one request towards the quotas of its client.

use std::sync::Arc;
use std::time::Duration;

use klamm_security::quota::{QuotaKind, SampledRate, TokenBucket};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::sensors::Sensor;
use super::throttled::ThrottledClients;
use crate::dispatch::response::BoxFuture;
use crate::login::session::Session;

/// The quotas of one request.
#[derive(Debug)]
pub(crate) struct RequestQuota {
    pub(super) session: Arc<Session>,
    pub(super) time: Option<Sensor<SampledRate>>,
    pub(super) produced: Option<Sensor<SampledRate>>,
    pub(super) fetched: Option<Sensor<SampledRate>>,
    pub(super) mutations: Option<Sensor<TokenBucket>>,
    pub(super) client_id: Option<Arc<str>>,
    pub(super) throttled: Arc<ThrottledClients>,
    /// How long the request has occupied a thread.
    pub(super) busy: Mutex<Duration>,
    /// The longest throttle time of its quotas.
    pub(super) throttle: Mutex<Duration>,
}

impl RequestQuota {
    pub(super) fn throttle(&self, kind: QuotaKind, time: Duration) {
        if !time.is_zero() {
            let client_id = self.client_id.as_deref().unwrap_or_default();
            self.throttled.record(self.session.principal().name(), client_id, kind, time);
        }
        let mut longest = self.throttle.lock();
        *longest = time.max(*longest);
        self.session.mute(time);
    }

    /// Produced bytes count on arrival, so that the requests that are queued behind this one wait.
    pub(crate) fn on_request(&self, bytes: usize) {
        if let Some(sensor) = &self.produced {
            self.throttle(QuotaKind::ProducerBytes, sensor.record(bytes as f64));
        }
    }

    /// Counts the response and the request time. Returns the throttle time of the request.
    pub(crate) fn on_response(&self, bytes: usize) -> Duration {
        if let Some(sensor) = &self.fetched {
            self.throttle(QuotaKind::ConsumerBytes, sensor.record(bytes as f64));
        }
        if let Some(sensor) = &self.time {
            let percent = self.busy.lock().as_secs_f64() * 100.0;
            // One slow request, for example in a paused process, must not cost a consumer its session.
            self.throttle(QuotaKind::RequestTime, sensor.record(percent).min(sensor.window.sample_time));
        }
        *self.throttle.lock()
    }

    /// How many bytes a fetch may return within the quota. At least 1, which yields one batch.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.fetched.as_ref().map_or(usize::MAX, |sensor| sensor.remaining().max(1.0) as usize)
    }

    /// Counts time in which the request has occupied a thread.
    pub(crate) fn on_busy(&self, time: Duration) {
        *self.busy.lock() += time;
    }

    /// Counts the time in which `future` runs, but not the time in which it waits.
    pub(crate) fn timed_future(self: Arc<Self>, mut future: BoxFuture<()>) -> BoxFuture<()> {
        Box::pin(std::future::poll_fn(move |context| {
            let started = Instant::now();
            let polled = future.as_mut().poll(context);
            self.on_busy(started.elapsed());
            polled
        }))
    }
}
