//! Collects what the planner must and may do at one moment, from the goals, the settings and the brokers that
//! are down. Each step and each forecast starts by building a `Situation`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_metadata::{ConfigResource, Goal, MetadataImage, MoveReason, NodeGoal};
use klamm_types::{BrokerId, Timestamp, TopicId};

use super::Planner;
use crate::ReplicationControl;

const ENABLE: &str = "klamm.planner.enable";
const SETTLE_MS: &str = "klamm.planner.settle.ms";
const REBUILD_AFTER_MS: &str = "klamm.planner.rebuild.after.ms";
const MOVE_RATE: &str = "klamm.planner.move.bytes.per.second";

/// The rate at which `broker` may copy old records for moves.
pub(super) fn move_rate(control: ReplicationControl<'_>, broker: BrokerId) -> u64 {
    let dynamic = control.image.configs.of_broker(broker, MOVE_RATE);
    dynamic.and_then(|text| text.parse().ok()).unwrap_or(control.config.move_bytes_per_second)
}

/// Whether each registered broker is active, and since when. A new controller counts from its first step, so
/// it never gives up a broker that it has not watched for the full time (Redpanda's issue 5894).
#[derive(Clone, Debug, Default)]
pub(super) struct Presence(BTreeMap<BrokerId, (bool, Timestamp)>);

impl Presence {
    pub(super) fn observe(&mut self, image: &MetadataImage, now: Timestamp) {
        self.0.retain(|id, (was_active, _)| {
            image.cluster.broker(*id).is_some_and(|known| known.is_active() == *was_active)
        });
        for broker in image.cluster.brokers() {
            self.0.entry(broker.id).or_insert((broker.is_active(), now));
        }
    }

    /// Returns how long `broker` has been in the state, active or not, that it has in `image`.
    fn unchanged_for_ms(&self, image: &MetadataImage, broker: BrokerId, now: Timestamp) -> i64 {
        let known =
            self.0.get(&broker).filter(|(was_active, _)| *was_active == image.cluster.is_active(broker));
        known.map_or(0, |(_, since)| now.millis_since(*since))
    }
}

/// Why optional moves, which only improve the balance, do not start yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// A broker is down and may come back.
    Down(BrokerId),
    /// A broker has not reported the sizes of its logs yet.
    Unreported(BrokerId),
    /// A broker started recently, and more may be about to join.
    Settling { broker: BrokerId, left_ms: i64 },
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Down(broker) => write!(f, "broker {broker}, which is down"),
            Self::Unreported(broker) => write!(f, "broker {broker} to report the sizes of its logs"),
            Self::Settling { broker, left_ms } => {
                write!(f, "{} s more after the start of broker {broker} ({SETTLE_MS})", left_ms / 1_000 + 1)
            }
        }
    }
}

pub(super) struct Situation<'a> {
    pub(super) control: ReplicationControl<'a>,
    pub(super) planner: &'a Planner,
    pub(super) now: Timestamp,
    pub(super) is_automatic: bool,
    is_balance_requested: bool,
    /// Whether the operator has asked to balance pinned partitions too: those whose replicas an operator has
    /// chosen.
    pub(super) unpins: bool,
    /// The replication factors that goals ask for.
    pub(super) factors: BTreeMap<TopicId, usize>,
    /// The brokers that must lose their replicas, with the reason.
    pub(super) leaving: BTreeMap<BrokerId, MoveReason>,
    pub(super) replacements: BTreeMap<BrokerId, BrokerId>,
    pub(super) wait: Option<Wait>,
    settle_ms: i64,
}

impl<'a> Situation<'a> {
    pub(super) fn new(control: ReplicationControl<'a>, planner: &'a Planner, now: Timestamp) -> Self {
        let ReplicationControl { image, config } = control;
        let setting = |key| image.configs.value(&ConfigResource::BrokerDefault, key).map(str::trim);
        let millis = |key, default| setting(key).and_then(|text| text.parse().ok()).unwrap_or(default);
        let enable = setting(ENABLE).map(|text| text.eq_ignore_ascii_case("true")).or(config.planner_enable);
        let mut this = Self {
            control,
            planner,
            now,
            is_automatic: enable
                .unwrap_or_else(|| image.goals().any(|goal| goal == Goal::AutomaticByDefault)),
            is_balance_requested: false,
            unpins: false,
            factors: BTreeMap::new(),
            leaving: BTreeMap::new(),
            replacements: BTreeMap::new(),
            wait: None,
            settle_ms: millis(SETTLE_MS, config.planner_settle_ms),
        };
        if this.is_automatic {
            this.give_up_brokers(millis(REBUILD_AFTER_MS, config.planner_rebuild_after_ms));
        }
        image.goals().for_each(|goal| this.add(goal));
        this.wait = this.find_wait();
        this
    }

