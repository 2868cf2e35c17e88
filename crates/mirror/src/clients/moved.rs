//! Finds the topics, groups and principals that have moved, and so the rules that the source may not change.
//! Operators lock the source behind an application that has moved, and that must not be copied.
//!
//! A principal has moved if it may read or write a stopped topic, or may read as a group that has moved. It
//! follows the source again when that topic or group does, as after a rehearsal.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::{AclBinding, EVERYONE, EntityType, Operation, Permission, ResourcePattern, ResourceType};
use klamm_types::MirrorKey;

use super::history::{History, short};
use super::position::Known;
use super::round::{Copies, is_stopped};
use super::rule::Rule;

#[derive(Debug, Default)]
pub(super) struct Moved {
    topics: BTreeSet<String>,
    /// The principals that have grants of their own here.
    granted: BTreeSet<String>,
    /// The topics in which each group has moved.
    groups: BTreeMap<String, BTreeSet<String>>,
    /// For each principal the topic with which it has moved, and after a space the group, if any.
    pub(super) principals: BTreeMap<String, String>,
}

impl Moved {
    /// Reads the history, and removes from it what has ceased to be true.
    pub(super) fn new(copies: &Copies, history: &History) -> Self {
        let mut moved = Self::default();
        let mut live = BTreeSet::new();
        let mut by_id = BTreeMap::new();
        for copy in copies.values() {
            let names = if is_stopped(copy) { &mut moved.topics } else { &mut live };
            names.insert(copy.name.to_string());
            by_id.insert(copy.id.to_string(), copy);
        }
        let cut_over = history.under(MirrorKey::CUTOVER_FACTS).into_iter().map(|(topic, _)| topic);
        moved.topics.extend(cut_over.filter(|topic| !live.contains(topic)));
        for (key, value) in history.under("offsets/") {
            let (id, group) = key.split_once('/').unwrap_or_default();
            let Some(copy) = by_id.get(id) else { continue };
            if is_stopped(copy) || Known::parse(&value).has_moved {
                moved.groups.entry(group.to_owned()).or_default().insert(copy.name.to_string());
            }
        }
        history.retain("principal/", |name, cause| {
            let (topic, group) = cause.split_once(' ').unwrap_or((cause, ""));
            let holds = !live.contains(topic) || moved.groups.get(group).is_some_and(|it| it.contains(topic));
            moved.principals.extend(holds.then(|| (name.to_owned(), cause.to_owned())));
            holds
        });
        moved
    }

    /// Adds the principals that have moved according to this cluster's `acls`.
    pub(super) fn add_principals<'a>(
        &mut self,
        acls: impl Iterator<Item = &'a AclBinding>,
        history: &History,
    ) {
        let mut grants: BTreeMap<&str, Vec<&AclBinding>> = BTreeMap::new();
        for acl in acls.filter(|acl| acl.entry.permission == Permission::Allow) {
            grants.entry(&acl.entry.principal).or_default().push(acl);
        }
        let common = grants.remove(EVERYONE).unwrap_or_default();
        for (principal, acls) in grants {
            let name = short(principal);
            self.granted.insert(principal.to_owned());
            let cause = self.principals.get(&name).cloned().or_else(|| self.cause(&acls, &common));
            history.set(format!("principal/{name}"), cause.clone());
            self.principals.extend(cause.map(|cause| (name, cause)));
        }
    }

    /// The grants of everyone are `common`. They alone say nothing about who has moved.
    fn cause(&self, own: &[&AclBinding], common: &[&AclBinding]) -> Option<String> {
        let read = patterns(own, ResourceType::Topic, Operation::Read);
        let written = patterns(own, ResourceType::Topic, Operation::Write);
        if let Some(topic) = written.iter().chain(&read).find_map(|it| first_match(it, &self.topics)) {
            return Some(topic.clone());
        }
        [(own, own), (own, common), (common, own)].into_iter().find_map(|(for_topics, for_groups)| {
            let read = patterns(for_topics, ResourceType::Topic, Operation::Read);
            let joined = patterns(for_groups, ResourceType::Group, Operation::Read);
            let mut groups =
                self.groups.iter().filter(|(group, _)| joined.iter().any(|it| it.matches(group)));
            groups.find_map(|(group, topics)| {
                read.iter().find_map(|it| first_match(it, topics)).map(|topic| format!("{topic} {group}"))
            })
        })
    }

    pub(super) fn has_principal(&self, name: &str) -> bool {
        self.principals.contains_key(&short(name))
    }

    /// Names something that has moved, and whose clients may need a resource of `pattern`.
    fn user_of(&self, pattern: &ResourcePattern) -> Option<String> {
        let group = match pattern.resource {
            ResourceType::Topic => {
                self.groups.iter().find(|(_, topics)| first_match(pattern, topics).is_some())
            }
            ResourceType::Group => self.groups.iter().find(|(group, _)| pattern.matches(group)),
            // Only producers need the other resources.
            _ => return self.topics.first().map(|topic| format!("topic {topic}")),
        };
        group.map(|(group, _)| format!("group {group}"))
    }

    /// Names the thing that has moved and to which the rule applies, if there is one.
    pub(super) fn owner(&self, rule: &Rule) -> Option<String> {
        let principal = |name: &str| self.has_principal(name).then(|| name.to_owned());
        match rule {
            Rule::Acl(AclBinding { pattern, entry }) => {
                let topic =
                    first_match(pattern, &self.topics).filter(|_| pattern.resource == ResourceType::Topic);
                // A principal without grants has the rights of everyone, so it may have moved unnoticed.
                let is_for_anyone = entry.principal == EVERYONE
                    || (entry.permission == Permission::Deny && !self.granted.contains(&entry.principal));
                principal(&entry.principal)
                    .or_else(|| topic.map(|topic| format!("topic {topic}")))
                    .or_else(|| self.user_of(pattern).filter(|_| is_for_anyone))
            }
            Rule::Quota(entity, _) => {
                let (_, user) = entity.parts().find(|(kind, _)| *kind == EntityType::User)?;
                principal(&format!("User:{}", user?))
            }
            Rule::GroupSetting { group, .. } => {
                self.groups.contains_key(&short(group)).then(|| format!("group {group}"))
            }
        }
    }
}

