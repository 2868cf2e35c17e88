//! Tracks which brokers this one cannot reach, and why. `silence.rs` sends the pings.
//!
//! A cut between two brokers fences neither, since the controller hears both. So each of them acts by itself:
//! its leaders stop waiting for followers on the other one, calls about transactions go by way of a third
//! broker, and an alarm shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_metadata::{MetadataDelta, MetadataImage, PartitionRegistration};
use klamm_replica::silence::{PING_TIMEOUT_MS, PeerId};
use klamm_rpc::TrafficClass;
use klamm_types::{Alarm, AlarmCode, BrokerId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::blocking::run_blocking;
use crate::metadata::MetadataPublisher;
use crate::peers::BrokerPeers;
use crate::replica_manager::ReplicaManager;
use crate::scan_pause::pause_for;

/// A broker is pinged for this long after the last call to it.
const CALL_MEMORY_MS: i64 = 60_000;
/// How often the replicas may learn of a dead link.
const INFORM_INTERVAL: Duration = Duration::from_millis(250);
/// A dead link raises an alarm when its pings have failed for this long. A broker that has died is fenced by
/// then.
const ALARM_AFTER_MS: i64 = 2_000;
/// The most errors that an alarm names.
const ERRORS_MAX: usize = 3;

/// A link on which pings fail.
#[derive(Clone, PartialEq, Eq, Debug)]
struct FailingLink {
    /// When the first of the failed pings was sent.
    since: Timestamp,
    /// The last different errors. The one that names the cause, such as a TLS alert, does not arrive each time.
    errors: Vec<String>,
    /// What the operator is to see, once the link has been dead for long enough.
    alarm: Option<String>,
}

/// What this broker's pings have shown. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct PeerLinks {
    dead: watch::Sender<BTreeMap<BrokerId, FailingLink>>,
    contacts: Arc<Mutex<Contacts>>,
}

#[derive(Default, Debug)]
struct Contacts {
    /// How many partitions this broker shares with each of its *partners*.
    partners: BTreeMap<BrokerId, usize>,
    /// The brokers that were called since the last tick.
    called: BTreeSet<BrokerId>,
}

impl PeerLinks {
    /// The brokers that have a replica of one of this broker's partitions.
    pub(crate) fn partners(&self) -> Vec<BrokerId> {
        self.contacts.lock().partners.keys().copied().collect()
    }

    /// A broker that is asked about is pinged from then on.
    pub fn is_dead(&self, broker: BrokerId) -> bool {
        self.contacts.lock().called.insert(broker);
        self.dead.borrow().contains_key(&broker)
    }

    /// Waits until the link to `broker` is dead.
    pub async fn died(&self, broker: BrokerId) {
        self.contacts.lock().called.insert(broker);
        // It cannot fail while `self` has the sender.
        drop(self.dead.subscribe().wait_for(|dead| dead.contains_key(&broker)).await);
    }

    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let dead = self.dead.borrow();
        let messages = dead.values().filter_map(|link| link.alarm.clone());
        messages.map(|message| Alarm::new(AlarmCode::PeerUnreachable, message)).collect()
    }
}

/// Keeps the partners of the broker `me` current.
#[derive(Debug)]
pub(crate) struct PartnerCounter {
    pub(crate) me: BrokerId,
    pub(crate) links: PeerLinks,
}

impl PartnerCounter {
    fn count(&self, delta: &MetadataDelta) {
        let mut changes: BTreeMap<BrokerId, isize> = BTreeMap::new();
        let mut count = |partition: &PartitionRegistration, sign| {
            if partition.replicas.contains(&self.me) {
                let others = partition.replicas.iter().filter(|broker| **broker != self.me);
                others.for_each(|broker| *changes.entry(*broker).or_default() += sign);
            }
        };
        delta.deleted_topics().flat_map(|topic| topic.partitions()).for_each(|(_, old)| count(old, -1));
        for step in delta.changed_partitions() {
            step.old.into_iter().for_each(|old| count(old, -1));
            count(step.new, 1);
        }
        let partners = &mut self.links.contacts.lock().partners;
        for (broker, change) in changes {
            match partners.get(&broker).copied().unwrap_or(0).saturating_add_signed(change) {
                0 => partners.remove(&broker),
                shared => partners.insert(broker, shared),
            };
        }
    }
}

impl MetadataPublisher for PartnerCounter {
    fn publish<'a>(
        &'a mut self,
        delta: &'a Arc<MetadataDelta>,
        _: &'a Arc<MetadataImage>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async { self.count(delta) })
    }
}

impl FailingLink {
    fn new(since: Timestamp) -> Self {
        Self { since, errors: Vec::new(), alarm: None }
    }

    fn on_failure(&mut self, now: Timestamp, target: &str, error: String) {
        if !self.errors.contains(&error) {
            self.errors.truncate(ERRORS_MAX - 1);
            self.errors.insert(0, error);
        }
        self.alarm = (now.millis_since(self.since) >= ALARM_AFTER_MS)
            .then(|| format!("calls to {target} fail: {}", self.errors.join("; ")));
    }

