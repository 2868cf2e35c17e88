//! Finds out which of the active brokers this one cannot reach, and why.
//!
//! A cut between two brokers fences neither, since the controller hears both. So each of them acts by itself:
//! its leaders stop waiting for followers on the other one, calls about transactions go by way of a third
//! broker, and an alarm shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_pb::replication::v1 as pb;
use klamm_rpc::stubs::replication::v1::replication_client::ReplicationClient;
use klamm_rpc::{RpcError, TrafficClass};
use klamm_types::{Alarm, AlarmCode, BrokerEpoch, BrokerId, ResponseTimes, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use crate::Clock;
use crate::blocking::run_blocking;
use crate::partition::{PartitionHandle, SessionLease};
use crate::peers::BrokerPeers;
use crate::scan_pause::pause_for;

/// The time between two pings of a broker.
const PING_INTERVAL: Duration = Duration::from_millis(500);
/// How long a ping may take on a short link without losses.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// A link is dead when its pings have failed for this long.
const DEAD_AFTER_MS: i64 = 1_000;
/// A dead link raises an alarm when its pings have failed for this long. A broker that has died is fenced by
/// then.
const ALARM_AFTER_MS: i64 = 2_000;
/// The most errors that an alarm names.
const ERRORS_MAX: usize = 3;
/// A timeout that is noticed later than this shows that this process was paused.
const TIMEOUT_SLACK: Duration = Duration::from_millis(200);

/// A link on which pings fail.
#[derive(Clone, PartialEq, Eq, Debug)]
struct DeadLink {
    /// When the first of the failed pings was sent.
    since: Timestamp,
    /// What the operator is to see, once the link has been dead for long enough.
    alarm: Option<String>,
}

/// What this broker's pings have shown. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct PeerLinks {
    dead: watch::Sender<BTreeMap<BrokerId, DeadLink>>,
    needing_hand_over: Arc<Mutex<BTreeSet<BrokerId>>>,
}

impl PeerLinks {
    /// The brokers that have acknowledged records before they were replicated.
    pub(crate) fn needing_hand_over(&self) -> BTreeSet<BrokerId> {
        self.needing_hand_over.lock().clone()
    }

    pub fn is_dead(&self, broker: BrokerId) -> bool {
        self.dead.borrow().contains_key(&broker)
    }

    /// Waits until the link to `broker` is dead.
    pub async fn died(&self, broker: BrokerId) {
        // It cannot fail while `self` has the sender.
        drop(self.dead.subscribe().wait_for(|dead| dead.contains_key(&broker)).await);
    }

    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let dead = self.dead.borrow();
        let messages = dead.values().filter_map(|link| link.alarm.clone());
        messages.map(|message| Alarm::new(AlarmCode::PeerUnreachable, message)).collect()
    }
}

/// What the pings of one broker have shown.
#[derive(Default, Debug)]
struct LinkState {
    is_ping_pending: bool,
    times: ResponseTimes,
    failing_since: Option<Timestamp>,
    /// The last different errors since then. The one that names the cause, such as a TLS alert, does not
    /// arrive each time.
    errors: Vec<String>,
    dead: Option<DeadLink>,
}

impl LinkState {
    fn on_response(&mut self, took: Duration) {
        self.times.note(took);
        (self.failing_since, self.dead) = (None, None);
        self.errors.clear();
    }

    fn on_failure(&mut self, sent: Timestamp, now: Timestamp, target: &str, error: String) {
        if !self.errors.contains(&error) {
            self.errors.truncate(ERRORS_MAX - 1);
            self.errors.insert(0, error);
        }
        let since = *self.failing_since.get_or_insert(sent);
        let failed_for = now.millis_since(since);
        let alarm = (failed_for >= ALARM_AFTER_MS)
            .then(|| format!("calls to {target} fail: {}", self.errors.join("; ")));
        self.dead = (failed_for >= DEAD_AFTER_MS).then_some(DeadLink { since, alarm });
    }

    /// The time until the link is dead, if a ping has failed and no later one succeeds.
    fn dies_in(&self, now: Timestamp) -> Option<Duration> {
        let since = self.failing_since.filter(|_| self.dead.is_none())?;
        Some(Duration::from_millis(u64::try_from(DEAD_AFTER_MS - now.millis_since(since)).unwrap_or(0)))
    }

