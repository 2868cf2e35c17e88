//! Look-ups of subjects, versions and ids in the state.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::str::FromStr;
use std::sync::Arc;

use super::{Content, NUMBER_MAX, Name, Reference, RegistryError, State, Version, VersionKey};

/// Whether a request sees soft-deleted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deleted {
    Hidden,
    Included,
    Only,
}

impl Deleted {
    pub(crate) fn admits(self, version: &Version) -> bool {
        match self {
            Self::Hidden => !version.is_deleted,
            Self::Included => true,
            Self::Only => version.is_deleted,
        }
    }
}

/// A version as a path names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    Latest,
    Number(u32),
}

impl FromStr for Selector {
    type Err = RegistryError;

    fn from_str(text: &str) -> Result<Self, RegistryError> {
        match text.trim().parse() {
            Ok(number @ 1..=NUMBER_MAX) => Ok(Self::Number(number)),
            _ if text == "-1" || text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(RegistryError::new(
                42202,
                format!(
                    "The specified version '{text}' is not a valid version id. Allowed values are between \
                     [1, 2^31-1] and the string \"latest\""
                ),
            )),
        }
    }
}

impl Reference {
    /// Returns the version that this reference names, if it belongs to a schema under `subject`.
    pub(crate) fn target(&self, subject: &Name) -> VersionKey {
        (subject.resolve(&self.subject), u32::try_from(self.version).unwrap_or(0))
    }
}

impl Version {
    pub(super) fn key(&self) -> VersionKey {
        (self.subject.clone(), self.number)
    }

    pub(super) fn targets(&self) -> impl Iterator<Item = VersionKey> {
        self.content.attributes.references.iter().map(|reference| reference.target(&self.subject))
    }
}

impl State {
    /// Returns a subject's versions in ascending order, including soft-deleted ones.
    pub(crate) fn stored_versions(&self, subject: &Name) -> &[Version] {
        self.subjects.get(subject).map_or(&[], |subject| &subject.versions)
    }

    pub(super) fn stored(&self, subject: &Name, number: u32) -> Option<&Version> {
        let versions = self.stored_versions(subject);
        versions.binary_search_by_key(&number, |version| version.number).ok().map(|index| &versions[index])
    }

