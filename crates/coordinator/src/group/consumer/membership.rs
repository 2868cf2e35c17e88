//! Updates a consumer group after any change of a member or topic: epochs, target assignment, the members'
//! current assignments, and deadlines.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_types::{RebalanceCause, Timestamp};

use super::group::ConsumerGroup;
use super::reconciliation::{MemberState, Owned, Reconciliation};
use super::step::ConsumerStep;
use crate::TopicChanges;
use crate::group::assignor::Assignor;
use crate::group::consumer::subscriptions::regex::TopicRegex;
use crate::group::shard::{GroupShard, Step};
use crate::group::timer::ConsumerTimer;
use crate::group::{
    Caller, ConsumerGroupValue, CurrentAssignmentValue, GroupRecord, MemberId, ResolvedRegexValue,
};

/// The minimum time between two resolutions of a group's regular expressions.
const REGEX_INTERVAL_MS: i64 = 10_000;
/// After this time, regular expressions are resolved again even if no topic is known to be new.
const REGEX_REFRESH_MS: i64 = 600_000;

/// The assignment of a member before and after a step.
pub(super) struct Reconciled {
    pub(super) before: Arc<CurrentAssignmentValue>,
    pub(super) after: Arc<CurrentAssignmentValue>,
}

impl Reconciled {
    /// Whether the member got or lost a partition.
    pub(super) fn changed(&self) -> bool {
        !self.before.assigned.keys().eq(self.after.assigned.keys())
    }
}

impl ConsumerStep<'_, '_> {
    /// Updates the group epoch and the target assignment. `changed` means that a subscription changed, so the
    /// group needs a new target even if its topics are the same.
    ///
    /// As in Kafka, regular expressions are resolved with the permissions of `caller`, so not at all without
    /// one.
    ///
    /// Returns whether the group epoch has changed.
    pub(super) fn update_group(&mut self, changed: bool, caller: Option<&Caller>) -> bool {
        let epoch = self.group().map(|group| group.epoch());
        self.forget_unused_regexes();
        let resolved = caller.is_some_and(|caller| self.resolve_regexes(caller));
        self.maybe_raise_epoch(changed || resolved);
        self.maybe_assign();
        self.group().map(|group| group.epoch()) != epoch
    }

    fn forget_unused_regexes(&mut self) {
        let Some(group) = self.group() else { return };
        let unused = group.regexes.keys().filter(|regex| !group.subscriptions.has_regex(regex));
        for regex in unused.cloned().collect::<Vec<_>>() {
            self.write(GroupRecord::ResolvedRegex { group: Arc::clone(self.id), regex, value: None });
        }
    }

    /// Resolves all regular expressions of the group, if this is due. Returns whether the topics changed.
    fn resolve_regexes(&mut self, caller: &Caller) -> bool {
        let Some(group) = self.group() else { return false };
        if !self.must_resolve_regexes(group) {
            return false;
        }
        let (image, wall) = (&self.step.context.image, self.step.context.wall);
        let mut changed = false;
        let mut records = Vec::new();
        for regex in group.subscriptions.regexes() {
            // The expression was valid when the member subscribed, but another version may have accepted more
            // than this one.
            let mut topics = TopicRegex::new(regex).map(|regex| regex.topics(image)).unwrap_or_default();
            topics.retain(|topic| caller.visible_topics.contains(topic));
            let known = group.regexes.get(regex).map(|known| known.topics.as_slice());
            changed |= known.unwrap_or_default() != topics;
            let value = ResolvedRegexValue { topics, version: image.provenance.last_offset.0, time: wall.0 };
            let regex = Arc::from(regex);
            records.push(GroupRecord::ResolvedRegex {
                group: Arc::clone(self.id),
                regex,
                value: Some(value),
            });
        }
        for record in records {
            self.write(record);
        }
        changed
    }

    fn must_resolve_regexes(&self, group: &ConsumerGroup) -> bool {
        let newest = group.regexes.values().max_by_key(|resolved| resolved.time);
        let Some(newest) = newest else { return group.subscriptions.regexes().next().is_some() };
        let age = self.step.context.wall.millis_since(Timestamp(newest.time));
        // If the clock was set back, resolve the expressions anyway.
        if (0..REGEX_INTERVAL_MS).contains(&age) {
            return false;
        }
        group.subscriptions.regexes().any(|regex| !group.regexes.contains_key(regex))
            || newest.version < self.shard.topics_changed_at.0
            || !(0..REGEX_REFRESH_MS).contains(&age)
    }

    /// Increments the group epoch if `changed` is set or if the metadata of the subscribed topics has
    /// changed.
    pub(super) fn maybe_raise_epoch(&mut self, changed: bool) {
        let Some(group) = self.group().cloned() else { return };
        let image = &self.step.context.image;
        let checked_at = Some(image.provenance.last_offset);
        if !changed && group.topics_checked_at == checked_at {
            return;
        }
        let topics: BTreeSet<&str> = group.topic_names().collect();
        let metadata_hash = self.shard.topic_hashes.of_topics(image, topics.into_iter());
        if changed || metadata_hash != group.metadata_hash() {
            let value = Some(ConsumerGroupValue { epoch: group.epoch().saturating_add(1), metadata_hash });
            self.write(GroupRecord::ConsumerGroup { group: Arc::clone(self.id), value });
        }
        self.update(|group| group.topics_checked_at = checked_at);
    }

