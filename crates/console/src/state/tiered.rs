//! The whole sizes of tiered topics, of which the disks hold only a part.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Admin, TierAdmin, TopicView};
use klamm_types::BrokerId;

use crate::failure::Failure;
use crate::state::loader::{Pace, SLICE_PARTITIONS};
use crate::state::topic_list::Topics;

/// How long a leader may take to report its sizes. This is short, because it responds from memory.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// For each tiered topic, the number of partitions that their leaders have reported, and the sum of their sizes.
#[derive(Debug, Default)]
pub(crate) struct TieredSizes(HashMap<String, (usize, u64)>);

impl TieredSizes {
    pub(crate) async fn load(admin: Admin, topics: Arc<Topics>, pace: Pace) -> Result<Self, Failure> {
        let admin = TierAdmin::new(admin);
        let mut sizes = Self::default();
        let mut silent = BTreeSet::new();
        let mut leaders: BTreeMap<BrokerId, BTreeSet<String>> = BTreeMap::new();
        let mut partitions = 0;
        for (index, topic) in topics.all.iter().enumerate() {
            for leader in topic.partitions.iter().filter_map(|one| one.leader) {
                leaders.entry(leader).or_default().insert(topic.name.clone());
            }
            partitions += topic.partitions.len();
            if partitions < SLICE_PARTITIONS && index + 1 < topics.all.len() {
                continue;
            }
            // Each further request to a broker that has failed might wait for its timeout.
            leaders.retain(|leader, _| !silent.contains(leader));
            let status = admin.status(&std::mem::take(&mut leaders), LEADER_TIMEOUT).await;
            silent.extend(status.failures.into_iter().map(|(broker, _)| broker));
            for (at, tiers) in status.partitions {
                let (reported, bytes) = sizes.0.entry(at.topic.to_string()).or_default();
                *reported += 1;
                *bytes += tiers.whole_bytes();
            }
            pace.pause_after(std::mem::take(&mut partitions)).await;
        }
        Ok(sizes)
    }

    /// The size of one copy of all records, if every partition was reported. Apache Kafka reports none.
    pub(crate) fn of(&self, topic: &TopicView) -> Option<u64> {
        let (reported, bytes) = self.0.get(&topic.name)?;
        (*reported == topic.partitions.len()).then_some(*bytes)
    }
}
