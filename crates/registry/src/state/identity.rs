//! Parses a submitted schema, and decides whether it equals one that the registry already holds.
//!
//! A stored text may come from another registry, whose parser accepts and prints other texts than ours. So a
//! submitted text is first looked up as it is, and then as our parser prints it. Responses always carry the
//! stored text.

use std::cell::OnceCell;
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

/// A registration parses at most this many stored schemas whose texts have the same hash of words.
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

/// A submitted schema. Its text is parsed only if no stored text equals it.
pub(super) struct Candidate<'a> {
    pub state: &'a State,
    pub subject: &'a Name,
    pub config: Config,
    pub format: SchemaFormat,
    /// The attributes as submitted, with -1 in references replaced by the latest version.
    pub attributes: Attributes,
    submitted: String,
    has_schema_type: bool,
    /// The references in the submitted order, in which the first of two with one name counts.
    references: Vec<Reference>,
    normalize: bool,
    parsed: OnceCell<Result<Parsed, RegistryError>>,
}

/// The text of a [`Candidate`], parsed.
pub(super) struct Parsed {
    pub schema: Schema,
    /// A flaw that prevents a new registration. The schema may still be looked up or imported.
    pub fault: Option<RegistryError>,
    printed: String,
    normalized: String,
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
        let found = Candidate::new(self, subject, submission)?.find_among(&versions)?;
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
        let Submission { schema: submitted, schema_type, references, metadata, rule_set, .. } = submission;
        let format = match schema_type.as_str() {
            "" => SchemaFormat::Avro,
            name => name.parse().map_err(|error| {
                RegistryError::invalid_schema(format!("{error}; schemaType is AVRO, PROTOBUF or JSON"))
            })?,
        };
        let config = state.settings.config(subject);
        let normalize = submission.normalize || config.normalize == Some(true);
        let mut attributes = Attributes { references: references.clone(), metadata, rule_set };
        if normalize {
            attributes.references.sort();
            attributes.references.dedup();
        }
        Ok(Self {
            state,
            subject,
            config,
            format,
            attributes,
            submitted,
            has_schema_type: !schema_type.is_empty(),
            references,
            normalize,
            parsed: OnceCell::new(),
        })
    }

    pub(super) fn parsed(&self) -> Result<&Parsed, RegistryError> {
        self.parsed.get_or_init(|| self.parse()).as_ref().map_err(Clone::clone)
    }

    fn parse(&self) -> Result<Parsed, RegistryError> {
        let texts = self.state.referenced_texts(self.subject, &self.references)?;
        let (schema, fault) = match Schema::parse(self.format, &self.submitted, &texts) {
            Ok(schema) => (schema, None),
            Err(fault) if self.format != SchemaFormat::Avro => return Err(fault.into()),
            Err(fault) => match Schema::parse_stored(self.format, &self.submitted, &texts) {
                Ok(schema) if self.config.validate_new_schemas == Some(false) => (schema, None),
                Ok(schema) => {
                    (schema, Some(with_remedy(fault, "the config validateNewSchemas=false allows this")))
                }
                Err(_) if !self.has_schema_type && has_other_format(&self.submitted) => {
                    return Err(with_remedy(fault, "without schemaType, a schema is read as Avro"));
                }
                Err(_) => return Err(fault.into()),
            },
        };
        Ok(Parsed { printed: schema.text(), normalized: schema.normalized(), schema, fault })
    }

    /// The text that a registration stores.
    pub(super) fn text<'p>(&self, parsed: &'p Parsed) -> &'p str {
        if self.normalize { &parsed.normalized } else { &parsed.printed }
    }

    /// Returns the text that an import stores. It is the submitted text, so that the GUID stays the same as
    /// in the other registry. Only a Protobuf descriptor in base64 is printed.
    pub(super) fn imported_text<'p>(&'p self, parsed: &'p Parsed) -> &'p str {
        let is_descriptor = self.format == SchemaFormat::Protobuf && !self.submitted.contains([';', '{']);
        if is_descriptor { &parsed.printed } else { &self.submitted }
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
    /// inherited ones. `versions` must be in ascending order. An invalid text is an error only if no version
    /// is found.
    pub(super) fn find_among<'v>(
        &self,
        versions: &[&'v Version],
    ) -> Result<Option<&'v Version>, RegistryError> {
        let find = |wanted: &Attributes| {
            let newest_first = || versions.iter().rev().copied();
            let alike: Vec<_> =
                newest_first().filter(|held| self.has_attributes(&held.content, wanted)).collect();
            let with_text = |text| alike.iter().copied().find(|held| self.is_text_of(&held.content, text));
            with_text(&self.submitted).or_else(|| {
                let parsed = self.parsed().ok()?;
                with_text(self.text(parsed))
                    .or_else(|| alike.iter().copied().find(|held| self.has_text(&held.content)))
                    .or_else(|| newest_first().find(|held| self.writes_out(&held.content, wanted, parsed)))
                    .or_else(|| alike.iter().copied().find(|held| self.drops_edition(&held.content, parsed)))
            })
        };
        let found = find(&self.attributes).or_else(|| {
            let mut inherited = self.inherited_attributes();
            if let Some(metadata) = &mut inherited.metadata
                && self.attributes.property(VERSION_PROPERTY).is_none()
            {
                metadata.forget_version();
            }
            if inherited == self.attributes { None } else { find(&inherited) }
        });
        if found.is_none() {
            self.parsed()?;
        }
        Ok(found)
    }

    /// Finds the id that this schema already has in the subject's context, with exactly these attributes.
    pub(super) fn find_id(
        &self,
        attributes: &Attributes,
        parsed: &Parsed,
    ) -> Option<(u32, &'a Arc<Content>)> {
        let context = self.state.contexts.get(self.subject.context())?;
        let deleted = self.state.stored_versions(self.subject).iter().rev().filter(|held| held.is_deleted);
        let own = deleted.filter_map(|held| Some((held.id, context.get(held.id)?)));
        let exact = [self.text(parsed), &self.submitted].map(|text| content::guid(text, attributes));
        let exact = exact.into_iter().flat_map(|guid| context.with_guid(guid));
        let similar = context.with_fingerprint(fingerprint(self.format, &parsed.printed));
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
    fn writes_out(&self, stored: &Content, wanted: &Attributes, parsed: &Parsed) -> bool {
        let references = &stored.attributes.references;
        let is_avro = [stored.format, self.format] == [SchemaFormat::Avro; 2];
        if !is_avro || references.is_empty() || !wanted.references.is_empty() {
            return false;
        }
        let written_out = || self.state.parse(self.subject, stored).ok()?.self_contained();
        self.has_attributes(stored, &Attributes { references: references.clone(), ..wanted.clone() })
            && written_out().is_some_and(|text| text == parsed.printed)
    }

    /// Whether the stored schema uses a Protobuf edition, and this one is its proto2 form, which serializers
    /// send.
    fn drops_edition(&self, stored: &Content, parsed: &Parsed) -> bool {
        let as_proto2 = || {
            let texts = self.state.referenced_texts(self.subject, &stored.attributes.references).ok()?;
            let parse = |text: &str| Schema::parse(SchemaFormat::Protobuf, text, &texts).ok();
            let schema = parse(&stored.text).filter(|schema| schema.text().starts_with("edition"))?;
            Some(parse(&schema.serialized()?)?.normalized())
        };
        [stored.format, self.format] == [SchemaFormat::Protobuf; 2]
            && stored.text.contains("edition")
            && as_proto2().is_some_and(|normalized| normalized == parsed.normalized)
    }

    fn is_text_of(&self, stored: &Content, text: &str) -> bool {
        stored.format == self.format && *stored.text == *text
    }

    /// Whether the stored schema has this text, apart from printing. A schema that is stored in its
    /// normalized form matches every text with that form, even without `normalize`.
    fn has_text(&self, stored: &Content) -> bool {
        if self.is_text_of(stored, &self.submitted) {
            return true;
        }
        let Some(own) = self.parsed().ok().filter(|_| stored.format == self.format) else { return false };
        if self.is_text_of(stored, self.text(own)) {
            return true;
        }
        // The cached hashes may rule out a match without parsing the stored schema.
        if let Some(&[printed, normalized]) = stored.digests.get() {
            let wanted = digest(&own.normalized);
            if printed != wanted
                && printed != digest(&own.printed)
                && !(self.normalize && normalized == wanted)
            {
                return false;
            }
        }
        let Ok(schema) = self.state.parse(self.subject, stored) else { return false };
        let printed = schema.text();
        let normalized = schema.normalized();
        stored.digests.get_or_init(|| [digest(&printed), digest(&normalized)]);
        printed == own.printed
            || printed == own.normalized
            || (self.normalize && normalized == own.normalized)
    }
}
