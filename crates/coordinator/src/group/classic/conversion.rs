//! Conversions between classic and consumer groups, as far as they concern the classic group.

use std::sync::Arc;

use klamm_protocol::ErrorCode;

use super::members::Protocols;
use crate::group::shard::{GroupShard, Step};
use crate::group::timer::ClassicTimer;
use crate::group::{ClassicGroupValue, GroupId, GroupRecord, MemberId};

impl GroupShard {
    /// Ends any rebalance of the classic group `id` before it becomes a consumer group. Deferred requests
    /// fail with an error that makes the clients rejoin, and all deadlines are cancelled. The caller writes
    /// the group's tombstone.
    pub(in crate::group) fn end_classic_group(&mut self, step: &mut Step<'_>, id: &GroupId) {
        let Some(mut group) = self.classic_step(step, id) else { return };
        let members = group.group().members.ids(|_| true);
        let pending: Vec<MemberId> = group.group().pending.keys().cloned().collect();
        for member in members.iter().chain(&pending) {
            group.remove_member(member, ErrorCode::RebalanceInProgress);
        }
        group.cancel_timer(ClassicTimer::Join);
        group.cancel_timer(ClassicTimer::Sync);
    }

    /// Creates a classic group from a former consumer group and starts a rebalance. The caller has written
    /// the tombstones of the consumer group. `protocols` has all protocols of each member, since the record
    /// has only the chosen one.
    pub(in crate::group) fn begin_classic_group(
        &mut self,
        step: &mut Step<'_>,
        id: &GroupId,
        mut value: ClassicGroupValue,
        protocols: Vec<(MemberId, Protocols)>,
    ) {
        if value.leader.is_none() {
            value.leader = value.members.first().map(|member| Arc::clone(&member.member));
        }
        // The record has the number of the next generation, which no member has joined yet. So if the
        // coordinator changes before all members have rejoined, the next coordinator makes them rejoin.
        // Otherwise the partitions of the departed member would stay unassigned.
        let generation = value.generation;
        let value = Some(Arc::new(ClassicGroupValue { generation: generation.saturating_add(1), ..value }));
        self.write(step, GroupRecord::ClassicGroup { group: Arc::clone(id), value });
        let mut group = self.classic_step(step, id).expect("the record has made the group a classic one");
        group.group_mut().restore();
        group.group_mut().generation = generation;
        for (member, protocols) in protocols {
            group.group_mut().members.change(&member, |member| member.protocols = protocols);
        }
        group.watch_all_members();
        group.go_on(!group.group().members.is_empty());
    }
}