    /// Marks the link dead `DEAD_AFTER_MS` after the first failed ping was sent, without waiting for another
    /// ping to fail.
    fn on_time(&mut self, now: Timestamp) {
        if self.dies_in(now) == Some(Duration::ZERO) {
            self.dead = self.failing_since.map(|since| DeadLink { since, alarm: None });
        }
    }

    fn alarm(&self) -> Option<&str> {
        self.dead.as_ref()?.alarm.as_deref()
    }
}

/// The task that pings all active brokers.
pub(crate) struct LinkMonitor {
    pub(crate) brokers: BrokerPeers,
    pub(crate) clock: Clock,
    pub(crate) lease: SessionLease,
    /// Returns the replicas of this broker.
    pub(crate) partitions: Arc<dyn Fn() -> Vec<PartitionHandle> + Send + Sync>,
    /// `klamm.broker.silence.timeout.ms`: how long pings must fail before the replicas learn of a dead link.
    /// With `None` they never do, and followers leave in-sync sets only after `replica.lag.time.max.ms`.
    pub(crate) silence_timeout_ms: Option<u32>,
}

impl LinkMonitor {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        tokio::join!(self.ping_all(), self.inform_replicas());
    }

    async fn ping_all(&self) {
        let mut links: BTreeMap<(BrokerId, BrokerEpoch), LinkState> = BTreeMap::new();
        let mut pings = FuturesUnordered::new();
        let mut ticks = tokio::time::interval(PING_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let applied = self.brokers.metadata.applied_offset();
            let active = self.brokers.other_active();
            links.retain(|peer, _| active.contains(peer));
            let dead = links.iter().filter_map(|(peer, link)| Some((peer.0, link.dead.clone()?))).collect();
            self.brokers.links.dead.send_if_modified(|was| std::mem::replace(was, dead) != *was);
            let next_death = links.values().filter_map(|link| link.dies_in(self.clock.now())).min();
            tokio::select! {
                biased;
                Some((peer, sent, result)) = pings.next() => {
                    if let Some(link) = links.get_mut(&peer) {
                        self.on_result(peer.0, link, sent, result);
                    }
                }
                () = tokio::time::sleep(next_death.unwrap_or_default()), if next_death.is_some() => {
                    links.values_mut().for_each(|link| link.on_time(self.clock.now()));
                }
                _ = self.brokers.metadata.applied_past(applied), if active.is_empty() => {}
                _ = ticks.tick(), if !active.is_empty() => {
                    for &peer in &active {
                        let link = links.entry(peer).or_default();
                        if !std::mem::replace(&mut link.is_ping_pending, true) {
                            pings.push(self.ping(peer, link.times.clone()));
                        }
                    }
                }
            }
        }
    }

    /// Returns when the ping was sent, and how long it took. There is no result if this process was paused
    /// meanwhile.
    async fn ping(
        &self,
        peer: (BrokerId, BrokerEpoch),
        times: ResponseTimes,
    ) -> ((BrokerId, BrokerEpoch), Timestamp, Option<Result<Duration, RpcError>>) {
        let sent = self.clock.now();
        let begin = Instant::now();
        let timeout = times.patience(PING_TIMEOUT);
        let result = match ping(&self.brokers, peer.0, times.hedge_interval(), timeout).await {
            // A broker of an older version does not know the call.
            Ok(_) | Err(RpcError::Unsupported { .. }) => Ok(begin.elapsed()),
            Err(error) => Err(error),
        };
        (peer, sent, (begin.elapsed() <= timeout + TIMEOUT_SLACK).then_some(result))
    }

    fn on_result(
        &self,
        broker: BrokerId,
        link: &mut LinkState,
        sent: Timestamp,
        result: Option<Result<Duration, RpcError>>,
    ) {
        link.is_ping_pending = false;
        let had_alarm = link.alarm().is_some();
        match result {
            Some(Ok(took)) => link.on_response(took),
            Some(Err(error)) => {
                let address = self.brokers.address(broker).map(|at| format!(" at {at}")).unwrap_or_default();
                link.on_failure(
                    sent,
                    self.clock.now(),
                    &format!("broker {broker}{address}"),
                    error.to_string(),
                );
            }
            None => {}
        }
        match (had_alarm, link.alarm()) {
            (false, Some(reason)) => tracing::warn!(%broker, reason, "cannot reach an active broker"),
            (true, None) => tracing::info!(%broker, "broker can be reached again"),
            _ => {}
        }
    }

    /// Passes the dead links on to the replicas, and repeats that for those that are created later.
    async fn inform_replicas(&self) {
        let Some(timeout_ms) = self.silence_timeout_ms else { return };
        let mut dead = self.brokers.links.dead.subscribe();
        let mut informed = BTreeSet::new();
        let mut repeat_at = Instant::now();
        loop {
            let now = self.clock.now();
            let renewed_at = self.lease.renewed_at();
            // A broker that the controller does not answer may be the one that is cut off. If it shrank its
            // in-sync sets to itself, no other replica could take over.
            let counts = |link: &DeadLink| {
                renewed_at >= link.since && now.millis_since(link.since) >= i64::from(timeout_ms)
            };
            let links = dead.borrow_and_update().clone();
            let unreachable: BTreeSet<_> =
                links.iter().filter(|(_, link)| counts(link)).map(|(broker, _)| *broker).collect();
            if unreachable != informed || !unreachable.is_empty() && Instant::now() >= repeat_at {
                informed.clone_from(&unreachable);
                let partitions = Arc::clone(&self.partitions);
                // A partition may be locked by a write that waits for its disk.
                let inform = move || {
                    let partitions = partitions();
                    partitions.iter().for_each(|it| it.set_unreachable(&unreachable));
                    partitions.len()
                };
                match run_blocking(inform).await {
                    Ok(count) => repeat_at = Instant::now() + pause_for(count),
                    Err(error) => tracing::error!(%error, "cannot pass dead links on to the replicas"),
                }
            }
            tokio::select! {
                _ = dead.changed() => {}
                () = tokio::time::sleep(PING_INTERVAL / 2), if !links.is_empty() => {}
            }
        }
    }
}

