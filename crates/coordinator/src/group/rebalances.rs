//! Notes why each group rebalances. This is kept in memory only, so a new coordinator starts without it.

use std::sync::Arc;

use klamm_types::{Rebalance, RebalanceCause, RebalanceHistory, RebalanceMember, Timestamp};

use super::GroupId;
use super::classic::State;
use super::shard::{Group, GroupShard, Membership, Step};

/// Clients choose their ids and reasons, which may have 32 KiB.
const TEXT_CHARS_MAX: usize = 200;

#[derive(Clone, Debug, Default)]
pub struct Rebalances {
    /// How many have started. The history also has the members that came or went while one was under way.
    pub count: u64,
    pub history: RebalanceHistory,
}

/// The member that causes a rebalance, and its own explanation.
pub(super) type Culprit<'a> = (&'a str, Option<&'a str>);

impl GroupShard {
    /// Must be called while the culprit is a member, and before a classic group starts its rebalance. Does nothing
    /// for an unknown member.
    pub(super) fn note_rebalance(
        &mut self,
        step: &mut Step<'_>,
        id: &GroupId,
        cause: RebalanceCause,
        culprit: Option<Culprit<'_>>,
    ) {
        let Some(group) = self.group_mut(id) else { return };
        let is_under_way = matches!(&group.membership, Membership::Classic(classic)
            if matches!(classic.state(), State::PreparingRebalance { .. }));
        let member = culprit.and_then(|(member, _)| group.membership.identify(member));
        if member.is_some() != culprit.is_some() || (is_under_way && cause == RebalanceCause::Rejoined) {
            return;
        }
        let reason =
            culprit.and_then(|(_, reason)| reason).filter(|reason| !reason.is_empty()).map(shortened);
        let rebalance = Arc::new(Rebalance { at: step.context.wall, cause, member, reason });
        let rebalances = Arc::make_mut(group.rebalances.get_or_insert_default());
        rebalances.count += u64::from(!is_under_way);
        rebalances.history.push(Arc::clone(&rebalance));
        step.effects.rebalances.push((Arc::clone(id), rebalance));
    }

    pub(super) fn rebalance_history(&self, id: &str) -> RebalanceHistory {
        let rebalances = self.group(id).and_then(|group| group.rebalances.as_ref());
        rebalances.map(|known| known.history.clone()).unwrap_or_default()
    }
}

impl Group {
    /// Whether `member` is known to have joined after `time`.
    pub(super) fn has_joined_since(&self, member: &str, time: Timestamp) -> bool {
        let recent =
            self.rebalances.iter().flat_map(|known| &known.history.recent).take_while(|one| one.at > time);
        recent
            .filter(|one| one.cause == RebalanceCause::Joined)
            .any(|one| one.member.as_ref().is_some_and(|it| it.id == member))
    }
}

impl Membership {
    fn identify(&self, id: &str) -> Option<RebalanceMember> {
        let member = |client_id: &str, host: &str| RebalanceMember {
            id: shortened(id),
            client_id: shortened(client_id),
            host: host.trim_start_matches('/').to_owned(),
        };
        match self {
            Self::Simple => None,
            Self::Classic(group) => {
                group.members().get(id).map(|one| member(&one.client_id, &one.client_host))
            }
            Self::Consumer(group) => {
                group.members.get(id).map(|one| member(&one.client_id, &one.client_host))
            }
            Self::Share(group) => group.members.get(id).map(|one| member(&one.client_id, &one.client_host)),
            Self::Streams(group) => group.members.get(id).map(|one| member(&one.client_id, &one.client_host)),
        }
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}
