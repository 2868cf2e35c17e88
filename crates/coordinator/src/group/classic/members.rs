//! The members of a classic group, with counters that are updated on each change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata::PersistentMap;

use super::super::MemberId;
use crate::RequestId;

/// The protocols that a member supports, in order of preference, each with the member's subscription.
pub(in crate::group) type Protocols = Arc<[(Arc<str>, Bytes)]>;

/// A request whose response is delayed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DeferredRequest {
    pub(super) id: RequestId,
    /// The version of the request.
    pub(super) version: i16,
}

#[derive(Clone, Debug)]
pub(in crate::group) struct Member {
    pub(in crate::group) instance: Option<Arc<str>>,
    pub(in crate::group) client_id: Arc<str>,
    pub(in crate::group) client_host: Arc<str>,
    pub(in crate::group) rebalance_timeout_ms: i32,
    pub(in crate::group) session_timeout_ms: i32,
    pub(in crate::group) protocols: Protocols,
    pub(in crate::group) assignment: Bytes,
    /// Whether the first JoinGroup still waits for its response, so that the client may not know its member
    /// id.
    pub(super) is_new: bool,
    /// Whether the member has sent SyncGroup in this generation.
    pub(super) is_synced: bool,
    pub(super) join: Option<DeferredRequest>,
    pub(super) sync: Option<DeferredRequest>,
}

impl Member {
    /// The member's subscription for `protocol`, or empty if the member does not support it.
    pub(in crate::group) fn subscription(&self, protocol: Option<&str>) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| Some(name.as_ref()) == protocol);
        found.map(|(_, subscription)| subscription.clone()).unwrap_or_default()
    }

    /// Whether a group in `state` waits for this member to join again, or to sync.
    pub(in crate::group) fn is_awaited(&self, state: super::State) -> bool {
        matches!(state, super::State::PreparingRebalance { .. } | super::State::CompletingRebalance)
            && !self.has_deferred_request()
    }

    /// Whether a request of this member is deferred. Meanwhile the client cannot send heartbeats.
    pub(super) fn has_deferred_request(&self) -> bool {
        self.join.is_some() || self.sync.is_some()
    }

    fn counts(&self) -> Counts {
        Counts {
            joining: usize::from(self.join.is_some()),
            unsynced: usize::from(!self.is_synced),
            absent_static: usize::from(self.instance.is_some() && self.join.is_none()),
        }
    }
}

/// Totals over all members.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Counts {
    joining: usize,
    unsynced: usize,
    absent_static: usize,
}

impl Counts {
    fn replace(&mut self, old: Self, new: Self) {
        self.joining = self.joining + new.joining - old.joining;
        self.unsynced = self.unsynced + new.unsynced - old.unsynced;
        self.absent_static = self.absent_static + new.absent_static - old.absent_static;
    }
}

/// The members of a group by id. Cloning is cheap.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct Members {
    by_id: PersistentMap<MemberId, Arc<Member>>,
    by_instance: PersistentMap<Arc<str>, MemberId>,
    /// The number of members that support each protocol.
    supporters: Arc<BTreeMap<Arc<str>, usize>>,
    counts: Counts,
}

impl Members {
    pub(in crate::group) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(in crate::group) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(in crate::group) fn get(&self, id: &str) -> Option<&Member> {
        self.by_id.get(id).map(AsRef::as_ref)
    }

    /// Also returns the map's own key, so that the caller can share it.
    pub(super) fn get_key_value(&self, id: &str) -> Option<(&MemberId, &Member)> {
        self.by_id.get_key_value(id).map(|(key, member)| (key, member.as_ref()))
    }

    pub(in crate::group) fn iter(&self) -> impl Iterator<Item = (&MemberId, &Member)> {
        self.by_id.iter().map(|(id, member)| (id, member.as_ref()))
    }

    /// The ids of all members that match `condition`.
    pub(super) fn ids(&self, condition: impl Fn(&Member) -> bool) -> Vec<MemberId> {
        self.iter().filter(|(_, member)| condition(member)).map(|(id, _)| Arc::clone(id)).collect()
    }

