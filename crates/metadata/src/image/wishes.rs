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

use std::fmt;

use klamm_types::{BrokerId, TopicId};

use crate::{ConfigResource, MetadataImage};

/// An operator's goal for one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeWish {
    /// Move all replicas off the node.
    Drain,
    /// Drain the node, and then remove its vote and its registration.
    Remove,
    /// Remove the node, and give its replicas to this broker.
    Replace(BrokerId),
}

/// A goal that the planner works towards until it is reached or withdrawn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wish {
    Node(BrokerId, NodeWish),
    /// Balance the cluster once. With `unpins`, replicas that an operator has placed may move too.
    Balance {
        unpins: bool,
    },
    /// Give the topic this replication factor.
    Replicas(TopicId, u16),
    /// Run the planner automatically unless `klamm.planner.enable` says otherwise.
    AutomaticByDefault,
}

impl Wish {
    /// Parses a stored goal. Only the exact spelling of [`key`](Self::key) and [`value`](Self::value) is
    /// accepted.
    pub fn parse(key: &str, value: &str) -> Option<Self> {
        let broker = |text: &str| text.parse().ok().filter(|id| *id >= 0).map(BrokerId);
        let wish = match key.split_once('/') {
            Some(("node", id)) => {
                let id = broker(id)?;
                let wish = match value.split_once(':') {
                    Some((_, other)) => NodeWish::Replace(broker(other).filter(|other| *other != id)?),
                    None if value == "drain" => NodeWish::Drain,
                    None => NodeWish::Remove,
                };
                Self::Node(id, wish)
            }
            Some((_, id)) => Self::Replicas(id.parse().ok()?, value.parse().ok().filter(|count| *count > 0)?),
            None if key == "balance" => Self::Balance { unpins: value == "all" },
            None => Self::AutomaticByDefault,
        };
        (wish.key() == key && wish.value() == value).then_some(wish)
    }

    pub fn key(self) -> String {
        match self {
            Self::Node(id, _) => format!("node/{id}"),
            Self::Balance { .. } => "balance".to_owned(),
            Self::Replicas(topic, _) => format!("replicas/{topic}"),
            Self::AutomaticByDefault => "automatic".to_owned(),
        }
    }

    pub fn value(self) -> String {
        match self {
            Self::Node(_, wish) => wish.to_string(),
            Self::Balance { unpins } => if unpins { "all" } else { "unpinned" }.to_owned(),
            Self::Replicas(_, count) => count.to_string(),
            Self::AutomaticByDefault => "true".to_owned(),
        }
    }
}

impl fmt::Display for NodeWish {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drain => f.write_str("drain"),
            Self::Remove => f.write_str("remove"),
            Self::Replace(other) => write!(f, "replace:{other}"),
        }
    }
}

impl MetadataImage {
    pub fn wishes(&self) -> impl Iterator<Item = Wish> {
        let stored = self.configs.resource(&ConfigResource::Planner).into_iter().flat_map(|all| all.iter());
        stored.filter_map(|(key, value)| Wish::parse(key, value))
    }

    /// Whether `broker` may get new replicas: it is registered, not cordoned, and no goal drains it.
    pub fn takes_replicas(&self, broker: BrokerId) -> bool {
        let has_wish = || {
            self.configs.value(&ConfigResource::Planner, &Wish::Node(broker, NodeWish::Drain).key()).is_some()
        };
        self.cluster.broker(broker).is_some_and(|known| !known.cordoned) && !has_wish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wish_has_one_spelling() {
        let wishes = [
            Wish::Node(BrokerId(0), NodeWish::Drain),
            Wish::Node(BrokerId(4), NodeWish::Remove),
            Wish::Node(BrokerId(4), NodeWish::Replace(BrokerId(7))),
            Wish::Balance { unpins: true },
            Wish::Balance { unpins: false },
            Wish::Replicas(TopicId([0xfb; 16]), 3),
            Wish::AutomaticByDefault,
        ];
        for wish in wishes {
            assert_eq!(Wish::parse(&wish.key(), &wish.value()), Some(wish));
        }
        let topic = Wish::Replicas(TopicId([1; 16]), 1).key();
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
            assert_eq!(Wish::parse(key, value), None, "{key}={value}");
        }
    }
}