pub(crate) async fn ping(
    brokers: &BrokerPeers,
    broker: BrokerId,
    hedge_interval: Duration,
    timeout: Duration,
) -> Result<pb::PingResponse, RpcError> {
    let BrokerPeers { identity, channels, listener, .. } = brokers;
    let no_listener = || RpcError::Unreachable { reason: format!("it has no listener {listener}") };
    let address = brokers.address(broker).ok_or_else(no_listener)?;
    let call = |channel| {
        let cluster_id = identity.cluster_id().to_owned();
        let request = pb::PingRequest { cluster_id, from_broker: identity.node_id().0 };
        async move { ReplicationClient::new(channel).ping(request).await }
    };
    let pinging = channels.call_hedged(&address, TrafficClass::Liveness, hedge_interval, call);
    let Ok(response) = tokio::time::timeout(timeout, pinging).await else {
        channels.on_timeout(&address, TrafficClass::Liveness);
        return Err(RpcError::TimedOut);
    };
    let response = response?;
    let mut needing = brokers.links.needing_hand_over.lock();
    match response.needs_hand_over {
        true => needing.insert(broker),
        false => needing.remove(&broker),
    };
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_dead_after_a_second_of_failures_and_raises_an_alarm_later() {
        let mut link = LinkState::default();
        let fail = |link: &mut LinkState, at| {
            link.on_failure(Timestamp(at), Timestamp(at), "broker 2", "refused".into());
        };
        fail(&mut link, 0);
        fail(&mut link, 500);
        assert_eq!(link.dead, None);
        fail(&mut link, 1_000);
        assert_eq!(link.dead, Some(DeadLink { since: Timestamp(0), alarm: None }));
        fail(&mut link, 2_500);
        assert_eq!(link.alarm(), Some("calls to broker 2 fail: refused"));
        link.on_response(Duration::ZERO);
        fail(&mut link, 3_500);
        assert_eq!(link.dead, None);
    }

    #[test]
    fn a_link_dies_in_time_while_the_next_ping_is_pending() {
        let mut link = LinkState::default();
        assert_eq!(link.dies_in(Timestamp(0)), None);
        link.on_failure(Timestamp(0), Timestamp(700), "broker 2", "the connection broke".into());
        link.on_time(Timestamp(999));
        assert_eq!(link.dies_in(Timestamp(999)), Some(Duration::from_millis(1)));
        link.on_time(Timestamp(1_000));
        assert_eq!(link.dead, Some(DeadLink { since: Timestamp(0), alarm: None }));
        assert_eq!(link.dies_in(Timestamp(1_000)), None);
    }
}