    /// The id of the member with this instance id.
    pub(super) fn id_of_instance(&self, instance: &str) -> Option<&MemberId> {
        self.by_instance.get(instance)
    }

    /// The number of members with a deferred JoinGroup.
    pub(super) fn joining(&self) -> usize {
        self.counts.joining
    }

    /// The number of static members without a deferred JoinGroup. They remain members in the next generation.
    pub(super) fn absent_static(&self) -> usize {
        self.counts.absent_static
    }

    /// Whether every member has sent SyncGroup in this generation.
    pub(super) fn are_synced(&self) -> bool {
        self.counts.unsynced == 0
    }

    pub(super) fn all_support(&self, protocol: &str) -> bool {
        self.supporters.get(protocol) == Some(&self.len())
    }

    /// Whether all members except `except` support one of `protocols`.
    pub(super) fn others_support_any(&self, protocols: &Protocols, except: Option<&str>) -> bool {
        let except = except.and_then(|id| self.get(id));
        let others = self.len() - usize::from(except.is_some());
        // Use a set, since a client may send a large number of protocols.
        let its_own: BTreeSet<&str> =
            except.iter().flat_map(|member| member.protocols.iter()).map(|(name, _)| name.as_ref()).collect();
        protocols.iter().any(|(name, _)| {
            let supporters = self.supporters.get(name).copied().unwrap_or(0);
            supporters - usize::from(its_own.contains(name.as_ref())) == others
        })
    }

    /// Of the protocols that all members support, the one that most members prefer. The first by name wins a
    /// tie.
    pub(super) fn choose_protocol(&self) -> Option<Arc<str>> {
        let mut votes: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for (_, member) in self.iter() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| self.all_support(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }
        let most = votes.values().max().copied()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(name, _)| Arc::clone(name))
    }

    pub(super) fn insert(&mut self, id: MemberId, member: Member) {
        self.remove(&id);
        self.counts.replace(Counts::default(), member.counts());
        count_supporters(&mut self.supporters, &[], &member.protocols);
        if let Some(instance) = &member.instance {
            self.by_instance.insert(Arc::clone(instance), Arc::clone(&id));
        }
        self.by_id.insert(id, Arc::new(member));
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Member> {
        let member = self.by_id.remove(id)?;
        self.counts.replace(member.counts(), Counts::default());
        count_supporters(&mut self.supporters, &member.protocols, &[]);
        if let Some(instance) = &member.instance {
            self.by_instance.remove(instance);
        }
        Some(Arc::unwrap_or_clone(member))
    }

    /// Changes a member. Its instance id must stay the same. Returns `None` if the member does not exist.
    pub(super) fn change<T>(&mut self, id: &str, change: impl FnOnce(&mut Member) -> T) -> Option<T> {
        let member = Arc::make_mut(self.by_id.get_mut(id)?);
        let (counts, protocols) = (member.counts(), Arc::clone(&member.protocols));
        let result = change(member);
        self.counts.replace(counts, member.counts());
        if !Arc::ptr_eq(&protocols, &member.protocols) {
            count_supporters(&mut self.supporters, &protocols, &member.protocols);
        }
        Some(result)
    }

    /// Asserts that the counters match the members.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        let mut again = Self::default();
        for (id, member) in self.iter() {
            again.insert(Arc::clone(id), member.clone());
        }
        assert_eq!((again.counts, &again.supporters), (self.counts, &self.supporters));
        assert_eq!(again.by_instance, self.by_instance);
    }
}

fn count_supporters(
    supporters: &mut Arc<BTreeMap<Arc<str>, usize>>,
    old: &[(Arc<str>, Bytes)],
    new: &[(Arc<str>, Bytes)],
) {
    if old.iter().map(|(name, _)| name).eq(new.iter().map(|(name, _)| name)) {
        return;
    }
    let supporters = Arc::make_mut(supporters);
    for (name, _) in new {
        *supporters.entry(Arc::clone(name)).or_default() += 1;
    }
    for (name, _) in old {
        match supporters.get_mut(name) {
            Some(1) | None => drop(supporters.remove(name)),
            Some(count) => *count -= 1,
        }
    }
}
