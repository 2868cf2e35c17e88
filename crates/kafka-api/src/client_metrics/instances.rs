//! The client instances of a broker: when each may ask and push, and its latest series. A pure state machine.
//!
//! An instance ends three intervals after its last request, or a minute after its connection, so that a scrape still
//! finds its last push. A connection has one instance at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_protocol::ErrorCode;
use klamm_record::Codec;

use super::otlp::Decoded;
use super::series::Series;
use crate::dispatch::context::ConnectionId;

/// The shortest life of an idle instance, and the life of one without a connection.
const LINGER_MS: i64 = 60_000;
/// The bytes of names and labels that series may have on average, when there are as many as allowed.
const BYTES_PER_SERIES: usize = 512;

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Beyond this, the instance that would end first is evicted.
    pub(super) instances_max: usize,
    pub(super) series_max: usize,
}

/// Identifies a client instance. The key includes the principal, so that a user who learns the id of an
/// instance cannot change its series or throttle it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InstanceKey {
    pub(super) id: [u8; 16],
    pub(super) principal: Arc<str>,
}

/// The sender of a request, and its current subscription.
#[derive(Clone, Debug)]
pub(super) struct Caller {
    pub(super) key: InstanceKey,
    pub(super) connection: ConnectionId,
    pub(super) subscription_id: i32,
    pub(super) interval_ms: i64,
}

/// The head of a push.
#[derive(Clone, Copy, Debug)]
pub(super) struct Push {
    pub(super) subscription_id: i32,
    pub(super) terminating: bool,
    /// `None` if it is unknown.
    pub(super) codec: Option<Codec>,
}

/// The series of one instance, with deltas added up. Each push replaces them.
#[derive(Debug, Default)]
pub(super) struct InstanceSeries {
    /// The labels that all of them have.
    pub(super) client: Box<str>,
    /// Sorted by [`Series::key`].
    pub(super) series: Vec<Series>,
    /// The length of all their names and labels on the page.
    bytes: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) series: usize,
    pub(super) pushes: usize,
    pub(super) dropped_points: usize,
    pub(super) evictions: usize,
}

/// What the page shows.
pub(super) struct Snapshot {
    pub(super) instances: Vec<Arc<InstanceSeries>>,
    pub(super) counts: Counts,
}

struct Instance {
    connection: ConnectionId,
    subscription_id: i32,
    expires_at: i64,
    pace: Pace,
    series: Arc<InstanceSeries>,
}

/// The state that decides whether an instance's next request is throttled. It is reset by a new connection or
/// subscription.
#[derive(Default)]
struct Pace {
    /// The time of the last request that was not throttled.
    last_request_at: Option<i64>,
    /// The last request was for the subscription. Clients add a jitter to the first interval after it.
    may_push_early: bool,
    /// The last push failed with an error after which clients ask for their subscription.
    may_get_early: bool,
    has_terminated: bool,
}

impl Pace {
    fn is_due(&self, now_ms: i64, caller: &Caller) -> bool {
        self.last_request_at.is_none_or(|last| now_ms - last >= caller.interval_ms)
    }
}

pub(super) struct Instances {
    limits: Limits,
    instances: BTreeMap<InstanceKey, Instance>,
    by_expiry: BTreeSet<(i64, InstanceKey)>,
    /// The instance that each open connection has used last.
    connections: BTreeMap<ConnectionId, Option<InstanceKey>>,
    /// The sum of [`InstanceSeries::bytes`].
    bytes: usize,
    counts: Counts,
}

