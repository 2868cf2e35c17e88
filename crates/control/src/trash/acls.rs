//! Keeps the [changes of ACLs](AclChange) that concern deleted topics, and gives a topic its ACLs back.
//!
//! `undelete-grants-nothing`: a user who may not change ACLs cannot bring a topic back after one of its ACLs was
//! removed, or after reading was allowed under its name. A topic takes its denials along to another name.

use klamm_metadata::{AclChange, ConfigResource, MetadataImage, MetadataRecord, StoredAcl, TrashedTopic};
use klamm_types::{Timestamp, TopicName};

use super::TrashError;
use crate::decision::draft::Draft;

/// What an undelete does about ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AclPolicy {
    /// Each topic gets the ACLs that it had, under the name that it has afterwards.
    Restore,
    /// No removed ACL comes back.
    Keep,
    /// The user may not change ACLs, so the undelete must give no access.
    Restricted,
}

/// Stores the changes of ACLs that `draft` has made to `before`.
pub(crate) fn note_acl_changes(draft: &mut Draft, before: &MetadataImage) {
    if before.trash_retention_ms() == 0 {
        return;
    }
    let changes = draft.records.iter().filter_map(|record| match record {
        MetadataRecord::ConfigChanged { resource: ConfigResource::Acls(pattern), key, value } => {
            Some((StoredAcl { pattern, entry: key }, value.is_none()))
        }
        _ => None,
    });
    let trash = &draft.image().trash;
    let changes = changes.filter(|&(acl, is_removal)| {
        acl.is_of_topics()
            && before.has_acl(acl) == is_removal
            && (is_removal || trash.topics().any(|trashed| acl.applies_to(&trashed.topic.name)))
    });
    let first = before.acl_changes().last().map_or(0, |last| last.number + 1);
    let records: Vec<_> = changes
        .zip(first..)
        .map(|((acl, is_removal), number)| AclChange { number, at: None, is_removal, acl }.record())
        .collect();
    for record in records {
        draft.push(record);
    }
}

/// If the new topic `name` recovers the records of another, it gets that one's ACLs, as far as any user may
/// pass them on.
pub(crate) fn protect_recovery(draft: &mut Draft, before: &MetadataImage, name: &TopicName) {
    let source = draft.image().recovery_source(name).and_then(|id| id.parse().ok());
    if let Some(source) = source.and_then(|id| before.live_or_trashed_topic(id)) {
        AclPolicy::Restricted.give(draft, &before.acls_of_topic(&source.name), name);
    }
}

/// Dates the new changes: at `now`, but not before any deletion. The changes of a topic whose grace has yet to
/// begin, as after a restore, are dated again, so that they stay after its deletion.
pub(super) fn date_changes(image: &MetadataImage, now: Timestamp) -> Vec<MetadataRecord> {
    if image.acl_changes().next().is_none() {
        return Vec::new();
    }
    let at = image.trash.topics().filter_map(|trashed| trashed.deleted_at).chain([now]).max();
    let undated: Vec<_> = image.trash.topics().filter(|trashed| trashed.deleted_at.is_none()).collect();
    let due = image.acl_changes().filter(|change| {
        change.at.is_none() || undated.iter().any(|trashed| change.acl.applies_to(&trashed.topic.name))
    });
    due.map(|change| AclChange { at, ..change }.record()).collect()
}

/// Forgets the changes that are too old for all deleted topics, and for one that is deleted at `now`.
pub(super) fn expire_changes(image: &MetadataImage, now: Timestamp) -> Vec<MetadataRecord> {
    let oldest = image.trash.topics().map(|trashed| trashed.deleted_at).fold(Some(now), Ord::min);
    let is_old = |at: Timestamp| Some(at.plus_millis(AclChange::LEAD_MS)) < oldest;
    image.acl_changes().filter(|change| change.at.is_some_and(is_old)).map(AclChange::tombstone).collect()
}

impl AclPolicy {
    /// The ACLs that a deleted topic had, if the user may bring it back.
    pub(super) fn acls_at_deletion<'a>(
        self,
        image: &'a MetadataImage,
        trashed: &TrashedTopic,
    ) -> Result<Vec<StoredAcl<'a>>, TrashError> {
        let difference = image.acl_difference(trashed);
        // With `allow.everyone.if.no.acl.found`, the removal of any ACL can give access.
        let may_give_access =
            !difference.removed.is_empty() || difference.added.iter().any(|acl| acl.allows_reading());
        if self == Self::Restricted && may_give_access {
            return Err(TrashError::AclsChanged);
        }
        let mut acls = image.acls_of_topic(&trashed.topic.name);
        acls.retain(|acl| acl.denies() || !difference.added.contains(acl));
        if self == Self::Restore {
            acls.extend(difference.removed);
        }
        Ok(acls)
    }

    /// Makes `acls` apply to `name`. The new ones are literal, so that they affect no other topic.
    pub(super) fn give(self, draft: &mut Draft, acls: &[StoredAcl<'_>], name: &TopicName) {
        // If a restricted user may use a name without ACLs, it is open to all, and any ACL narrows that.
        let may_allow = self != Self::Restricted || draft.image().acls_of_topic(name).is_empty();
        let pattern = StoredAcl::pattern_of(name);
        for &acl in acls.iter().filter(|acl| may_allow || acl.denies()) {
            let applies = (acl.applies_to(name) && draft.image().has_acl(acl))
                || draft.image().has_acl(StoredAcl { pattern: &pattern, entry: acl.entry });
            if !applies {
                draft.push(MetadataRecord::ConfigChanged {
                    resource: ConfigResource::Acls(pattern.clone()),
                    key: acl.entry.to_owned(),
                    value: Some(String::new()),
                });
            }
        }
    }
}
