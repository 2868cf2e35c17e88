//! Encodes and parses the keys and values of `_schemas`, in the format that Confluent's registry and Karapace
//! write.

pub(super) mod spellings;

use std::borrow::Cow;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::content::rules::{Metadata, RuleSet, or_default};
use super::content::{self, Attributes, Content, Reference};
use super::{Config, Mode, Name, Version};

/// A record of `_schemas`. A record without a value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

impl Record {
    pub(super) fn version(version: &Version) -> Self {
        let content = &version.content;
        let attributes = &content.attributes;
        let has_own_guid = content.guid != content::guid(&content.text, attributes);
        let value = SchemaValue {
            subject: version.subject.as_str(),
            version: version.number,
            id: version.id,
            md5: has_own_guid.then(|| STANDARD.encode(content.guid)),
            schema_type: Some(content.format.schema_type().to_owned()).filter(|name| name != "AVRO"),
            references: attributes.references.clone(),
            metadata: attributes.metadata.clone(),
            rule_set: attributes.rule_set.clone(),
            schema: content.text.to_string(),
            deleted: version.is_deleted,
        };
        let value = serde_json::to_vec(&value).expect("all keys of the maps are strings");
        Self { key: Key::Schema(version.subject.clone(), version.number).to_bytes(), value: Some(value) }
    }

    pub(super) fn config(scope: &Name, config: &Config) -> Self {
        Self::with_subject(&Key::Config(scope.clone()), scope, json!(config))
    }

    pub(super) fn mode(scope: &Name, mode: Mode) -> Self {
        Self::with_subject(&Key::Mode(scope.clone()), scope, json!({ "mode": mode }))
    }

    /// Returns the record that soft-deletes the versions up to and including `number`.
    pub(super) fn delete_subject(subject: &Name, number: u32) -> Self {
        Self::with_subject(&Key::DeleteSubject(subject.clone()), subject, json!({ "version": number }))
    }

    pub(super) fn context(context: &str) -> Self {
        Self::new(&Key::Context(context.into()), &json!({ "tenant": "default", "context": context }))
    }

    pub(super) fn highest_id(context: &str, id: u32) -> Self {
        Self::new(&Key::HighestId(context.into()), &json!({ "id": id }))
    }

    pub(super) fn id_floor(topic_id: &str, id: u32) -> Self {
        Self::new(&Key::IdFloor(topic_id.into()), &json!({ "id": id }))
    }

    fn with_subject(key: &Key, subject: &Name, mut value: Value) -> Self {
        if !subject.as_str().is_empty() {
            value["subject"] = subject.as_str().into();
        }
        Self::new(key, &value)
    }

    fn new(key: &Key, value: &Value) -> Self {
        Self { key: key.to_bytes(), value: Some(value.to_string().into_bytes()) }
    }
}

/// What a record is about. Registries write the same key as different JSON (see `spellings`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Schema(Name, u32),
    Config(Name),
    Mode(Name),
    DeleteSubject(Name),
    ClearSubject(Name),
    Context(Box<str>),
    /// A record that preserves the highest id of a context after compaction has removed its schema. It is
    /// written as a NOOP with an extra field, so that other registries ignore it.
    HighestId(Box<str>),
    /// A record with the *floor*: the schema id above which all contexts continue. It is written once in a
    /// topic that was a mirror, to skip the ids that the source may have assigned. The key holds that topic's
    /// id, and is a NOOP too.
    IdFloor(Box<str>),
    Noop,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct KeyFields<'a> {
    #[serde(borrow)]
    keytype: Cow<'a, str>,
    subject: Option<String>,
    version: Option<u32>,
    context: Option<Box<str>>,
    highest_id_of: Option<Box<str>>,
    id_floor_of: Option<Box<str>>,
}

