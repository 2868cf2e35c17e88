//! Parses a submitted schema, and decides whether it equals one that the registry already holds.
//!
//! Texts are compared as our parser prints them, since a stored text may come from another registry.
//! Responses always carry the stored text.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use klamm_schema::limits::{REFERENCED_BYTES_MAX, REFERENCES_MAX};
use klamm_schema::{InvalidSchema, References, Schema, SchemaFormat};
use serde::Deserialize;

use super::content::fingerprint::fingerprint;
use super::content::rules::{VERSION_PROPERTY, or_default};
use super::content::{self, Attributes};
use super::{
    Config, Content, Deleted, Metadata, Name, Reference, RegistryError, RuleSet, Selector, State, Version,
};

/// The most schemas with an equal fingerprint that one registration parses.
const SIMILAR_SCHEMAS_MAX: usize = 64;

/// The body of a request that registers, looks up or checks a schema.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Submission {
    #[serde(deserialize_with = "or_default")]
    pub schema: String,
    #[serde(deserialize_with = "or_default")]
    pub schema_type: String,
    #[serde(deserialize_with = "or_default")]
    pub references: Vec<Reference>,
    pub metadata: Option<Box<Metadata>>,
    pub rule_set: Option<Box<RuleSet>>,
    /// The id for an import. A value of 0 or less means none.
    #[serde(deserialize_with = "or_default")]
    pub id: i32,
    /// The wanted version. 0 means any; -1 means the latest if it has this schema, and otherwise the next.
    #[serde(deserialize_with = "or_default")]
    pub version: i32,
    #[serde(skip)]
    pub normalize: bool,
    /// Whether to skip the compatibility check.
    #[serde(skip)]
    pub force: bool,
}

/// A submitted schema, parsed.
pub(super) struct Candidate<'a> {
    pub state: &'a State,
    pub subject: &'a Name,
    pub config: Config,
    pub schema: Schema,
    /// A flaw that prevents a new registration. The schema may still be looked up or imported.
    pub fault: Option<RegistryError>,
    /// The attributes as submitted, with -1 in references replaced by the latest version.
    pub attributes: Attributes,
    submitted: String,
    printed: String,
    normalized: String,
    normalize: bool,
}

impl State {
    /// Finds the version of `subject` that has the submitted schema.
    pub(crate) fn look_up(
        &self,
        subject: &Name,
        submission: Submission,
        deleted: Deleted,
    ) -> Result<Version, RegistryError> {
        let versions = self.versions(subject, deleted)?;
        let found = Candidate::new(self, subject, submission)?.find_among(&versions);
        found.cloned().ok_or_else(|| RegistryError::new(40403, "Schema not found"))
    }

    /// Fills in what a submission leaves to the registry: the latest version of a reference, and the text if
    /// only the metadata or the rules change.
    fn complete(&self, subject: &Name, submission: &mut Submission) -> Result<(), RegistryError> {
        if submission.schema.trim().is_empty() {
            let has_change = submission.metadata.is_some() || submission.rule_set.is_some();
            let latest = self.live_versions(subject).next().filter(|_| has_change);
            let empty = || RegistryError::invalid_schema("Empty schema: the field \"schema\" has no text");
            let content = &latest.ok_or_else(empty)?.content;
            submission.schema = content.text.to_string();
            content.format.schema_type().clone_into(&mut submission.schema_type);
            submission.references.clone_from(&content.attributes.references);
        }
        for reference in submission.references.iter_mut().filter(|reference| reference.version == -1) {
            let latest =
                self.version(&subject.resolve(&reference.subject), Selector::Latest, Deleted::Hidden);
            reference.version = latest.map_err(|_| missing_reference(reference))?.number.cast_signed();
        }
        Ok(())
    }

    /// Parses a schema that is stored under `subject`.
    pub(crate) fn parse(&self, subject: &Name, content: &Content) -> Result<Schema, RegistryError> {
        let references = self.referenced_texts(subject, &content.attributes.references)?;
        Ok(Schema::parse_stored(content.format, &content.text, &references)?)
    }

    /// Collects the texts that the references lead to, directly or indirectly. If two have the same name, the
    /// nearer one counts.
    pub(super) fn referenced_texts(
        &self,
        subject: &Name,
        references: &[Reference],
    ) -> Result<References, RegistryError> {
        let mut texts = References::new();
        let mut bytes = 0;
        let mut expanded = BTreeSet::new();
        let mut queue = VecDeque::from([(subject, references)]);
        while let Some((parent, references)) = queue.pop_front() {
            for reference in references {
                let (name, number) = reference.target(parent);
                let version = self.stored(&name, number).ok_or_else(|| missing_reference(reference))?;
                if !texts.contains_key(&reference.name) {
                    bytes += version.content.text.len();
                    texts.insert(reference.name.clone(), version.content.text.to_string());
                }
                if expanded.insert((name, number)) {
                    queue.push_back((&version.subject, &version.content.attributes.references));
                }
                if texts.len().max(expanded.len()) > REFERENCES_MAX {
                    let reason = format!("it uses more references than the limit of {REFERENCES_MAX}");
                    return Err(RegistryError::invalid_schema(reason));
                }
                if bytes > REFERENCED_BYTES_MAX {
                    let reason =
                        format!("its references have more bytes than the limit of {REFERENCED_BYTES_MAX}");
                    return Err(RegistryError { code: 42209, ..RegistryError::invalid_schema(reason) });
                }
            }
        }
        Ok(texts)
    }
}