fn patterns<'a>(
    grants: &[&'a AclBinding],
    resource: ResourceType,
    operation: Operation,
) -> Vec<&'a ResourcePattern> {
    let fitting = grants
        .iter()
        .copied()
        .filter(|acl| acl.pattern.resource == resource && acl.entry.operation.implies(operation));
    fitting.map(|acl| &acl.pattern).collect()
}

fn first_match<'a>(pattern: &ResourcePattern, names: &'a BTreeSet<String>) -> Option<&'a String> {
    let from = if pattern.name == ResourcePattern::EVERY { String::new() } else { pattern.name.clone() };
    names.range(from..).next().filter(|name| pattern.matches(name))
}

#[cfg(test)]
mod tests {
    use klamm_client::mirror::{MirrorState, MirrorTopic};
    use klamm_client::{AclEntry, PatternType};
    use klamm_protocol::Uuid;
    use klamm_types::TopicName;

    use super::*;

    fn acl(user: &str, operation: Operation, resource: ResourceType, prefix: &str) -> AclBinding {
        let pattern = if prefix == "*" { PatternType::Literal } else { PatternType::Prefixed };
        AclBinding {
            pattern: ResourcePattern { resource, pattern, name: prefix.to_owned() },
            entry: AclEntry {
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation,
                permission: Permission::Allow,
            },
        }
    }

    fn orders(id: u8, state: MirrorState) -> Copies {
        let name = TopicName::new("orders").unwrap();
        let copy = MirrorTopic {
            name: name.clone(),
            id: Uuid([id; 16]),
            source: String::new(),
            state,
            partition_count: 1,
        };
        Copies::from([(name, copy)])
    }

    #[test]
    fn principals_move_with_their_groups_and_topics_until_those_are_copied_again() {
        let acls = [
            acl("writer", Operation::Write, ResourceType::Topic, "ord"),
            acl("reader", Operation::Read, ResourceType::Topic, "orders"),
            acl("reader", Operation::Read, ResourceType::Group, "bill"),
            acl("*", Operation::Write, ResourceType::Topic, "orders"),
            acl("other", Operation::All, ResourceType::Topic, "orders-"),
            acl("other", Operation::Read, ResourceType::Group, "*"),
        ];
        let history = History::default();
        let protected = |copies: Copies| {
            let mut moved = Moved::new(&copies, &history);
            moved.add_principals(acls.iter(), &history);
            assert_eq!(
                moved.owner(&Rule::Acl(acl("*", Operation::Read, ResourceType::Topic, "secret"))),
                None
            );
            let rule = |user| Rule::Acl(acl(user, Operation::Write, ResourceType::TransactionalId, "*"));
            ["writer", "reader", "other", "*"].map(|user| moved.owner(&rule(user)).is_some())
        };
        assert_eq!(protected(orders(1, MirrorState::Mirroring)), [false; 4]);
        history.set(format!("offsets/{}/billing", Uuid([1; 16])), Some("moved".to_owned()));
        assert_eq!(protected(orders(1, MirrorState::Mirroring)), [false, true, false, false]);
        assert_eq!(protected(orders(1, MirrorState::Stopped)), [true, true, false, true]);
        assert_eq!(protected(Copies::new()), [true, true, false, false]);
        history.set("cutover/orders".to_owned(), Some(String::new()));
        assert_eq!(protected(Copies::new()), [true, true, false, true]);
        assert_eq!(protected(orders(2, MirrorState::Mirroring)), [false; 4]);
        assert!(history.under("principal/").is_empty());
    }
}