impl Instances {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            instances: BTreeMap::new(),
            by_expiry: BTreeSet::new(),
            connections: BTreeMap::new(),
            bytes: 0,
            counts: Counts::default(),
        }
    }

    /// Returns whether the connection is new. Its end must then be reported.
    pub(super) fn add_connection(&mut self, connection: ConnectionId) -> bool {
        let is_new = !self.connections.contains_key(&connection);
        self.connections.entry(connection).or_default();
        is_new
    }

    /// Admits a request for the subscription.
    pub(super) fn on_get(&mut self, now_ms: i64, caller: &Caller) -> Result<(), ErrorCode> {
        let pace = self.touch(now_ms, caller);
        if !pace.may_get_early && !pace.is_due(now_ms, caller) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        pace.last_request_at = Some(now_ms);
        pace.may_push_early = true;
        pace.may_get_early = false;
        Ok(())
    }

    /// Admits a push, with the checks in Kafka's order.
    pub(super) fn on_push(&mut self, now_ms: i64, caller: &Caller, push: Push) -> Result<Codec, ErrorCode> {
        let pace = self.touch(now_ms, caller);
        if pace.has_terminated {
            return Err(ErrorCode::InvalidRequest);
        }
        if !push.terminating && !pace.may_push_early && !pace.is_due(now_ms, caller) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        let result = if push.subscription_id == caller.subscription_id {
            push.codec.ok_or(ErrorCode::UnsupportedCompressionType)
        } else {
            Err(ErrorCode::UnknownSubscriptionId)
        };
        pace.last_request_at = Some(now_ms);
        pace.may_push_early = false;
        pace.may_get_early = result.is_err();
        result
    }

    /// Stores an admitted push as far as the limits allow. Only now does a terminating one end the pushes of its
    /// instance, so a client can repeat one that was refused (KAFKA-20898).
    pub(super) fn on_decoded(
        &mut self,
        key: &InstanceKey,
        client: Box<str>,
        push: Decoded,
        terminating: bool,
    ) {
        self.counts.pushes += 1;
        self.counts.dropped_points += push.dropped;
        let Some(instance) = self.instances.get_mut(key) else {
            self.counts.dropped_points += push.series.len();
            return;
        };
        instance.pace.has_terminated |= terminating;
        let previous = &instance.series;
        self.counts.series -= previous.series.len();
        self.bytes -= previous.bytes;

        let mut stored = InstanceSeries { client, ..InstanceSeries::default() };
        for mut series in push.series {
            let bytes = series.name.len() + series.labels.len() + stored.client.len();
            let series_max = self.limits.series_max;
            if self.counts.series >= series_max || self.bytes + bytes > series_max * BYTES_PER_SERIES {
                self.counts.dropped_points += 1;
                continue;
            }
            if series.is_delta {
                series.value += previous.sum(&series);
            }
            self.counts.series += 1;
            self.bytes += bytes;
            stored.bytes += bytes;
            stored.series.push(series);
        }
        instance.series = Arc::new(stored);
    }

    /// Removes the series of an instance whose requests keep it alive, but bring no new values.
    pub(super) fn clear_series(&mut self, key: &InstanceKey) {
        let Some(instance) = self.instances.get_mut(key) else { return };
        let cleared = std::mem::take(&mut instance.series);
        self.counts.series -= cleared.series.len();
        self.bytes -= cleared.bytes;
    }

    pub(super) fn on_connection_end(&mut self, now_ms: i64, connection: ConnectionId) {
        let Some(key) = self.connections.remove(&connection).flatten() else { return };
        let Some(instance) = self.instances.get_mut(&key) else { return };
        if instance.connection == connection {
            self.by_expiry.remove(&(instance.expires_at, key.clone()));
            instance.expires_at = instance.expires_at.min(now_ms + LINGER_MS);
            self.by_expiry.insert((instance.expires_at, key));
        }
    }

    pub(super) fn snapshot(&mut self, now_ms: i64) -> Snapshot {
        self.expire(now_ms);
        let instances = self.instances.values().map(|instance| instance.series.clone()).collect();
        Snapshot { instances, counts: self.counts }
    }

    /// Creates the caller's instance, or prolongs its life.
    fn touch(&mut self, now_ms: i64, caller: &Caller) -> &mut Pace {
        let Caller { ref key, connection, subscription_id, interval_ms } = *caller;
        self.expire(now_ms);
        if let Some(earlier) = self.connections.insert(connection, Some(key.clone())).flatten()
            && earlier != *key
            && self.instances.get(&earlier).is_some_and(|instance| instance.connection == connection)
        {
            self.remove(&earlier);
        }
        if self.instances.len() >= self.limits.instances_max
            && !self.instances.contains_key(key)
            && let Some((_, first)) = self.by_expiry.pop_first()
        {
            self.remove(&first);
            self.counts.evictions += 1;
        }

        let expires_at = now_ms + LINGER_MS.max(3 * interval_ms);
        let instance = self.instances.entry(key.clone()).or_insert_with(|| Instance {
            connection,
            subscription_id,
            expires_at,
            pace: Pace::default(),
            series: Arc::default(),
        });
        self.by_expiry.remove(&(instance.expires_at, key.clone()));
        self.by_expiry.insert((expires_at, key.clone()));
        instance.expires_at = expires_at;
        if instance.connection != connection || instance.subscription_id != subscription_id {
            instance.connection = connection;
            instance.subscription_id = subscription_id;
            instance.pace = Pace::default();
        }
        &mut instance.pace
    }

    fn expire(&mut self, now_ms: i64) {
        while let Some((_, key)) = self.by_expiry.first().filter(|(at, _)| *at <= now_ms).cloned() {
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &InstanceKey) {
        self.clear_series(key);
        let Some(instance) = self.instances.remove(key) else { return };
        self.by_expiry.remove(&(instance.expires_at, key.clone()));
    }
}

impl InstanceSeries {
    /// The sum of the earlier deltas of a series. An infinite or NaN sum restarts at 0, or it would never
    /// recover.
    fn sum(&self, series: &Series) -> f64 {
        let position = self.series.binary_search_by(|known| known.key().cmp(&series.key())).ok();
        let known = position.and_then(|position| self.series.get(position));
        known.map(|known| known.value).filter(|value| value.is_finite()).unwrap_or(0.0)
    }
}

#[cfg(test)]
#[path = "instances_test.rs"]
mod tests;
