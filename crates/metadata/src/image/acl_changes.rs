//! The recent changes of topics' ACLs, which show who could use a deleted topic. Each change is a setting of
//! [`ConfigResource::Planner`].

use std::collections::BTreeMap;

use klamm_types::{Timestamp, TopicName};

use crate::{ClusterStateKey, ConfigResource, MetadataImage, TrashedTopic};

const LITERAL: &str = "TOPIC/LITERAL/";
const PREFIXED: &str = "TOPIC/PREFIXED/";

/// An ACL in the form in which `klamm-security` stores it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StoredAcl<'a> {
    /// For example `TOPIC/PREFIXED/orders-`.
    pub pattern: &'a str,
    /// The principal, the host, the operation and the permission, separated by NUL characters.
    pub entry: &'a str,
}

impl StoredAcl<'_> {
    /// The pattern that matches only `topic`.
    pub fn pattern_of(topic: &TopicName) -> String {
        format!("{LITERAL}{topic}")
    }

    /// Whether it can apply to any topic. The pattern of such an ACL has no space.
    pub fn is_of_topics(self) -> bool {
        (self.pattern.starts_with(LITERAL) || self.pattern.starts_with(PREFIXED))
            && !self.pattern.contains(' ')
    }

    pub fn applies_to(self, topic: &TopicName) -> bool {
        self.pattern.strip_prefix(LITERAL).is_some_and(|name| name == "*" || name == topic.as_str())
            || self.pattern.strip_prefix(PREFIXED).is_some_and(|prefix| topic.as_str().starts_with(prefix))
    }

    pub fn denies(self) -> bool {
        self.entry.ends_with("\0DENY")
    }

    pub fn allows_reading(self) -> bool {
        self.entry.ends_with("\0READ\0ALLOW") || self.entry.ends_with("\0ALL\0ALLOW")
    }
}

/// The creation or removal of an ACL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AclChange<'a> {
    /// Later changes have higher numbers.
    pub number: u64,
    /// `None` until the controller has dated the change, which it does before the next deletion of a topic.
    pub at: Option<Timestamp>,
    pub is_removal: bool,
    pub acl: StoredAcl<'a>,
}

impl<'a> AclChange<'a> {
    /// A removal belongs to a deletion that follows within this time, since scripts may remove the ACLs first.
    pub const LEAD_MS: i64 = 10 * 60_000;

    pub(crate) fn value(self) -> String {
        let at = self.at.map_or_else(|| "-".to_owned(), |at| at.0.to_string());
        let verb = if self.is_removal { "removed" } else { "added" };
        format!("{at} {verb} {} {}", self.acl.pattern, self.acl.entry)
    }

    /// The end of its key, which sorts like the number.
    pub(crate) fn name(self) -> String {
        format!("{:020}", self.number)
    }

    fn parse(key: &str, value: &'a str) -> Option<Self> {
        let mut fields = value.splitn(4, ' ');
        Some(Self {
            number: ClusterStateKey::AclChange.name_in(key)?.parse().ok()?,
            at: fields.next()?.parse().ok().map(Timestamp),
            is_removal: fields.next()? == "removed",
            acl: StoredAcl { pattern: fields.next()?, entry: fields.next()? },
        })
    }
}

/// How the ACLs of a deleted topic's name differ from those that the topic had.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AclDifference<'a> {
    pub removed: Vec<StoredAcl<'a>>,
    pub added: Vec<StoredAcl<'a>>,
}

impl MetadataImage {
    /// The stored changes, oldest first.
    pub fn acl_changes(&self) -> impl Iterator<Item = AclChange<'_>> {
        let stored = self.configs.of_planner(ClusterStateKey::AclChange.text());
        stored.filter_map(|(key, value)| AclChange::parse(key, value))
    }

    pub fn has_acl(&self, acl: StoredAcl<'_>) -> bool {
        self.configs.value(&ConfigResource::Acls(acl.pattern.to_owned()), acl.entry).is_some()
    }

    /// The ACLs that apply to this name.
    pub fn acls_of_topic(&self, name: &TopicName) -> Vec<StoredAcl<'_>> {
        let all = self.configs.acls_from("").map(|(entry, pattern)| StoredAcl { pattern, entry });
        all.filter(|acl| acl.applies_to(name)).collect()
    }

    pub fn acl_difference(&self, trashed: &TrashedTopic) -> AclDifference<'_> {
        let name = &trashed.topic.name;
        // The first change since the deletion shows whether an ACL existed then.
        let mut existed = BTreeMap::new();
        for change in self.acl_changes().filter(|change| change.acl.applies_to(name)) {
            let lead_ms = if change.is_removal { AclChange::LEAD_MS } else { 0 };
            let times = change.at.zip(trashed.deleted_at);
            if times.is_none_or(|(at, deleted_at)| at.plus_millis(lead_ms) >= deleted_at) {
                existed.entry(change.acl).or_insert(change.is_removal);
            }
        }
        let literal = StoredAcl::pattern_of(name);
        let mut difference = AclDifference::default();
        for (acl, did_exist) in existed {
            let is_replaced = self.has_acl(StoredAcl { pattern: &literal, entry: acl.entry });
            match (did_exist, self.has_acl(acl)) {
                (true, false) if !is_replaced => difference.removed.push(acl),
                (false, true) => difference.added.push(acl),
                _ => {}
            }
        }
        difference
    }
}
