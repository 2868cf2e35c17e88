//! Decides on soft and hard deletions of versions, subjects and contexts, and completes the hard deletions
//! that another registry has left unfinished in the topic.
//!
//! A *soft* deletion hides a version but keeps serving its id, and a *hard* one removes it with tombstones.
//! Registries have written the same key as different JSON, and each such spelling needs its own tombstone.

use std::collections::BTreeSet;

use super::record::Key;
use super::{Decision, Deleted, Name, Record, RegistryError, Selector, State, Version};

/// The most records that one change adds to finish another registry's hard deletions, which keeps its batch
/// small. Later changes carry the rest.
const REPAIRS_MAX: usize = 1_000;
const HOW_TO_DELETE: &str = "Set permanent=true to delete permanently";
const NOT_SOFT_DELETED: &str = "was not deleted first before being permanently deleted";

impl State {
    /// Soft-deletes a version, and returns its number. Its id is still served.
    pub(crate) fn soft_delete_version(
        &self,
        subject: &Name,
        selector: Selector,
    ) -> Result<Decision<u32>, RegistryError> {
        let deleted = if selector == Selector::Latest { Deleted::Hidden } else { Deleted::Included };
        let version = self.version(subject, selector, deleted)?;
        let number = version.number;
        if version.is_deleted {
            let message = format!("Subject '{subject}' Version {number} was soft deleted. {HOW_TO_DELETE}");
            return Err(RegistryError::new(40406, message));
        }
        self.settings.require_writable(subject)?;
        self.require_unreferenced(version, |referrer| !referrer.is_deleted)?;
        Ok(Decision {
            records: self.rewrite(&Version { is_deleted: true, ..version.clone() }),
            outcome: number,
        })
    }

    /// Removes a soft-deleted version, and returns its number.
    pub(crate) fn hard_delete_version(
        &self,
        subject: &Name,
        selector: Selector,
    ) -> Result<Decision<u32>, RegistryError> {
        let version = self.version(subject, selector, Deleted::Included)?;
        let number = version.number;
        if !version.is_deleted {
            return Err(RegistryError::new(
                40407,
                format!("Subject '{subject}' Version {number} {NOT_SOFT_DELETED}"),
            ));
        }
        self.settings.require_writable(subject)?;
        self.require_unreferenced(version, |_| true)?;
        let mut records = self.purge(&[version]);
        if self.stored_versions(subject).len() == 1 {
            records.extend(self.subject_tombstones(subject));
        }
        Ok(Decision { records, outcome: number })
    }

    /// Soft-deletes all versions of a subject, and returns the numbers of those that were live.
    pub(crate) fn soft_delete_subject(&self, subject: &Name) -> Result<Decision<Vec<u32>>, RegistryError> {
        // Use the highest of all versions, deleted or not. Compaction lets this record replace an earlier
        // one, so it must cover what that one covered.
        let last = self.version(subject, Selector::Latest, Deleted::Included)?.number;
        let live = self.versions(subject, Deleted::Hidden).map_err(|_| {
            RegistryError::new(40404, format!("Subject '{subject}' was soft deleted. {HOW_TO_DELETE}"))
        })?;
        self.settings.require_writable(subject)?;
        for version in &live {
            self.require_unreferenced(version, |referrer| {
                !referrer.is_deleted && referrer.subject != *subject
            })?;
        }
        let outcome = live.iter().map(|version| version.number).collect();
        Ok(Decision { records: vec![Record::delete_subject(subject, last)], outcome })
    }

    /// Removes a soft-deleted subject, and returns the numbers of its versions.
    pub(crate) fn hard_delete_subject(&self, subject: &Name) -> Result<Decision<Vec<u32>>, RegistryError> {
        let versions = self.versions(subject, Deleted::Included)?;
        if versions.iter().any(|version| !version.is_deleted) {
            return Err(RegistryError::new(40405, format!("Subject '{subject}' {NOT_SOFT_DELETED}")));
        }
        self.settings.require_writable(subject)?;
        for version in &versions {
            self.require_unreferenced(version, |referrer| referrer.subject != *subject)?;
        }
        let mut records = self.purge(&versions);
        records.extend(self.subject_tombstones(subject));
        Ok(Decision { records, outcome: versions.iter().map(|version| version.number).collect() })
    }