    /// Computes a new target assignment if the group needs one, and the assignment interval allows it.
    fn maybe_assign(&mut self) {
        let Some(group) = self.group() else { return };
        let epoch = group.epoch();
        if !group.needs_target()
            || group.is_target_too_recent(self.step.context.wall, self.settings.assignment_interval_ms)
        {
            return;
        }
        let name = group.subscriptions.preferred_assignor(&self.shard.config.consumer_assignors);
        let assignor = name.and_then(Assignor::by_name).unwrap_or(Assignor::Uniform);
        for (member, partitions) in group.compute_target(&self.step.context.image, assignor) {
            let value = Some(partitions);
            self.write(GroupRecord::TargetAssignment { group: Arc::clone(self.id), member, value });
        }
        self.write_target_epoch(epoch);
    }

    /// Moves `member` as far as possible towards its target. `subscription_changed` means that the current
    /// request changed its subscription.
    pub(super) fn reconcile(
        &mut self,
        member: &MemberId,
        owned: Option<&Owned>,
        subscription_changed: bool,
    ) -> Reconciled {
        let group = self.group().cloned().unwrap_or_default();
        let before = group.assignment(member);
        let unchanged = Reconciled { before: Arc::clone(&before), after: Arc::clone(&before) };
        let Some(subscription) = group.members.get(member) else { return unchanged };
        if !subscription_changed && group.is_reconciled(member) {
            return unchanged;
        }
        let target = group.targets.get(member).cloned().unwrap_or_default();
        let reconciliation = Reconciliation {
            current: &before,
            target_epoch: group.assignment_epoch(),
            target: &target,
            subscribed: &group.subscribed_topics(&self.step.context.image, subscription),
            subscription_changed,
            owned,
        };
        let is_free = |partition: &_| group.owners.get(partition).is_none_or(|owner| owner == member);
        let after = reconciliation.next(is_free);
        if after == *before {
            return unchanged;
        }
        let revokes = after.state == MemberState::Unrevoked.code();
        let timer = ConsumerTimer::Revocation(Arc::clone(member));
        if revokes && subscription.classic.is_none() {
            self.set_timer(timer, subscription.rebalance_timeout_ms);
        } else {
            self.cancel_timer(timer);
        }
        self.write_assignment(member, after.clone());
        Reconciled { before, after: Arc::new(after) }
    }

    pub(super) fn write_assignment(&mut self, member: &MemberId, value: CurrentAssignmentValue) {
        let (group, member) = (Arc::clone(self.id), Arc::clone(member));
        self.write(GroupRecord::CurrentAssignment { group, member, value: Some(value) });
    }

    /// Removes `members` and releases their partitions. If all remaining members use the classic protocol,
    /// downgrades the group to a classic group.
    pub(super) fn remove_members(&mut self, members: &BTreeSet<MemberId>) {
        if members.is_empty() || self.group().is_none() {
            return;
        }
        for member in members {
            self.cancel_timers(member);
        }
        if self.can_downgrade_without(members) && self.try_downgrade(members) {
            return;
        }
        for member in members {
            self.write_member_tombstones(member);
        }
        self.forget_unused_regexes();
        self.maybe_raise_epoch(true);
        // The group's offsets expire relative to the time in this record.
        let empty = self.group().filter(|group| group.is_empty()).map(|group| group.epoch());
        if let Some(epoch) = empty {
            self.write_target_epoch(epoch);
        }
    }

    pub(in crate::group) fn fence_members(&mut self) {
        let Some(group) = self.group() else { return };
        let members: BTreeSet<MemberId> = group.members.keys().cloned().collect();
        for member in &members {
            self.shard.unfetched.insert(member.clone(), ());
        }
        self.remove_members(&members);
    }

    /// Handles a deadline of the group, which may no longer exist or may have another type now.
    pub(in crate::group) fn on_timer(&mut self, timer: ConsumerTimer) {
        let (member, cause) = match timer {
            ConsumerTimer::Session(member) => (member, RebalanceCause::SessionTimeout),
            ConsumerTimer::Revocation(member) | ConsumerTimer::Join(member) | ConsumerTimer::Sync(member) => {
                (member, RebalanceCause::RebalanceTimeout)
            }
            ConsumerTimer::Confirmation(_) => return,
        };
        if self.group().is_some_and(|group| group.members.contains_key(&member)) {
            self.blame(&member, cause);
            self.remove_members(&BTreeSet::from([member]));
        }
    }

    /// Called when this broker has become the coordinator. All members get their full timeouts.
    pub(in crate::group) fn on_loaded(&mut self) {
        self.shard.topics_changed_at = self.step.context.image.provenance.last_offset;
        let Some(group) = self.group().cloned() else { return };
        for (member, subscription) in group.members.iter() {
            self.start_session(member);
            let revokes = group.assignment(member).state == MemberState::Unrevoked.code();
            if revokes && subscription.classic.is_none() {
                let timer = ConsumerTimer::Revocation(Arc::clone(member));
                self.set_timer(timer, subscription.rebalance_timeout_ms);
            }
        }
    }
}

impl GroupShard {
    /// Handles changed topics. Groups that subscribe to them detect the change in the next heartbeat of a
    /// member.
    pub(in crate::group) fn on_topics_changed_for_consumer_groups(
        &mut self,
        step: &mut Step<'_>,
        changes: &TopicChanges,
    ) {
        self.topics_changed_at = step.context.image.provenance.last_offset;
        for (_, topic) in &changes.deleted {
            self.topic_hashes.forget(*topic);
        }
    }
}
