//! What a broker's metrics need of each group.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_types::{Offset, PartitionId, TopicName};

use super::GroupId;
use super::rebalances::Rebalances;
use super::shard::{Group, GroupShard, Membership};

#[derive(Clone, Debug)]
pub struct GroupSummary {
    pub id: GroupId,
    /// As ListGroups names it.
    pub state: &'static str,
    pub has_members: bool,
    /// A share group keeps its offsets in the share coordinator.
    pub is_share: bool,
    /// The committed offsets in existing topics, each topic's in order. A subscribed topic is listed even without any.
    pub offsets: Vec<(TopicName, Vec<(PartitionId, Offset)>)>,
    pub rebalances: Option<Arc<Rebalances>>,
}

impl GroupShard {
    pub fn summaries<'a>(&'a self, image: &'a MetadataImage) -> impl Iterator<Item = GroupSummary> + 'a {
        self.groups.iter().map(|(id, group)| GroupSummary {
            id: Arc::clone(id),
            state: group.membership.state_name(),
            has_members: !group.membership.is_empty(),
            is_share: matches!(group.membership, Membership::Share(_)),
            offsets: group.offsets_by_topic(image),
            rebalances: group.rebalances.clone(),
        })
    }
}

impl Group {
    fn offsets_by_topic(&self, image: &MetadataImage) -> Vec<(TopicName, Vec<(PartitionId, Offset)>)> {
        let mut subscribed = match &self.membership {
            Membership::Classic(group) => group.subscribed_topics().unwrap_or_default(),
            Membership::Consumer(group) => group.topic_names().filter_map(|name| name.parse().ok()).collect(),
            Membership::Simple | Membership::Share(_) | Membership::Streams(_) => BTreeSet::new(),
        };
        let mut offsets = self.offsets.in_existing_topics(image);
        for (topic, _) in &offsets {
            subscribed.remove(topic);
        }
        offsets.extend(subscribed.into_iter().map(|topic| (topic, Vec::new())));
        offsets
    }
}
