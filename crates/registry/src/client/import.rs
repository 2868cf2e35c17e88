//! Copies one registry into another, with the same ids and version numbers.
//!
//! Both registries are read and compared before the first change, so a conflict leaves the target as it was.
//! What the target already has is skipped, so an import can be repeated.
//!
//! The *source* is read and the *target* ("here") is changed. A registry accepts given ids and version
//! numbers only for a subject in the mode `IMPORT`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::messages::{Setting, StoredSchema, context_of};
use super::requests::found;
use super::transport::{RegistryClient, RequestError, encoded};
use crate::state::{IMPORTED_ID_MAX, Name};

/// The mode in which a registry accepts ids.
const IMPORT: &str = "IMPORT";

type Fields = Map<String, Value>;
/// A subject and a version.
type Key = (String, u32);

/// Why an import has stopped.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ImportError {
    #[error("cannot read the source: {0}")]
    Source(#[source] RequestError),
    #[error(transparent)]
    Target(#[from] RequestError),
    #[error("cannot copy version {version} of {subject}: {error}")]
    Version { subject: String, version: u32, error: RequestError },
    #[error("{} cannot be copied: {reason}", subject.escape_debug())]
    Invalid { subject: String, reason: String },
    #[error("{subject} is read-only here")]
    ReadOnly { subject: String },
    #[error("version {version} of {subject} has the id {id}, which another schema has here")]
    IdTaken { subject: String, version: u32, id: u32 },
    #[error("version {version} of {subject} has the id {id} in the source, and the id {other} here")]
    OtherId { subject: String, version: u32, id: u32, other: u32 },
}

/// The contents of the source, and what the target lacks of them.
#[derive(Debug, Default)]
pub struct Import {
    versions: BTreeMap<Key, StoredSchema>,
    /// The versions that are soft-deleted in the source.
    deleted: BTreeSet<Key>,
    /// The versions that the target lacks.
    missing: BTreeSet<Key>,
    /// The versions that are soft-deleted in the target.
    deleted_here: BTreeSet<Key>,
    /// The source's configs, by subject or context. `None` stands for the whole registry.
    configs: Vec<(Option<String>, Fields)>,
    /// Each subject, with the mode that it must have after the import, or `None` to inherit one.
    modes: BTreeMap<String, Option<String>>,
    /// The subjects whose mode in the target differs from that in `modes`.
    other_modes: BTreeSet<String>,
}

impl Import {
    /// Reads both registries, and changes nothing. The subjects in `skipped` are left out.
    pub async fn plan(
        source: &RegistryClient,
        target: &RegistryClient,
        skipped: &[String],
        on_unknown_skip: impl Fn(&str),
    ) -> Result<Self, ImportError> {
        let mut subjects = all_subjects(source).await.map_err(ImportError::Source)?;
        skipped
            .iter()
            .filter(|subject| !subjects.contains(*subject))
            .for_each(|subject| on_unknown_skip(subject));
        subjects.retain(|subject| !skipped.contains(subject));
        let mut import = Self::read(source, subjects).await.map_err(ImportError::Source)?;
        for subject in import.modes.keys().cloned().collect::<Vec<_>>() {
            import.compare_subject(source, target, subject).await?;
        }
        for key in &import.missing {
            import.check_version(source, target, &import.versions[key]).await?;
        }
        Ok(import)
    }

    pub fn subject_count(&self) -> usize {
        self.modes.len()
    }

    pub fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// How many versions the target lacks.
    pub fn missing_count(&self) -> usize {
        self.missing.len()
    }

    /// Copies what the target lacks. Subjects are in the mode `IMPORT` meanwhile, and leave it even after an
    /// error.
    pub async fn run(&self, target: &RegistryClient) -> Result<(), ImportError> {
        let mut changed_modes = self.other_modes.clone();
        let mut result = self.copy(target, &mut changed_modes).await;
        for subject in &changed_modes {
            let restored = match self.modes.get(subject).and_then(Option::as_ref) {
                Some(mode) => target.set(Setting::Mode, Some(subject), mode).await,
                None => target.unset(Setting::Mode, Some(subject)).await,
            };
            if let Err(error) = restored {
                result = result.and(Err(error.into()));
                break;
            }
        }
        result
    }

    async fn read(
        source: &RegistryClient,
        subjects: impl IntoIterator<Item = String>,
    ) -> Result<Self, RequestError> {
        let mut import = Self::default();
        let mut configured = BTreeSet::from([None]);
        for subject in subjects {
            let live = source.live_versions(&subject).await?;
            for version in found(source.versions(&subject, true).await)?.unwrap_or_default() {
                let mut schema = source.version(&subject, Some(version)).await?;
                schema.version = version;
                if !live.contains(&version) {
                    import.deleted.insert((subject.clone(), version));
                }
                import.versions.insert((subject.clone(), version), schema);
            }
            let context = context_of(&subject);
            if !context.is_empty() {
                configured.extend([Some(context.to_owned()), Some(":.__GLOBAL:".to_owned())]);
            }
            configured.insert(Some(subject.clone()));
            let mode = own_mode(source, &subject).await?;
            import.modes.insert(subject, mode.filter(|mode| mode != IMPORT));
        }
        for name in configured {
            if let Some(mut fields) = source.own_settings(Setting::Compatibility, name.as_deref()).await? {
                let level = fields.remove(Setting::Compatibility.response_field());
                fields.extend(level.map(|level| (Setting::Compatibility.name().to_owned(), level)));
                import.configs.push((name, fields));
            }
        }
        Ok(import)
    }

    /// Refuses a version that the target would refuse. Registries hold some that they would no longer accept.
    async fn check_version(
        &self,
        source: &RegistryClient,
        target: &RegistryClient,
        schema: &StoredSchema,
    ) -> Result<(), ImportError> {
        let invalid = |reason: String| ImportError::Invalid { subject: schema.subject.clone(), reason };
        Name::new(&schema.subject).check_subject().map_err(|error| invalid(error.message))?;
        let version = schema.version;
        if let Some(id) = schema.id.filter(|id| *id > IMPORTED_ID_MAX) {
            return Err(invalid(format!(
                "version {version} has the id {id}; the limit is {IMPORTED_ID_MAX}"
            )));
        }
        for (subject, number) in
            referenced(schema).filter(|key| key.1 > 0 && !self.versions.contains_key(key))
        {
            if found(target.version(&subject, Some(number)).await)?.is_none() {
                let reason =
                    format!("version {version} refers to version {number} of {subject}, which is missing");
                return Err(invalid(reason));
            }
        }
        match source.parsed(schema).await {
            Err(RequestError::Unusable { reason }) => Err(invalid(format!("version {version}: {reason}"))),
            // "Not found" means that a reference exists only in the target, which was checked above.
            parsed => found(parsed).map(drop).map_err(ImportError::Source),
        }
    }

    async fn compare_subject(
        &mut self,
        source: &RegistryClient,
        target: &RegistryClient,
        subject: String,
    ) -> Result<(), ImportError> {
        let present = found(target.versions(&subject, true).await)?.unwrap_or_default();
        let live = if present.is_empty() { Vec::new() } else { target.live_versions(&subject).await? };
        for (key, schema) in self.versions.range((subject.clone(), 0)..=(subject.clone(), u32::MAX)) {
            let version = schema.version;
            let id = schema.id.unwrap_or_default();
            let holder = if present.contains(&version) {
                if !live.contains(&version) {
                    self.deleted_here.insert(key.clone());
                }
                Some(target.version(&subject, Some(version)).await?)
            } else {
                self.missing.insert(key.clone());
                let context = Some(context_of(&subject)).filter(|context| !context.is_empty());
                let query =
                    context.map(|context| format!("?subject={}", encoded(context))).unwrap_or_default();
                found(target.get::<StoredSchema>(&format!("/schemas/ids/{id}{query}")).await)?
            };
            let Some(mut holder) = holder else { continue };
            if let Some(other) = holder.id.filter(|other| *other != id) {
                return Err(ImportError::OtherId { subject, version, id, other });
            }
            holder.subject.clone_from(&subject);
            if !is_same_schema(source, schema, target, &holder).await? {
                return Err(ImportError::IdTaken { subject, version, id });
            }
        }
        let current = own_mode(target, &subject).await?;
        let has_missing =
            self.missing.range((subject.clone(), 0)..=(subject.clone(), u32::MAX)).next().is_some();
        let wanted = self.modes.entry(subject.clone()).or_default();
        // The mode IMPORT would override a read-only mode, so refuse. A mode that an earlier import copied
        // from the source does not count.
        if has_missing && (current.is_none() || current != *wanted) {
            let (mode, _) = target.setting(Setting::Mode, Some(&subject)).await?;
            if mode.starts_with("READONLY") {
                return Err(ImportError::ReadOnly { subject });
            }
        }
        // An interrupted import may have left the mode IMPORT behind; it must not be kept.
        *wanted = wanted.take().or_else(|| current.clone().filter(|mode| mode != IMPORT));
        if *wanted != current {
            self.other_modes.insert(subject);
        }
        Ok(())
    }

    async fn copy(
        &self,
        target: &RegistryClient,
        changed_modes: &mut BTreeSet<String>,
    ) -> Result<(), ImportError> {
        let order = self.in_order();
        let is_to_delete = |key: &Key| self.deleted.contains(key) && !self.deleted_here.contains(key);
        let changed = order.iter().filter(|key| self.missing.contains(key) || is_to_delete(key));
        let mut subjects: BTreeSet<_> = changed.map(|(subject, _)| subject).collect();
        let mut configs = Vec::new();
        for (name, fields) in &self.configs {
            if !has_config(target, name.as_deref(), fields).await? {
                subjects.extend(name.as_ref().filter(|name| self.modes.contains_key(*name)));
                configs.push((name, fields));
            }
        }
        let importing = Fields::from_iter([("mode".to_owned(), IMPORT.into())]);
        for subject in subjects {
            changed_modes.insert(subject.clone());
            target.put_settings(Setting::Mode, Some(subject), &importing, true).await?;
        }
        let failed = |(subject, version): &Key, error| ImportError::Version {
            subject: subject.clone(),
            version: *version,
            error,
        };
        for key in order.iter().filter(|key| self.missing.contains(key)) {
            let schema = &self.versions[key];
            let other = target.register_stored(schema).await.map_err(|error| failed(key, error))?;
            if let Some(id) = schema.id.filter(|id| *id != other) {
                return Err(ImportError::OtherId { subject: key.0.clone(), version: key.1, id, other });
            }
        }
        // A version cannot be deleted while a live one refers to it.
        for key in order.iter().rev().filter(|key| is_to_delete(key)) {
            found(target.delete(&key.0, Some(key.1), false).await).map_err(|error| failed(key, error))?;
        }
        for (name, fields) in configs {
            target.put_settings(Setting::Compatibility, name.as_deref(), fields, false).await?;
        }
        Ok(())
    }

    /// Returns all versions in an order in which each comes after those that it refers to.
    fn in_order(&self) -> Vec<Key> {
        let mut order = Vec::new();
        let mut visited = BTreeSet::new();
        let mut stack: Vec<_> = self.versions.keys().rev().map(|key| (key.clone(), false)).collect();
        while let Some((key, is_expanded)) = stack.pop() {
            if is_expanded {
                order.push(key);
            } else if let Some(schema) = self.versions.get(&key)
                && visited.insert(key.clone())
            {
                stack.push((key, true));
                stack.extend(referenced(schema).map(|key| (key, false)));
            }
        }
        order
    }
}

/// The versions that a schema refers to. The number 0 stands for the latest.
fn referenced(schema: &StoredSchema) -> impl Iterator<Item = Key> {
    schema.references().iter().map(|reference| {
        let subject = reference.qualified_subject(&schema.subject);
        let subject = subject.strip_prefix(":.:").unwrap_or(&subject).to_owned();
        (subject, u32::try_from(reference.version).unwrap_or_default())
    })
}

/// Lists all subjects. It asks until a page brings nothing new, because Confluent's registry can be set to
/// cut its list off, and other registries ignore `offset`.
async fn all_subjects(registry: &RegistryClient) -> Result<BTreeSet<String>, RequestError> {
    let mut subjects = BTreeSet::new();
    loop {
        let known = subjects.len();
        subjects
            .extend(registry.get::<Vec<String>>(&format!("/subjects?deleted=true&offset={known}")).await?);
        if subjects.len() == known {
            return Ok(subjects);
        }
    }
}

async fn own_mode(registry: &RegistryClient, subject: &str) -> Result<Option<String>, RequestError> {
    let fields = match registry.own_settings(Setting::Mode, Some(subject)).await {
        // Not all registries have modes.
        Err(RequestError::Rejected { status: 405 | 501, .. }) => None,
        fields => fields?,
    };
    Ok(fields.and_then(|fields| Some(fields.get("mode")?.as_str()?.to_owned())))
}

async fn has_config(
    target: &RegistryClient,
    name: Option<&str>,
    wanted: &Fields,
) -> Result<bool, RequestError> {
    let own = target.own_settings(Setting::Compatibility, name).await?.unwrap_or_default();
    let setting = Setting::Compatibility;
    Ok(wanted.iter().all(|(field, value)| {
        let field = if field == setting.name() { setting.response_field() } else { field };
        own.get(field).unwrap_or(&Value::Null) == value
    }))
}

/// Whether two stored schemas are the same. Texts that differ are parsed, since registries print the same
/// schema in different ways.
async fn is_same_schema(
    source: &RegistryClient,
    original: &StoredSchema,
    target: &RegistryClient,
    copy: &StoredSchema,
) -> Result<bool, ImportError> {
    if original.kind() != copy.kind() || original.references() != copy.references() {
        return Ok(false);
    }
    if original.schema == copy.schema {
        return Ok(true);
    }
    let original = source.parsed(original).await.map_err(ImportError::Source)?;
    Ok(original.normalized() == target.parsed(copy).await?.normalized())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_list_that_is_cut_off_is_read_to_its_end() {
        let page = async |uri: axum::http::Uri| {
            let offset: usize = uri.query().unwrap().rsplit_once('=').unwrap().1.parse().unwrap();
            json!(["a", "b", "c", "d", "e"].iter().skip(offset).take(2).collect::<Vec<_>>()).to_string()
        };
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", socket.local_addr().unwrap()).parse().unwrap();
        tokio::spawn(axum::serve(socket, axum::Router::new().fallback(page)).into_future());
        let source =
            RegistryClient::from_nodes(address, Vec::new(), std::time::Duration::from_secs(60), None);
        assert_eq!(Vec::from_iter(all_subjects(&source).await.unwrap()), ["a", "b", "c", "d", "e"]);
    }

    #[test]
    fn a_version_comes_after_its_references() {
        let version = |subject: &str, version: u32, referenced: &[&str]| {
            let references: Vec<_> =
                referenced.iter().map(|name| json!({"name": name, "subject": name, "version": 1})).collect();
            let schema = json!({"subject": subject, "version": version, "references": references});
            ((subject.to_owned(), version), serde_json::from_value(schema).unwrap())
        };
        let versions = [
            version("a", 1, &["c", "b"]),
            version("a", 2, &[]),
            version("b", 1, &["c"]),
            version("c", 1, &[]),
        ];
        let import = Import { versions: versions.into(), ..Import::default() };
        let order: Vec<_> =
            import.in_order().iter().map(|(subject, version)| format!("{subject}{version}")).collect();
        assert_eq!(order, ["c1", "b1", "a1", "a2"]);
    }
}
