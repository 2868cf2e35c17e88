//! Upgrades a classic group when a KIP-848 client joins, and downgrades it when the last such client leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_protocol::ErrorCode;

use super::embedded::{self, CONSUMER_PROTOCOL_TYPE};
use crate::Context;
use crate::collect::CollectSmall as _;
use crate::group::ApiError;
use crate::group::classic::ClassicGroup;
use crate::group::consumer::group::ConsumerGroup;
use crate::group::consumer::reconciliation::{MemberState, Owned};
use crate::group::consumer::step::ConsumerStep;
use crate::group::{
    ClassicGroupValue, ClassicMemberValue, ClassicProtocol, ConsumerGroupValue, ConsumerMemberValue,
    CurrentAssignmentValue, GroupRecord, MemberId, PartitionsByTopic, TargetEpochValue, codec,
};

/// The largest record that a downgrade writes: half of the default `max.message.bytes`. A classic group is
/// one record. If a session timeout wrote one that the log rejects, it would be retried forever, and block
/// all other timers of the shard.
const DOWNGRADED_BYTES_MAX: usize = 512 << 10;

/// A member of a classic group, converted to a member of a consumer group.
struct Converted {
    id: MemberId,
    subscription: ConsumerMemberValue,
    /// The member's last assignment.
    assigned: Owned,
    /// Partitions that the member owned when it joined but that are not in its last assignment. The client
    /// may not know this yet.
    revoking: Owned,
}

impl ConsumerStep<'_, '_> {
    /// Upgrades the classic group to a consumer group. Its members keep their assignments. If the group is
    /// rebalancing, even for the first time, its members rejoin.
    pub(in crate::group::consumer) fn upgrade_classic_group(&mut self) -> Result<(), ApiError> {
        let Some(classic) = self.shard.classic_group(self.id).cloned() else { return Ok(()) };
        let members = self.convert_members(&classic).map_err(|reason| {
            let message =
                format!("Cannot upgrade classic group {} to consumer group because {reason}.", self.id);
            ApiError::new(ErrorCode::GroupIdNotFound, message)
        })?;
        self.shard.end_classic_group(self.step, self.id);
        self.write(GroupRecord::ClassicGroup { group: Arc::clone(self.id), value: None });
        if members.is_empty() {
            return Ok(());
        }
        let group = || Arc::clone(self.id);
        for Converted { id: member, subscription, .. } in &members {
            let (member, value) = (Arc::clone(member), Some(subscription.clone()));
            self.write(GroupRecord::ConsumerMember { group: group(), member, value });
        }
        // The member that joins now will increment the epoch and store the correct hash.
        let epoch = classic.generation().max(1);
        let value = Some(ConsumerGroupValue { epoch, metadata_hash: 0 });
        self.write(GroupRecord::ConsumerGroup { group: group(), value });
        for Converted { id: member, assigned, .. } in &members {
            let mut target = PartitionsByTopic::new();
            for (topic, partition) in assigned {
                target.entry(*topic).or_default().push(*partition);
            }
            let (member, value) = (Arc::clone(member), Some(target));
            self.write(GroupRecord::TargetAssignment { group: group(), member, value });
        }
        let value = Some(TargetEpochValue { epoch, time: 0 });
        self.write(GroupRecord::TargetEpoch { group: group(), value });
        for Converted { id: member, assigned, revoking, .. } in members {
            let state = if revoking.is_empty() { MemberState::Stable } else { MemberState::Unrevoked };
            let assignment = CurrentAssignmentValue {
                epoch,
                previous_epoch: epoch,
                state: state.code(),
                assigned: assigned.into_iter().map(|partition| (partition, epoch)).collect_small(),
                revoking: revoking.into_iter().map(|partition| (partition, epoch)).collect_small(),
            };
            self.write_assignment(&member, assignment);
            self.start_session(&member);
        }
        Ok(())
    }

