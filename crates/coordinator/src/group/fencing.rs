//! Fences the members of a group whose topic was undeleted, and tracks whether they have rejoined.
//!
//! On `UNKNOWN_MEMBER_ID`, clients drop their positions, join again and fetch the committed offsets. In an ordinary
//! rebalance they would commit or keep those positions. Brokers return no records of the topic until then.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::{MetadataImage, PersistentMap, Undeletion};
use klamm_types::{RebalanceCause, Timestamp, TopicId};

use super::GroupId;
use super::consumer::ConsumerStep;
use super::shard::{GroupShard, Membership, Rejoin, Step};
use super::streams::StreamsStep;
use super::timer::TimerKey;

const CHECK_INTERVAL_MS: i64 = 100;
/// How long a new coordinator waits, since it cannot know how many members are missing: two heartbeat intervals.
const FAILOVER_WAIT_MS: i64 = 10_000;

impl GroupShard {
    /// Removes all members of a group, if they may have stale positions in an undeleted topic.
    pub(super) fn maybe_fence_members(&mut self, step: &mut Step<'_>, id: &GroupId) {
        let Some(group) = self.group(id) else { return };
        let image = &step.context.image;
        let topics = group.stale_topics(image, group.offsets.movable(image));
        if topics.is_empty() {
            return;
        }
        let mut rejoin = self.rejoins.get(id).cloned().unwrap_or_default();
        rejoin.topics.extend(topics);
        rejoin.member_count = rejoin.member_count.max(group.membership.member_count());
        let membership = group.membership.clone();
        self.note_rebalance(step, id, RebalanceCause::Undelete, None);
        match membership {
            Membership::Classic(_) => self.fence_classic_members(step, id),
            Membership::Consumer(_) => ConsumerStep::new(self, step, id).fence_members(),
            Membership::Streams(_) => StreamsStep::new(self, step, id).fence_members(),
            Membership::Simple | Membership::Share(_) => {}
        }
        self.await_rejoin(step, id, Rejoin { waited_ms: 0, ..rejoin }, CHECK_INTERVAL_MS);
    }

    /// Waits for the members that the previous coordinator may have fenced.
    pub(super) fn resume_rejoins(&mut self, step: &Step<'_>) {
        (self.rejoins, self.unfetched) = (PersistentMap::new(), PersistentMap::new());
        let undeletions = step.context.image.undeletions();
        let swaps: Vec<_> =
            undeletions.filter(|(_, one)| one.name_was_reused && one.is_recent(step.context.wall)).collect();
        for (id, group) in self.groups.clone().iter() {
            let topics: BTreeSet<_> =
                swaps.iter().map(|(id, _)| *id).filter(|id| group.offsets.has_topic(*id)).collect();
            if !topics.is_empty() && !matches!(group.membership, Membership::Simple) {
                let rejoin = Rejoin { topics, needs_rebalance: true, ..Rejoin::default() };
                self.await_rejoin(step, id, rejoin, FAILOVER_WAIT_MS);
            }
        }
    }

    pub(super) fn check_rejoin(&mut self, step: &mut Step<'_>, id: &GroupId) {
        let Some(mut rejoin) = self.rejoins.remove(id) else { return };
        let Some(group) = self.group(id) else { return };
        let is_complete = group.membership.member_count() >= rejoin.member_count;
        let is_overdue = rejoin.waited_ms >= Undeletion::READ_PAUSE_MS_MAX;
        let is_settled = self.classic_group(id).is_none_or(|group| !group.is_rebalancing());
        if (is_settled || is_overdue) && std::mem::take(&mut rejoin.needs_rebalance) {
            self.rebalance_stable_group(step, id);
        }
        if !(is_overdue || (is_settled && is_complete)) {
            self.await_rejoin(step, id, rejoin, CHECK_INTERVAL_MS);
        }
    }

    fn await_rejoin(&mut self, step: &Step<'_>, id: &GroupId, mut rejoin: Rejoin, wait_ms: i64) {
        rejoin.waited_ms += wait_ms;
        self.rejoins.insert(Arc::clone(id), rejoin);
        self.timers.set(TimerKey::Rejoin(Arc::clone(id)), step.context.now.plus_millis(wait_ms));
    }

    /// Whether all members have dropped the positions that they had when `topic` was undeleted at this time.
    pub(super) fn has_rejoined(&self, image: &MetadataImage, topic: TopicId, at: Timestamp) -> bool {
        let mut active = self.groups.values().filter(|group| !group.membership.is_empty());
        image.undeletion(topic).is_some_and(|known| known.at >= at)
            && !self.rejoins.values().any(|rejoin| rejoin.topics.contains(&topic))
            && !active.any(|group| group.stale_topics(image, group.offsets.misplaced(image)).contains(&topic))
    }

    pub(super) fn has_member(&self, id: &str, member: &str) -> bool {
        match self.group(id).map(|group| &group.membership) {
            Some(Membership::Classic(group)) => group.members().get(member).is_some(),
            Some(Membership::Consumer(group)) => group.members.contains_key(member),
            Some(Membership::Streams(group)) => group.members.contains_key(member),
            Some(Membership::Simple | Membership::Share(_)) | None => false,
        }
    }
}

impl Membership {
    fn member_count(&self) -> usize {
        match self {
            Self::Classic(group) => group.members().len(),
            Self::Consumer(group) => group.members.len(),
            Self::Streams(group) => group.members.len(),
            Self::Simple | Self::Share(_) => 0,
        }
    }
}
