//! The state of one partition of `__consumer_offsets`: its groups and timers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::PersistentMap;
use klamm_types::{Offset, TopicId};

use super::classic::ClassicGroup;
use super::consumer::{ConsumerGroup, TopicHashes};
use super::offsets::{GroupOffsets, OpenTransactions, Sweeps};
use super::rebalances::Rebalances;
use super::share::ShareGroup;
use super::streams::StreamsGroup;
use super::timer::TimerKey;
use super::{GroupConfig, GroupId, GroupRecord, GroupResponse, MemberId};
use crate::{Context, Effects, RequestId, Timers};

/// The context and the effects of one step.
#[derive(Debug)]
pub struct Step<'a> {
    pub context: &'a Context,
    pub effects: &'a mut Effects<GroupRecord, GroupResponse>,
}

impl Step<'_> {
    /// Responds to `request` once everything written so far is committed.
    pub fn respond(&mut self, request: RequestId, response: GroupResponse) {
        self.effects.responses.push((request, response));
    }
}

#[derive(Clone, Debug)]
pub struct GroupShard {
    pub(super) config: Arc<GroupConfig>,
    pub(super) groups: PersistentMap<GroupId, Arc<Group>>,
    /// Offsets committed in transactions that are still open.
    pub(super) transactions: OpenTransactions,
    pub(super) sweeps: Sweeps,
    pub(super) rejoins: PersistentMap<GroupId, Rejoin>,
    /// The consumer group members that an undelete has fenced and that have fetched no offsets since. Not stored.
    pub(super) unfetched: PersistentMap<MemberId, ()>,
    pub(super) timers: Timers<TimerKey>,
    pub(super) topic_hashes: TopicHashes,
    /// The offset of the newest metadata whose topic changes this shard has processed.
    pub(super) topics_changed_at: Offset,
}

/// A group with its members, if it has any, and its committed offsets.
#[derive(Clone, Debug, Default)]
pub struct Group {
    pub(super) membership: Membership,
    pub(super) offsets: GroupOffsets,
    pub(super) rebalances: Option<Arc<Rebalances>>,
}

/// The group's protocol, with the members.
#[derive(Clone, Debug, Default)]
pub enum Membership {
    /// A group without members that only commits offsets. It exists as long as it has offsets.
    #[default]
    Simple,
    /// The classic protocol: one member assigns the partitions.
    Classic(ClassicGroup),
    /// The consumer protocol: the coordinator assigns the partitions (KIP-848).
    Consumer(Box<ConsumerGroup>),
    /// A share group: members share partitions, and commit no offsets (KIP-932).
    Share(Box<ShareGroup>),
    /// A Streams group: the coordinator assigns the tasks of Kafka Streams (KIP-1071).
    Streams(Box<StreamsGroup>),
}

/// A group that waits for the members that an undelete has [fenced](super::fencing). This is not stored.
#[derive(Clone, Debug, Default)]
pub(super) struct Rejoin {
    pub(super) topics: BTreeSet<TopicId>,
    pub(super) member_count: usize,
    pub(super) waited_ms: i64,
    /// The members that [keep their positions](super::Caller::keeps_positions), and whether each has had its empty
    /// assignment.
    pub(super) resets: BTreeMap<MemberId, bool>,
    /// Whether a member has an empty assignment instead of its own.
    pub(super) needs_rebalance: bool,
}

impl GroupShard {
    pub fn new(config: Arc<GroupConfig>) -> Self {
        Self {
            config,
            groups: PersistentMap::new(),
            transactions: OpenTransactions::default(),
            sweeps: Sweeps::default(),
            rejoins: PersistentMap::new(),
            unfetched: PersistentMap::new(),
            timers: Timers::default(),
            topic_hashes: TopicHashes::default(),
            topics_changed_at: Offset(-1),
        }
    }

    pub(super) fn group(&self, id: &str) -> Option<&Group> {
        self.groups.get(id).map(AsRef::as_ref)
    }

    /// Returns the group `id` for a change. Clones of the shard do not see the change.
    pub(super) fn group_mut(&mut self, id: &str) -> Option<&mut Group> {
        self.groups.get_mut(id).map(Arc::make_mut)
    }

    /// Returns the group `id` for a change. If it does not exist, creates a simple group without offsets.
    pub(super) fn group_or_create(&mut self, id: &GroupId) -> &mut Group {
        if !self.groups.contains_key(id) {
            self.groups.insert(Arc::clone(id), Arc::default());
        }
        self.group_mut(id).expect("a group that was just created exists")
    }

    /// Removes the group `id` if it has neither members nor offsets.
    pub(super) fn remove_group_if_unused(&mut self, id: &str) {
        let unused =
            |group: &Group| matches!(group.membership, Membership::Simple) && group.offsets.is_empty();
        if self.group(id).is_some_and(unused) {
            self.groups.remove(id);
        }
    }

    /// Returns `None` if the group does not exist or has another type.
    pub(super) fn consumer_group(&self, id: &str) -> Option<&ConsumerGroup> {
        match &self.group(id)?.membership {
            Membership::Consumer(group) => Some(group),
            _ => None,
        }
    }

    /// Returns `None` if the group does not exist or has another type.
    pub(super) fn classic_group(&self, id: &str) -> Option<&ClassicGroup> {
        match &self.group(id)?.membership {
            Membership::Classic(group) => Some(group),
            _ => None,
        }
    }
}