    /// Converts the members of a classic group. On error, returns why the group cannot be upgraded.
    fn convert_members(&self, group: &ClassicGroup) -> Result<Vec<Converted>, &'static str> {
        if group.members().is_empty() {
            return Ok(Vec::new());
        }
        if !self.shard.config.upgrades {
            return Err("online upgrade is disabled");
        }
        if !group.has_consumers() {
            return Err("the group does not use the consumer embedded protocol");
        }
        if group.members().len() > self.shard.config.consumer_size_max {
            return Err("the group size exceeds the consumer group maximum size");
        }
        let mut taken = Owned::new();
        let mut members = Vec::new();
        for (member_id, member) in group.members().iter() {
            let malformed = "the embedded consumer protocol is malformed";
            // A consumer sends the same subscription with all its protocols. Before the first assignment, no
            // protocol is chosen.
            let (_, subscription) = member.protocols.first().ok_or(malformed)?;
            let subscription = embedded::read_subscription(subscription).map_err(|_| malformed)?;
            let assignment = embedded::read_assignment(&member.assignment).map_err(|_| malformed)?;
            if assignment.user_data.is_some_and(|data| !data.is_empty()) {
                return Err("an unsupported custom assignor is in use");
            }
            let assigned =
                assignment.assigned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
            // The leader may have assigned a partition to two members. Keep only the first one.
            let mut assigned = embedded::partitions(&self.step.context.image, assigned);
            assigned.retain(|partition| taken.insert(*partition));
            let had = subscription.owned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
            let had = embedded::partitions(&self.step.context.image, had);
            let protocols = member.protocols.iter().map(|(name, data)| (name.to_string(), data.clone()));
            let topics: BTreeSet<String> = subscription.topics.into_iter().collect();
            let subscription = ConsumerMemberValue {
                instance: member.instance.clone(),
                rack: subscription.rack_id,
                client_id: member.client_id.to_string(),
                client_host: member.client_host.to_string(),
                topics: topics.into_iter().collect(),
                regex: None,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                assignor: None,
                classic: Some(ClassicProtocol {
                    session_timeout_ms: member.session_timeout_ms,
                    protocols: protocols.collect(),
                }),
            };
            members.push(Converted { id: Arc::clone(member_id), subscription, assigned, revoking: had });
        }
        for member in &mut members {
            member.revoking.retain(|partition| taken.insert(*partition));
        }
        Ok(members)
    }

    /// Whether to downgrade the group once `leaving` have left, because all other members use the classic
    /// protocol.
    pub(in crate::group::consumer) fn can_downgrade_without(&self, leaving: &BTreeSet<MemberId>) -> bool {
        let Some(group) = self.group() else { return false };
        let remaining = group.members.iter().filter(|(member, _)| !leaving.contains(*member));
        let count = group.members.len().saturating_sub(leaving.len());
        // Most groups have no classic members. Check the counter first to avoid a scan.
        self.shard.config.downgrades
            && (1..=self.shard.config.classic_size_max).contains(&count)
            && group.subscriptions.classic_members() >= count
            && remaining.into_iter().all(|(_, member)| member.classic.is_some())
    }

    /// Converts the remaining members to a classic group, which then rebalances. Returns whether it did: a
    /// group that is too large for one record stays a consumer group.
    pub(in crate::group::consumer) fn try_downgrade(&mut self, leaving: &BTreeSet<MemberId>) -> bool {
        let Some(group) = self.group().cloned() else { return false };
        let value = group.to_classic(self.step.context, leaving);
        let record =
            GroupRecord::ClassicGroup { group: Arc::clone(self.id), value: Some(Arc::new(value.clone())) };
        if codec::encode(&record).1.is_some_and(|bytes| bytes.len() > DOWNGRADED_BYTES_MAX) {
            return false;
        }
        let mut protocols = Vec::new();
        for (member, subscription) in group.members.iter() {
            self.cancel_timers(member);
            let classic = subscription.classic.as_ref().filter(|_| !leaving.contains(member));
            if let Some(classic) = classic {
                let supported =
                    classic.protocols.iter().map(|(name, data)| (name.as_str().into(), data.clone()));
                protocols.push((Arc::clone(member), supported.collect()));
            }
        }
        for record in group.tombstones(self.id) {
            self.write(record);
        }
        self.shard.begin_classic_group(self.step, self.id, value, protocols);
        true
    }
}

impl ConsumerGroup {
    /// The value of the new classic group, with its remaining members. Their assignments are the partitions
    /// that the clients may still own, not their targets: the group may be upgraded again before they have
    /// rejoined.
    fn to_classic(&self, context: &Context, leaving: &BTreeSet<MemberId>) -> ClassicGroupValue {
        let classic = |member: &Arc<ConsumerMemberValue>| member.classic.clone();
        let staying: Vec<(&MemberId, &Arc<ConsumerMemberValue>, ClassicProtocol)> = self
            .members
            .iter()
            .filter(|(id, _)| !leaving.contains(*id))
            .filter_map(|(id, member)| Some((id, member, classic(member)?)))
            .collect();
        let offered = staying.first().into_iter().flat_map(|(_, _, classic)| &classic.protocols);
        let protocol =
            offered.map(|(name, _)| name).find(|name| self.subscriptions.all_support(name)).cloned();
        let members = staying.iter().map(|(id, member, classic)| {
            let chosen = classic.protocols.iter().find(|(name, _)| Some(name) == protocol.as_ref());
            let subscription = chosen.map(|(_, subscription)| subscription.clone()).unwrap_or_default();
            let owned: Owned = self.assignment(id).partitions().copied().collect();
            ClassicMemberValue {
                member: Arc::clone(id),
                instance: member.instance.clone(),
                client_id: member.client_id.as_str().into(),
                client_host: member.client_host.as_str().into(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                assignment: embedded::write_assignment(&context.image, &subscription, owned.iter()),
                subscription,
            }
        });
        ClassicGroupValue {
            protocol_type: CONSUMER_PROTOCOL_TYPE.to_owned(),
            generation: self.epoch(),
            members: members.collect(),
            protocol,
            leader: None,
            state_time: context.wall.0,
        }
    }
}
