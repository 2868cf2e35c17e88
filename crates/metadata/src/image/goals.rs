//! The goals that operators give the planner, and how they are stored.
//!
//! Goals are the settings of [`ConfigResource::Planner`], which Kafka's tools neither list nor replace.
//!
//! | key | values |
//! | --- | --- |
//! | `node/ID` | `drain`, `remove`, `replace:ID` |
//! | `balance` | `unpinned`, `all` |
//! | `replicas/TOPIC_ID` | a replication factor |
//! | `automatic` | `true`: the default of `klamm.planner.enable`, which a new cluster stores |

use klamm_types::{BrokerId, TopicId};

use crate::{ClusterStateKey, ConfigResource, MetadataImage};

/// An operator's goal for one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
pub enum NodeGoal {
    /// Move all replicas off the node.
    #[display("drain")]
    Drain,
    /// Drain the node, and then remove its vote and its registration.
    #[display("remove")]
    Remove,
    /// Remove the node, and give its replicas to this broker.
    #[display("replace:{_0}")]
    Replace(BrokerId),
}

/// A goal that the planner works towards until it is reached or withdrawn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    Node(BrokerId, NodeGoal),
    /// Balance the cluster once. With `unpins`, replicas that an operator has placed may move too.
    Balance {
        unpins: bool,
    },
    /// Give the topic with this public id this replication factor.
    Replicas(TopicId, u16),
    /// Run the planner automatically unless `klamm.planner.enable` says otherwise.
    AutomaticByDefault,
}

impl Goal {
    /// Parses a stored goal. Only the exact spelling of [`key`](Self::key) and [`value`](Self::value) is
    /// accepted.
    pub fn parse(key: &str, value: &str) -> Option<Self> {
        let broker = |text: &str| text.parse().ok().filter(|id| *id >= 0).map(BrokerId);
        let goal = match ClusterStateKey::parse(key)? {
            (ClusterStateKey::NodeGoal, id) => {
                let id = broker(id)?;
                let goal = match value.split_once(':') {
                    Some((_, other)) => NodeGoal::Replace(broker(other).filter(|other| *other != id)?),
                    None if value == "drain" => NodeGoal::Drain,
                    None => NodeGoal::Remove,
                };
                Self::Node(id, goal)
            }
            (ClusterStateKey::ReplicasGoal, id) => {
                Self::Replicas(id.parse().ok()?, value.parse().ok().filter(|count| *count > 0)?)
            }
            (ClusterStateKey::BalanceGoal, _) => Self::Balance { unpins: value == "all" },
            (ClusterStateKey::Automatic, _) => Self::AutomaticByDefault,
            _ => return None,
        };
        (goal.key() == key && goal.value() == value).then_some(goal)
    }

    pub fn key(self) -> String {
        match self {
            Self::Node(id, _) => ClusterStateKey::NodeGoal.with(id),
            Self::Balance { .. } => ClusterStateKey::BalanceGoal.text().to_owned(),
            Self::Replicas(topic, _) => ClusterStateKey::ReplicasGoal.with(topic),
            Self::AutomaticByDefault => ClusterStateKey::Automatic.text().to_owned(),
        }
    }

    pub fn value(self) -> String {
        match self {
            Self::Node(_, goal) => goal.to_string(),
            Self::Balance { unpins } => if unpins { "all" } else { "unpinned" }.to_owned(),
            Self::Replicas(_, count) => count.to_string(),
            Self::AutomaticByDefault => "true".to_owned(),
        }
    }
}

impl MetadataImage {
    /// The replicas of a new topic if `default.replication.factor` is not set. Brokers that are down count too, or a
    /// restart would leave a topic with too few.
    pub fn safe_replication_factor(&self) -> usize {
        let usable = self.cluster.brokers().filter(|broker| self.takes_replicas(broker.id));
        usable.take(crate::SAFE_REPLICATION_FACTOR).count().max(1)
    }

    pub fn goals(&self) -> impl Iterator<Item = Goal> {
        self.configs.of_planner("").filter_map(|(key, value)| Goal::parse(key, value))
    }

    /// Whether `broker` may get new replicas: it is registered, not cordoned, and no goal drains it.
    pub fn takes_replicas(&self, broker: BrokerId) -> bool {
        let has_goal = || {
            self.configs.value(&ConfigResource::Planner, &Goal::Node(broker, NodeGoal::Drain).key()).is_some()
        };
        self.cluster.broker(broker).is_some_and(|known| !known.cordoned) && !has_goal()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_goal_has_one_spelling() {
        let goals = [
            Goal::Node(BrokerId(0), NodeGoal::Drain),
            Goal::Node(BrokerId(4), NodeGoal::Remove),
            Goal::Node(BrokerId(4), NodeGoal::Replace(BrokerId(7))),
            Goal::Balance { unpins: true },
            Goal::Balance { unpins: false },
            Goal::Replicas(TopicId([0xfb; 16]), 3),
            Goal::AutomaticByDefault,
        ];
        for goal in goals {
            assert_eq!(Goal::parse(&goal.key(), &goal.value()), Some(goal));
        }
        let topic = Goal::Replicas(TopicId([1; 16]), 1).key();
        let others = [
            ("node/04", "drain"),
            ("node/-1", "drain"),
            ("node/4", "replace:4"),
            ("node/4", "go"),
            ("balance", ""),
            ("x", "true"),
            (&topic, "0"),
        ];
        for (key, value) in others {
            assert_eq!(Goal::parse(key, value), None, "{key}={value}");
        }
    }
}