pub(super) fn missing_reference(reference: &Reference) -> RegistryError {
    let Reference { subject, version, .. } = reference;
    RegistryError::invalid_schema(format!(
        "No schema reference found for subject \"{subject}\" and version {version}"
    ))
}

fn with_remedy(fault: InvalidSchema, remedy: &str) -> RegistryError {
    let error = RegistryError::from(fault);
    RegistryError::new(error.code, format!("{error}; {remedy}"))
}

/// Whether a text that failed to parse as Avro looks like Protobuf or JSON Schema.
fn has_other_format(text: &str) -> bool {
    ["message ", "\"properties\"", "\"$schema\""].iter().any(|word| text.contains(word))
}

fn digest(text: &str) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    u32::try_from(hasher.finish() >> 32).unwrap_or_default()
}

/// Merges `layers`, of which later ones take precedence. Returns `None` if none is set.
fn merged<T: Clone>(layers: [Option<&T>; 3], merge: fn(&mut T, &T)) -> Option<Box<T>> {
    let mut layers = layers.into_iter().flatten();
    let mut result = Box::new(layers.next()?.clone());
    layers.for_each(|layer| merge(&mut result, layer));
    Some(result)
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        state: &'a State,
        subject: &'a Name,
        mut submission: Submission,
    ) -> Result<Self, RegistryError> {
        state.complete(subject, &mut submission)?;
        let Submission { schema: submitted, schema_type, mut references, metadata, rule_set, .. } =
            submission;
        let format = match schema_type.as_str() {
            "" => SchemaFormat::Avro,
            name => name.parse().map_err(|error| {
                RegistryError::invalid_schema(format!("{error}; schemaType is AVRO, PROTOBUF or JSON"))
            })?,
        };
        let config = state.settings.config(subject);
        let normalize = submission.normalize || config.normalize == Some(true);
        let texts = state.referenced_texts(subject, &references)?;
        if normalize {
            references.sort();
            references.dedup();
        }
        let (schema, fault) = match Schema::parse(format, &submitted, &texts) {
            Ok(schema) => (schema, None),
            Err(fault) if format != SchemaFormat::Avro => return Err(fault.into()),
            Err(fault) => match Schema::parse_stored(format, &submitted, &texts) {
                Ok(schema) if config.validate_new_schemas == Some(false) => (schema, None),
                Ok(schema) => {
                    (schema, Some(with_remedy(fault, "the config validateNewSchemas=false allows this")))
                }
                Err(_) if schema_type.is_empty() && has_other_format(&submitted) => {
                    return Err(with_remedy(fault, "without schemaType, a schema is read as Avro"));
                }
                Err(_) => return Err(fault.into()),
            },
        };
        let attributes = Attributes { references, metadata, rule_set };
        let printed = schema.text();
        let normalized = schema.normalized();
        Ok(Self {
            state,
            subject,
            config,
            schema,
            fault,
            attributes,
            submitted,
            printed,
            normalized,
            normalize,
        })
    }

    /// The text that a registration stores.
    pub(super) fn text(&self) -> &str {
        if self.normalize { &self.normalized } else { &self.printed }
    }

    /// Returns the text that an import stores. It is the submitted text, so that the GUID stays the same as
    /// in the other registry. Only a Protobuf descriptor in base64 is printed.
    pub(super) fn imported_text(&self) -> &str {
        let is_descriptor =
            self.schema.format() == SchemaFormat::Protobuf && !self.submitted.contains([';', '{']);
        if is_descriptor { &self.printed } else { &self.submitted }
    }

    /// Returns the attributes of a new version. Metadata and rules that were not submitted come from the
    /// latest version, and the config adds its defaults and overrides.
    pub(super) fn inherited_attributes(&self) -> Attributes {
        let latest = self.state.live_versions(self.subject).next().map(|version| &version.content.attributes);
        let metadata = self.attributes.metadata.as_deref().or_else(|| latest?.metadata.as_deref());
        let rules = self.attributes.rule_set.as_deref().or_else(|| latest?.rule_set.as_deref());
        let config = &self.config;
        let metadata = [config.default_metadata.as_deref(), metadata, config.override_metadata.as_deref()];
        let rules = [config.default_rule_set.as_deref(), rules, config.override_rule_set.as_deref()];
        Attributes {
            references: self.attributes.references.clone(),
            metadata: merged(metadata, Metadata::merge),
            rule_set: merged(rules, RuleSet::merge),
        }
    }

    /// Finds the newest of `versions` that has this schema, with the submitted attributes or else with the
    /// inherited ones. `versions` must be in ascending order.
    pub(super) fn find_among<'v>(&self, versions: &[&'v Version]) -> Option<&'v Version> {
        let find = |wanted: &Attributes| {
            let newest_first = || versions.iter().rev().copied();
            let alike: Vec<_> =
                newest_first().filter(|held| self.has_attributes(&held.content, wanted)).collect();
            let exact = alike.iter().find(|held| self.has_exact_text(&held.content));
            let found = exact.or_else(|| alike.iter().find(|held| self.has_text(&held.content))).copied();
            found.or_else(|| newest_first().find(|held| self.writes_out(&held.content, wanted)))
        };
        find(&self.attributes).or_else(|| {
            let mut inherited = self.inherited_attributes();
            if let Some(metadata) = &mut inherited.metadata
                && self.attributes.property(VERSION_PROPERTY).is_none()
            {
                metadata.forget_version();
            }
            if inherited == self.attributes { None } else { find(&inherited) }
        })
    }

    /// Finds the id that this schema already has in the subject's context, with exactly these attributes.
    pub(super) fn find_id(&self, attributes: &Attributes) -> Option<(u32, &'a Arc<Content>)> {
        let context = self.state.contexts.get(self.subject.context())?;
        let deleted = self.state.stored_versions(self.subject).iter().rev().filter(|held| held.is_deleted);
        let own = deleted.filter_map(|held| Some((held.id, context.get(held.id)?)));
        let exact = [self.text(), &self.submitted].map(|text| content::guid(text, attributes));
        let exact = exact.into_iter().flat_map(|guid| context.with_guid(guid));
        let similar = context.with_fingerprint(fingerprint(self.schema.format(), &self.printed));
        let similar = similar.filter(|(_, entry)| entry.content.attributes == *attributes);
        own.chain(exact)
            .chain(similar.take(SIMILAR_SCHEMAS_MAX))
            .map(|(id, entry)| (id, &entry.content))
            .find(|(_, content)| content.attributes == *attributes && self.has_text(content))
    }

    /// Whether the stored schema is this one, with the submitted attributes.
    pub(super) fn is(&self, stored: &Content) -> bool {
        self.has_attributes(stored, &self.attributes) && self.has_text(stored)
    }

    /// Whether the stored schema has the `wanted` attributes. The order of references is ignored. A version
    /// number in the stored metadata counts only if `wanted` has one, since the registry puts it there.
    fn has_attributes(&self, stored: &Content, wanted: &Attributes) -> bool {
        let stored = &stored.attributes;
        if stored == wanted {
            return true;
        }
        let targets = |attributes: &Attributes| -> BTreeSet<_> {
            attributes.references.iter().map(|one| (one.name.clone(), one.target(self.subject))).collect()
        };
        let mut metadata = stored.metadata.clone().unwrap_or_default();
        if wanted.property(VERSION_PROPERTY).is_none() {
            metadata.forget_version();
        }
        metadata == wanted.metadata.clone().unwrap_or_default()
            && stored.rule_set == wanted.rule_set
            && targets(stored) == targets(wanted)
    }

    /// Whether this is the stored schema with the types of its references written out. Java's serializers
    /// know an Avro schema only in that form.
    fn writes_out(&self, stored: &Content, wanted: &Attributes) -> bool {
        let references = &stored.attributes.references;
        let is_avro = [stored.format, self.schema.format()] == [SchemaFormat::Avro; 2];
        if !is_avro || references.is_empty() || !wanted.references.is_empty() {
            return false;
        }
        let written_out = || self.state.parse(self.subject, stored).ok()?.self_contained();
        self.has_attributes(stored, &Attributes { references: references.clone(), ..wanted.clone() })
            && written_out().is_some_and(|text| text == self.printed)
    }

    fn has_exact_text(&self, stored: &Content) -> bool {
        stored.format == self.schema.format()
            && (*stored.text == *self.text() || *stored.text == self.submitted)
    }

    /// Whether the stored schema has this text, apart from printing. A schema that is stored in its
    /// normalized form matches every text with that form, even without `normalize`.
    fn has_text(&self, stored: &Content) -> bool {
        if self.has_exact_text(stored) {
            return true;
        }
        if stored.format != self.schema.format() {
            return false;
        }
        if let Some(&[printed, normalized]) = stored.digests.get() {
            let wanted = digest(&self.normalized);
            if printed != wanted
                && printed != digest(&self.printed)
                && !(self.normalize && normalized == wanted)
            {
                return false;
            }
        }
        let Ok(schema) = self.state.parse(self.subject, stored) else { return false };
        let printed = schema.text();
        let normalized = schema.normalized();
        stored.digests.get_or_init(|| [digest(&printed), digest(&normalized)]);
        printed == self.printed
            || printed == self.normalized
            || (self.normalize && normalized == self.normalized)
    }
}
