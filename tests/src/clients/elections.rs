//! Counts fencings and elections by the epochs that clients see, so in the same way for Klamm and for Kafka.

use std::collections::BTreeMap;

use klamm_client::{Admin, ClientError, NewTopic, TopicView};
use klamm_types::BrokerId;

use crate::setup;

/// The epochs at one time.
pub struct Epochs {
    quorum: i32,
    /// Each broker has the only replica of one of its partitions. That partition's leader epoch rises when the broker
    /// is fenced, and again when it returns.
    unreplicated: TopicView,
    replicated: TopicView,
}

/// What has happened since then. The maps have no entries of zero.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Elections {
    pub fencings: BTreeMap<i32, u32>,
    /// The elections in the partitions of the watched topic, by the broker that led them at first.
    pub of_leaders: BTreeMap<i32, u32>,
    pub of_controllers: u32,
}

impl Epochs {
    /// Begins to watch the quorum, the brokers and `topic`. It creates a topic of its own for that.
    pub async fn watch(admin: &Admin, topic: &str) -> Result<Self, ClientError> {
        let name = Self::own_topic(topic);
        let brokers = admin.describe_cluster().await?.brokers;
        let assignment = brokers.iter().map(|broker| vec![broker.id]).collect();
        let configs = setup::configs(&[("min.insync.replicas", "1")]);
        setup::create_topic(admin, NewTopic { assignment, configs, ..NewTopic::named(&name) }).await;
        Self::read(admin, &name, topic).await
    }

    /// The name of the topic that [`watch`](Self::watch) creates beside `topic`.
    pub fn own_topic(topic: &str) -> String {
        format!("{topic}-unreplicated")
    }

    async fn read(admin: &Admin, unreplicated: &str, replicated: &str) -> Result<Self, ClientError> {
        Ok(Self {
            unreplicated: admin.wait_for_leaders(unreplicated).await?,
            replicated: admin.wait_for_leaders(replicated).await?,
            quorum: admin.describe_quorum().await?.leader_epoch,
        })
    }

    /// Waits until no broker is fenced, and compares the epochs.
    pub async fn elections(&self, admin: &Admin) -> Result<Elections, ClientError> {
        let now = Self::read(admin, &self.unreplicated.name, &self.replicated.name).await?;
        let mut fencings = rises(&self.unreplicated, &now.unreplicated);
        fencings.values_mut().for_each(|rise| *rise = rise.div_ceil(2));
        Ok(Elections {
            fencings,
            of_leaders: rises(&self.replicated, &now.replicated),
            of_controllers: now.quorum.abs_diff(self.quorum),
        })
    }
}

fn rises(before: &TopicView, after: &TopicView) -> BTreeMap<i32, u32> {
    let mut rises = BTreeMap::new();
    for (before, after) in before.partitions.iter().zip(&after.partitions) {
        let rise = after.leader_epoch.0.abs_diff(before.leader_epoch.0);
        if let (Some(BrokerId(leader)), 1..) = (before.leader, rise) {
            *rises.entry(leader).or_default() += rise;
        }
    }
    rises
}