    fn add(&mut self, goal: Goal) {
        match goal {
            Goal::Node(id, goal) => {
                self.leaving.insert(id, MoveReason::Drain);
                if let NodeGoal::Replace(other) = goal {
                    self.replacements.insert(id, other);
                }
            }
            Goal::Balance { unpins } => (self.is_balance_requested, self.unpins) = (true, unpins),
            Goal::Replicas(topic, count) => {
                self.factors.insert(self.control.image.stored_id(topic), count.into());
            }
            Goal::AutomaticByDefault => {}
        }
    }

    /// Marks as leaving the brokers that are unregistered or have been down for `after_ms`, so that their
    /// replicas are rebuilt elsewhere. If half of the brokers are down and they are not all in one rack, none
    /// of them is given up, since the cause is unlikely to be their disks.
    fn give_up_brokers(&mut self, after_ms: i64) {
        let image = self.control.image;
        let unregistered = image.topics.loaded_brokers().filter(|id| image.cluster.broker(*id).is_none());
        self.leaving.extend(unregistered.map(|id| (id, MoveReason::Rebuild)));
        let down: Vec<_> = image.cluster.brokers().filter(|broker| broker.fenced).collect();
        let racks: BTreeSet<_> = down.iter().map(|broker| &broker.rack).collect();
        let is_one_rack = racks.len() == 1
            && !racks.contains(&None)
            && image.cluster.brokers().any(|broker| !racks.contains(&broker.rack));
        if down.is_empty() || (down.len() * 2 >= image.cluster.brokers().count() && !is_one_rack) {
            return;
        }
        // An earlier active controller has already waited for the brokers whose rebuild has begun.
        let rebuilt = image
            .topics
            .partitions()
            .filter(|(_, _, known)| known.planner_flags.planned_move == Some(MoveReason::Rebuild));
        let begun: BTreeSet<_> = rebuilt.flat_map(|(_, _, known)| known.removing.iter().copied()).collect();
        for broker in down {
            if begun.contains(&broker.id) || self.unchanged_for_ms(broker.id) >= after_ms {
                self.leaving.insert(broker.id, MoveReason::Rebuild);
            }
        }
    }

    fn find_wait(&self) -> Option<Wait> {
        let image = self.control.image;
        let staying = image.cluster.brokers().filter(|broker| !self.leaving.contains_key(&broker.id));
        let wait_for = |broker: BrokerId| {
            let left_ms = self.settle_ms - self.unchanged_for_ms(broker);
            if !image.cluster.is_active(broker) {
                (image.topics.load(broker).replicas > 0 || left_ms > 0).then_some(Wait::Down(broker))
            } else if !self.planner.knows_load_of(broker) {
                Some(Wait::Unreported(broker))
            } else {
                (left_ms > 0 && !self.is_balance_requested).then_some(Wait::Settling { broker, left_ms })
            }
        };
        staying.filter_map(|broker| wait_for(broker.id)).min_by_key(|wait| match wait {
            Wait::Down(_) => i64::MIN,
            Wait::Unreported(_) => i64::MIN + 1,
            Wait::Settling { left_ms, .. } => -left_ms,
        })
    }

    fn unchanged_for_ms(&self, broker: BrokerId) -> i64 {
        self.planner.presence.unchanged_for_ms(self.control.image, broker, self.now)
    }

    /// Whether optional moves, which only improve the balance, are wanted.
    pub(super) fn may_balance(&self) -> bool {
        self.is_automatic || self.is_balance_requested
    }

    /// Whether `broker` has been down for longer than a restart takes.
    pub(super) fn is_long_down(&self, broker: BrokerId) -> bool {
        let cluster = &self.control.image.cluster;
        cluster
            .broker(broker)
            .is_none_or(|known| known.fenced && self.unchanged_for_ms(broker) >= self.settle_ms)
    }
}