impl Key {
    /// Parses a key. The outer error means bad JSON, and the inner one holds the name of an unknown key type.
    pub(super) fn parse(bytes: &[u8]) -> serde_json::Result<Result<Self, String>> {
        let fields: KeyFields<'_> = serde_json::from_slice(bytes)?;
        let missing = serde_json::Error::missing_field;
        let subject = Name::new(fields.subject.as_deref().unwrap_or_default());
        Ok(Ok(match &*fields.keytype {
            "SCHEMA" => Self::Schema(subject, fields.version.ok_or_else(|| missing("version"))?),
            "CONFIG" => Self::Config(subject),
            "MODE" => Self::Mode(subject),
            "DELETE_SUBJECT" => Self::DeleteSubject(subject),
            "CLEAR_SUBJECT" => Self::ClearSubject(subject),
            "CONTEXT" => Self::Context(fields.context.ok_or_else(|| missing("context"))?),
            "NOOP" => {
                let floor = fields.id_floor_of.map_or(Self::Noop, Self::IdFloor);
                fields.highest_id_of.map_or(floor, Self::HighestId)
            }
            other => return Ok(Err(other.to_owned())),
        }))
    }

    /// Encodes the key in our spelling, which is that of Confluent's registry.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut text = String::with_capacity(128);
        let mut about = |keytype: &str, subject: &Name| {
            let _ = write!(text, r#"{{"keytype":"{keytype}""#);
            if !subject.as_str().is_empty() {
                let _ = write!(text, r#","subject":{}"#, Value::from(subject.as_str()));
            }
        };
        match self {
            Self::Schema(subject, _) => about("SCHEMA", subject),
            Self::Config(scope) => about("CONFIG", scope),
            Self::Mode(scope) => about("MODE", scope),
            Self::DeleteSubject(subject) => about("DELETE_SUBJECT", subject),
            Self::ClearSubject(scope) => about("CLEAR_SUBJECT", scope),
            Self::Context(name) => {
                text = format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":{}"#, json!(name));
            }
            Self::HighestId(name) => text = format!(r#"{{"keytype":"NOOP","highestIdOf":{}"#, json!(name)),
            Self::IdFloor(topic) => text = format!(r#"{{"keytype":"NOOP","idFloorOf":{}"#, json!(topic)),
            Self::Noop => text.push_str(r#"{"keytype":"NOOP""#),
        }
        if let Self::Schema(_, number) = self {
            let _ = write!(text, r#","version":{number},"magic":1}}"#);
        } else {
            text.push_str(r#","magic":0}"#);
        }
        text.into_bytes()
    }
}

/// The value of a SCHEMA record. The subject and the version are only written; a reader takes them from the
/// key.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaValue<'a> {
    #[serde(skip_deserializing)]
    subject: &'a str,
    #[serde(skip_deserializing)]
    version: u32,
    pub id: u32,
    /// The GUID in base64. It differs from the computed one if the metadata is encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<Box<Metadata>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<Box<RuleSet>>,
    schema: String,
    #[serde(default, deserialize_with = "or_default")]
    pub deleted: bool,
}

impl SchemaValue<'_> {
    pub(super) fn into_content(self) -> serde_json::Result<Content> {
        let Self { md5, schema_type, mut references, metadata, rule_set, schema, .. } = self;
        let format = schema_type.as_deref().unwrap_or("AVRO").parse().map_err(serde_json::Error::custom)?;
        references.shrink_to_fit();
        let mut content = Content::new(format, schema, Attributes { references, metadata, rule_set });
        if let Some(guid) = md5.and_then(|text| STANDARD.decode(text).ok()?.try_into().ok()) {
            content.guid = guid;
        }
        Ok(content)
    }
}

/// The value of a DELETE_SUBJECT, MODE, highest-id or floor record. It also reads the id of a SCHEMA record
/// that is otherwise damaged.
#[derive(Deserialize)]
pub(super) struct SmallValue {
    pub id: Option<u32>,
    pub version: Option<u32>,
    pub mode: Option<Mode>,
}