    /// Whether its pings have failed for as long as one may take. That needs no second failure.
    fn is_dead(&self, now: Timestamp) -> bool {
        now.millis_since(self.since) >= PING_TIMEOUT_MS
    }
}

/// The links to the brokers that this one watches, shares a partition with, or has recently called.
pub(super) struct LinkTable {
    brokers: BrokerPeers,
    /// `None` unless the last ping has failed.
    links: BTreeMap<PeerId, Option<FailingLink>>,
    called_at: BTreeMap<BrokerId, Timestamp>,
}

impl LinkTable {
    pub(super) fn new(brokers: BrokerPeers) -> Self {
        Self { brokers, links: BTreeMap::new(), called_at: BTreeMap::new() }
    }

    /// Publishes the dead links, and returns the brokers to ping.
    pub(super) fn tick(&mut self, now: Timestamp, image: &MetadataImage, watched: &[PeerId]) -> Vec<PeerId> {
        let mut contacts = self.brokers.links.contacts.lock();
        self.called_at.extend(std::mem::take(&mut contacts.called).into_iter().map(|broker| (broker, now)));
        self.called_at.retain(|_, at| now.millis_since(*at) < CALL_MEMORY_MS);
        let others = contacts.partners.keys().chain(self.called_at.keys());
        let active = others.filter_map(|id| image.cluster.broker(*id)).filter(|broker| broker.is_active());
        let wanted: BTreeSet<_> = active.map(|it| (it.id, it.epoch)).chain(watched.iter().copied()).collect();
        for ((broker, _), _) in self.links.extract_if(.., |peer, _| !wanted.contains(peer)) {
            if let Some(address) = self.brokers.address(broker) {
                self.brokers.channels.forget(&address, TrafficClass::Liveness);
            }
        }
        drop(contacts);
        wanted.iter().for_each(|peer| _ = self.links.entry(*peer).or_default());
        let failing = self.links.iter().filter_map(|(peer, link)| Some((peer.0, link.clone()?)));
        let dead = failing.filter(|(_, link)| link.is_dead(now)).collect();
        self.brokers.links.dead.send_if_modified(|was| std::mem::replace(was, dead) != *was);
        Vec::from_iter(wanted)
    }

    pub(super) fn on_response(&mut self, peer: PeerId) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        if link.take().is_some_and(|link| link.alarm.is_some()) {
            tracing::info!(broker = %peer.0, "broker can be reached again");
        }
    }

    pub(super) fn on_failure(&mut self, peer: PeerId, sent: Timestamp, now: Timestamp, error: String) {
        let Some(link) = self.links.get_mut(&peer) else { return };
        let broker = peer.0;
        let link = link.get_or_insert_with(|| FailingLink::new(sent));
        let had_alarm = link.alarm.is_some();
        let address = self.brokers.address(broker).map(|at| format!(" at {at}")).unwrap_or_default();
        link.on_failure(now, &format!("broker {broker}{address}"), error);
        if let Some(reason) = link.alarm.as_deref().filter(|_| !had_alarm) {
            tracing::warn!(%broker, reason, "cannot reach an active broker");
        }
    }
}

/// Passes the links that have been dead for `timeout_ms` on to the replicas, and repeats that for those that are
/// created later. Runs until it is dropped.
pub(crate) async fn inform_replicas(links: PeerLinks, replicas: Arc<ReplicaManager>, timeout_ms: u32) {
    let clock = replicas.context.clock;
    let lease = replicas.context.lease.clone();
    let mut dead = links.dead.subscribe();
    let mut informed = BTreeSet::new();
    let mut repeat_at = Instant::now();
    loop {
        let now = clock.now();
        let renewed_at = lease.renewed_at();
        // A broker that the controller does not answer may be the one that is cut off. If it shrank its
        // in-sync sets to itself, no other replica could take over.
        let counts = |link: &FailingLink| {
            renewed_at >= link.since && now.millis_since(link.since) >= i64::from(timeout_ms)
        };
        let links = dead.borrow_and_update().clone();
        let unreachable: BTreeSet<_> =
            links.iter().filter(|(_, link)| counts(link)).map(|(broker, _)| *broker).collect();
        if unreachable != informed || !unreachable.is_empty() && Instant::now() >= repeat_at {
            informed.clone_from(&unreachable);
            let replicas = Arc::clone(&replicas);
            // A partition may be locked by a write that waits for its disk.
            let inform = move || {
                let partitions = replicas.partitions();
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
            () = tokio::time::sleep(INFORM_INTERVAL), if !links.is_empty() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_dead_a_second_after_the_first_failed_ping_and_raises_an_alarm_later() {
        let mut link = FailingLink::new(Timestamp(0));
        link.on_failure(Timestamp(700), "broker 2", "the connection broke".into());
        assert_eq!([999, 1_000].map(|now| link.is_dead(Timestamp(now))), [false, true]);
        link.on_failure(Timestamp(1_500), "broker 2", "refused".into());
        assert_eq!(link.alarm, None);
        link.on_failure(Timestamp(2_500), "broker 2", "refused".into());
        assert_eq!(link.alarm.as_deref(), Some("calls to broker 2 fail: refused; the connection broke"));
    }
}