    /// The versions that are not deleted, the newest first.
    pub(crate) fn live_versions(&self, subject: &Name) -> impl Iterator<Item = &Version> + use<'_> {
        self.stored_versions(subject).iter().rev().filter(|version| !version.is_deleted)
    }

    /// Returns the versions to which a setting of `scope` applies.
    pub(super) fn versions_within<'a>(&'a self, scope: &'a Name) -> impl Iterator<Item = &'a Version> {
        let prefix = if scope.is_global() { "" } else { scope.as_str() };
        self.starting_with(prefix).flatten().filter(|version| scope.covers(&version.subject))
    }

    fn starting_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a [Version]> {
        self.subjects
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(name, _)| name.as_str().starts_with(prefix))
            .map(|(_, subject)| subject.versions.as_slice())
    }

    /// The versions of each subject whose name starts with `prefix`, sorted by name. A prefix that starts
    /// with `:*:` matches in all contexts.
    pub(crate) fn subjects_matching(&self, prefix: &str) -> Vec<&[Version]> {
        if let Some(local) = prefix.strip_prefix(":*:") {
            return self.starting_with("").filter(|all| all[0].subject.local().starts_with(local)).collect();
        }
        let prefix = Name::new(prefix);
        let subjects = self.subjects.range::<Name, _>(&prefix..);
        subjects
            .take_while(|(name, _)| name.as_str().starts_with(prefix.as_str()))
            .filter(|(name, _)| name.context() == prefix.context())
            .map(|(_, subject)| subject.versions.as_slice())
            .collect()
    }

    /// Returns a subject's versions in ascending order, and fails if there are none.
    pub(crate) fn versions(&self, subject: &Name, deleted: Deleted) -> Result<Vec<&Version>, RegistryError> {
        let versions: Vec<_> =
            self.stored_versions(subject).iter().filter(|one| deleted.admits(one)).collect();
        if versions.is_empty() { Err(RegistryError::subject_not_found(subject)) } else { Ok(versions) }
    }

    pub(crate) fn version(
        &self,
        subject: &Name,
        selector: Selector,
        deleted: Deleted,
    ) -> Result<&Version, RegistryError> {
        let latest = self.stored_versions(subject).iter().rfind(|version| deleted.admits(version));
        let latest = latest.ok_or_else(|| RegistryError::subject_not_found(subject))?;
        match selector {
            Selector::Latest => Ok(latest),
            Selector::Number(number) => self
                .stored(subject, number)
                .filter(|version| deleted.admits(version))
                .ok_or_else(|| RegistryError::version_not_found(number)),
        }
    }

    /// Finds a version by its unqualified subject in any context, provided that a schema refers to it.
    /// Clients ask for a reference by the name that it has in the schema, without the context.
    pub(crate) fn referenced_elsewhere(&self, subject: &Name, number: u32) -> Option<&Version> {
        self.contexts.keys().find_map(|context| {
            let key = (Name::of_context(context).resolve(subject.as_str()), number);
            self.stored(&key.0, number).filter(|_| self.referrers.contains_key(&key))
        })
    }

    /// The subjects with a version that refers to `version`, directly or indirectly. Soft-deleted versions
    /// count, since their ids are still served.
    pub(crate) fn dependent_subjects(&self, version: &Version) -> Vec<String> {
        let mut found = BTreeSet::new();
        let mut unexpanded = vec![version.key()];
        while let Some(key) = unexpanded.pop() {
            let referrers = self.referrers.get(&key).into_iter().flatten();
            unexpanded.extend(referrers.filter(|referrer| found.insert(*referrer)).cloned());
        }
        let mut subjects: Vec<_> = found.into_iter().map(|(subject, _)| subject.to_string()).collect();
        subjects.dedup();
        subjects
    }

    /// The versions that refer to this one, soft-deleted ones included.
    pub(crate) fn referrers(&self, version: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        let keys = self.referrers.get(&version.key()).into_iter().flatten();
        keys.filter_map(|(subject, number)| self.stored(subject, *number))
    }

    /// The first version with this id. A qualified `subject` names the context to search. Otherwise the
    /// default context is searched, and then the subject with that name in the other contexts.
    pub(crate) fn by_id(&self, id: u32, subject: Option<&str>) -> Option<&Version> {
        let first_in = |context: &str| self.versions_with_id(context, id).next();
        let subject = subject.unwrap_or_default();
        if Name::is_qualified(subject) {
            return first_in(Name::new(subject).context());
        }
        first_in(".").or_else(|| {
            let has_subject = |context: &str| {
                self.versions_with_id(context, id).any(|version| version.subject.local() == subject)
            };
            first_in(self.contexts.keys().find(|context| has_subject(context))?)
        })
    }

    /// Returns the versions with this id in the order of the topic, including soft-deleted ones.
    pub(crate) fn versions_with_id(
        &self,
        context: &str,
        id: u32,
    ) -> impl Iterator<Item = &Version> + use<'_> {
        let entry = self.contexts.get(context).and_then(|context| context.get(id));
        let keys = entry.into_iter().flat_map(|entry| &entry.versions);
        keys.filter_map(|(subject, number)| self.stored(subject, *number))
    }

    pub(super) fn content_of(&self, context: &str, id: u32) -> Option<&Arc<Content>> {
        Some(&self.contexts.get(context)?.get(id)?.content)
    }

    /// The first version of every id with this GUID, in all contexts.
    pub(crate) fn by_guid(&self, guid: [u8; 16]) -> impl Iterator<Item = &Version> {
        let entries = self.contexts.values().flat_map(move |context| context.with_guid(guid));
        entries.filter_map(|(_, entry)| self.stored(&entry.versions[0].0, entry.versions[0].1))
    }

    pub(crate) fn highest_id(&self, context: &str) -> u32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// Returns the names of the contexts, sorted, with the default context first.
    pub(crate) fn context_names(&self) -> Vec<&str> {
        let contexts = self.contexts.iter().filter(|(_, ids)| ids.is_declared || ids.schema_count() > 0);
        std::iter::once(".").chain(contexts.map(|(name, _)| &**name).filter(|name| *name != ".")).collect()
    }
}
