//! Decides whether the cluster is idle, from the heartbeats of the brokers.

use std::collections::BTreeMap;

use klamm_control::ControlConfig;
use klamm_metadata::MetadataImage;
use klamm_types::{BrokerId, Timestamp};

/// How late a heartbeat may be, beyond a whole interval.
const SLACK_MS: i64 = 100;
/// Only sessions detect a silent broker in an idle cluster. If they are longer, the silence timeout must stay in force.
const SESSION_TIMEOUT_MS_MAX: u32 = 3_000;

/// The brokers whose last heartbeat said that they are idle, and when it arrived. Those of older versions never do.
#[derive(Debug, Default)]
pub(crate) struct IdleBrokers(BTreeMap<BrokerId, Timestamp>);

impl IdleBrokers {
    pub(crate) fn on_heartbeat(&mut self, broker: BrokerId, is_idle: bool, now: Timestamp) {
        match is_idle {
            true => self.0.insert(broker, now),
            false => self.0.remove(&broker),
        };
    }

    /// Whether there are brokers, and all of them are idle and send their heartbeats. Fenced ones count too: one that is
    /// cut off may return with a permission to report a peer that no longer watches for its own pauses.
    pub(crate) fn is_cluster_idle(
        &self,
        image: &MetadataImage,
        config: &ControlConfig,
        now: Timestamp,
    ) -> bool {
        let brokers = image.cluster.brokers().map(|broker| broker.id);
        let may_rest =
            config.silence_timeout_ms.is_none() || config.session_timeout_ms <= SESSION_TIMEOUT_MS_MAX;
        may_rest && self.are_idle(brokers, config.heartbeat_interval_ms, now)
    }

    /// The active brokers that were idle and whose heartbeats have stopped. Idle brokers do not report unresponsive
    /// peers, so these may be down although they are not fenced yet.
    pub(crate) fn silent(
        &self,
        image: &MetadataImage,
        config: &ControlConfig,
        now: Timestamp,
    ) -> Vec<BrokerId> {
        let late = self.0.iter().filter(|(_, at)| !is_recent(**at, config.heartbeat_interval_ms, now));
        late.map(|(broker, _)| *broker).filter(|broker| image.cluster.is_active(*broker)).collect()
    }

    fn are_idle(&self, brokers: impl Iterator<Item = BrokerId>, interval_ms: u32, now: Timestamp) -> bool {
        let is_idle = |broker| self.0.get(&broker).is_some_and(|at| is_recent(*at, interval_ms, now));
        let mut brokers = brokers.peekable();
        brokers.peek().is_some() && brokers.all(is_idle)
    }
}

fn is_recent(heartbeat: Timestamp, interval_ms: u32, now: Timestamp) -> bool {
    now.millis_since(heartbeat) <= 2 * i64::from(interval_ms) + SLACK_MS
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{BrokerRegistration, DirectoryId, IncarnationId, MetadataDelta, MetadataRecord};
    use klamm_types::BrokerEpoch;

    use super::*;

    /// Broker 1 is active, and broker 2 is fenced.
    fn two_brokers() -> MetadataImage {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        for (id, fenced) in [(1, false), (2, true)] {
            let registration = BrokerRegistration {
                id: BrokerId(id),
                epoch: BrokerEpoch(id.into()),
                incarnation: IncarnationId([1; 16]),
                directory: DirectoryId([1; 16]),
                endpoints: Vec::new(),
                rack: None,
                features: Vec::new(),
                fenced,
                shutting_down: false,
                cordoned: false,
                heard_in: None,
            };
            delta.replay(&MetadataRecord::BrokerRegistered(registration)).unwrap();
        }
        delta.image().clone()
    }

    #[test]
    fn only_an_active_broker_that_was_idle_counts_as_silent() {
        let config = ControlConfig { heartbeat_interval_ms: 500, ..ControlConfig::default() };
        let silent = |idle: &IdleBrokers, at| idle.silent(&two_brokers(), &config, Timestamp(at));
        let mut idle = IdleBrokers::default();
        idle.on_heartbeat(BrokerId(1), true, Timestamp(0));
        idle.on_heartbeat(BrokerId(2), true, Timestamp(0));
        assert_eq!(silent(&idle, 1_100), []);
        assert_eq!(silent(&idle, 1_101), [BrokerId(1)]);
        idle.on_heartbeat(BrokerId(1), false, Timestamp(1_200));
        assert_eq!(silent(&idle, 9_000), []);
    }

    #[test]
    fn a_fenced_broker_that_is_silent_keeps_the_cluster_busy() {
        let config = ControlConfig { silence_timeout_ms: None, ..ControlConfig::default() };
        let mut idle = IdleBrokers::default();
        for (broker, is_idle) in [(1, false), (2, true)] {
            idle.on_heartbeat(BrokerId(broker), true, Timestamp(0));
            assert_eq!(idle.is_cluster_idle(&two_brokers(), &config, Timestamp(0)), is_idle);
        }
    }

    #[test]
    fn a_cluster_is_idle_while_all_its_brokers_say_so() {
        let brokers = [BrokerId(1), BrokerId(2)];
        let is_idle = |idle: &IdleBrokers, at| idle.are_idle(brokers.into_iter(), 500, Timestamp(at));
        let mut idle = IdleBrokers::default();
        assert!(!idle.are_idle(std::iter::empty(), 500, Timestamp(0)), "there is no broker");
        idle.on_heartbeat(brokers[0], true, Timestamp(0));
        assert!(!is_idle(&idle, 0), "one has not said so");
        idle.on_heartbeat(brokers[1], true, Timestamp(400));
        assert!(is_idle(&idle, 1_100));
        assert!(!is_idle(&idle, 1_101), "one is silent");
        idle.on_heartbeat(brokers[0], true, Timestamp(1_200));
        idle.on_heartbeat(brokers[1], false, Timestamp(1_200));
        assert!(!is_idle(&idle, 1_200), "one has work");
    }
}
