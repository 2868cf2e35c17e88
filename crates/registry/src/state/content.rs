//! The content that an id stands for: a schema's text, references, metadata and rules. Also computes its
//! GUID.

pub(super) mod fingerprint;
pub(super) mod rules;

use std::sync::OnceLock;

use klamm_schema::SchemaFormat;
use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};

use rules::{Metadata, RuleSet};

/// Another schema that a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    /// The name by which the schema uses it: an Avro full name, the path of an import, or a `$ref`.
    pub name: String,
    /// The subject, relative to the context of the schema that has the reference.
    pub subject: String,
    /// The version's number. In a request, -1 means the latest.
    pub version: i32,
}

/// The parts of a schema other than its text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Attributes {
    pub references: Vec<Reference>,
    pub metadata: Option<Box<Metadata>>,
    pub rule_set: Option<Box<RuleSet>>,
}

impl Attributes {
    pub(crate) fn property(&self, key: &str) -> Option<&str> {
        self.metadata.as_ref()?.properties.get(key).map(String::as_str)
    }
}

/// A schema as it is stored. All versions with one id share it.
#[derive(Debug)]
pub(crate) struct Content {
    pub format: SchemaFormat,
    pub text: Box<str>,
    pub attributes: Attributes,
    pub guid: [u8; 16],
    /// Hashes of the printed and of the normalized text, cached when the schema is first parsed. They spare
    /// parsing it again to find that it differs from a submitted one.
    pub(super) digests: OnceLock<[u32; 2]>,
}

impl Content {
    pub(super) fn new(format: SchemaFormat, text: String, attributes: Attributes) -> Self {
        let guid = guid(&text, &attributes);
        Self { format, text: text.into(), attributes, guid, digests: OnceLock::new() }
    }
}

impl PartialEq for Content {
    fn eq(&self, other: &Self) -> bool {
        self.format == other.format && self.text == other.text && self.attributes == other.attributes
    }
}

impl Eq for Content {}

/// Computes the GUID that Confluent's registry gives the same schema. Records may name their schema by its
/// GUID, so it must stay the same when this registry takes over another's topic.
pub(super) fn guid(text: &str, attributes: &Attributes) -> [u8; 16] {
    let mut md5 = Md5::new();
    md5.update(text);
    for reference in &attributes.references {
        md5.update(&reference.name);
        md5.update(&reference.subject);
        md5.update(reference.version.to_be_bytes());
    }
    if let Some(metadata) = &attributes.metadata {
        md5.update([1u8]);
        metadata.hash_into(&mut md5);
    }
    if let Some(rule_set) = &attributes.rule_set {
        md5.update([1u8]);
        rule_set.hash_into(&mut md5);
    }
    md5.finalize().into()
}