    pub(crate) fn delete_context(&self, context: &Name) -> Result<Decision<()>, RegistryError> {
        let name = context.context();
        if self.contexts.get(name).is_some_and(|ids| ids.schema_count() > 0) {
            return Err(RegistryError::new(42211, format!("The specified context '{name}' is not empty.")));
        }
        Ok(Decision { records: self.tombstones(&Key::Context(name.into())), outcome: () })
    }

    /// Prepends to a change the records that finish another registry's hard deletions. Without them,
    /// compaction would bring back what was deleted in only one spelling of its key (see `spellings`), and
    /// would lose the highest id.
    pub(crate) fn with_repairs<T>(&self, mut decision: Decision<T>) -> Decision<T> {
        if !decision.records.is_empty() {
            decision.records.splice(..0, self.repairs());
        }
        decision
    }

    pub(super) fn repairs(&self) -> Vec<Record> {
        let contexts = self.contexts.iter().filter(|(_, ids)| ids.get(ids.highest_id).is_none());
        let highest_ids = contexts.filter_map(|(name, _)| self.keep_highest_id(name));
        let tombstones = self.spellings.half_deleted().flat_map(|key| self.spellings.tombstones(key));
        highest_ids.chain(tombstones).take(REPAIRS_MAX).collect()
    }

    /// Returns the records that hard-delete `versions`, which must be in ascending order.
    pub(super) fn purge(&self, versions: &[&Version]) -> Vec<Record> {
        let contexts: BTreeSet<&str> = versions.iter().map(|version| version.subject.context()).collect();
        let mut records: Vec<_> =
            contexts.into_iter().filter_map(|name| self.keep_highest_id(name)).collect();
        // Delete the newest first, since a version may refer to an earlier one of its subject.
        for version in versions.iter().rev() {
            records.extend(self.tombstones(&Key::Schema(version.subject.clone(), version.number)));
        }
        records
    }

    /// Returns the records that write a stored version again. If another registry gave its id to several
    /// schemas, the later ones are written again after it. Otherwise one of them would come first after
    /// compaction, and take over the id.
    pub(super) fn rewrite(&self, version: &Version) -> Vec<Record> {
        let mut records = vec![Record::version(version)];
        let sharing: Vec<_> = self.versions_with_id(version.subject.context(), version.id).collect();
        if sharing.iter().any(|other| other.content != version.content) {
            let later = sharing.into_iter().skip_while(|other| other.key() != version.key()).skip(1);
            records.extend(later.map(Record::version));
        }
        records
    }

    /// Returns the tombstones for all spellings of `key`, or nothing if the state does not hold the key.
    pub(super) fn tombstones(&self, key: &Key) -> Vec<Record> {
        if self.has(key) { self.spellings.tombstones(key) } else { Vec::new() }
    }

    pub(super) fn require_unreferenced(
        &self,
        version: &Version,
        is_blocking: impl Fn(&Version) -> bool,
    ) -> Result<(), RegistryError> {
        if !self.referrers(version).any(is_blocking) {
            return Ok(());
        }
        let Version { subject, number, .. } = version;
        let message =
            format!("One or more references exist to the schema {{subject={subject},version={number}}}.");
        Err(RegistryError::new(42206, message))
    }

    /// Returns the record that preserves a context's highest id beyond the deletion of its schema, unless the
    /// topic has it already.
    fn keep_highest_id(&self, context: &str) -> Option<Record> {
        let ids = self.contexts.get(context)?;
        (ids.recorded_highest_id < ids.highest_id).then(|| Record::highest_id(context, ids.highest_id))
    }

    /// Returns the tombstones for the records that end with a subject's last version: the record of its soft
    /// deletion, its config and its mode.
    fn subject_tombstones(&self, subject: &Name) -> Vec<Record> {
        let keys = [Key::DeleteSubject, Key::Config, Key::Mode].map(|key| key(subject.clone()));
        keys.iter().flat_map(|key| self.tombstones(key)).collect()
    }
}
