//! The JSON bodies that the client sends to a registry and receives from it.

use klamm_schema::{SchemaError, SchemaFormat};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A schema as a registry returns it. Which fields are set depends on the route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredSchema {
    #[serde(skip_serializing)]
    pub subject: String,
    pub version: u32,
    pub id: Option<u32>,
    #[serde(skip_serializing)]
    pub guid: Option<String>,
    pub schema: String,
    /// The format. It is absent for Avro.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    references: Option<Vec<Reference>>,
    #[serde(skip_serializing_if = "Value::is_null")]
    metadata: Value,
    #[serde(skip_serializing_if = "Value::is_null")]
    rule_set: Value,
}

impl StoredSchema {
    /// Returns the `schemaType`, such as `AVRO`.
    pub fn kind(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }

    pub fn format(&self) -> Result<SchemaFormat, SchemaError> {
        self.kind().parse()
    }

    pub fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }
}

/// A schema that another one uses.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    /// The version's number, or -1 for the latest.
    pub version: i32,
}

impl Reference {
    /// Returns the referenced subject with its context. If it names none, it is in the context of `parent`,
    /// the subject that has the reference.
    pub fn qualified_subject(&self, parent: &str) -> String {
        let context = if context_of(&self.subject).is_empty() { context_of(parent) } else { "" };
        format!("{context}{}", self.subject)
    }
}

/// Returns the context of a subject: `:.name:` for `:.name:orders-value`, or an empty string if it names
/// none.
pub(super) fn context_of(subject: &str) -> &str {
    let end = subject.strip_prefix(":.").and_then(|rest| rest.find(':'));
    end.map_or("", |end| &subject[..end + 3])
}

/// A new version of a schema.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NewSchema {
    pub schema: String,
    pub schema_type: String,
    pub references: Vec<Reference>,
}

/// A version of a subject that has a given schema.
#[derive(Clone, Debug, Deserialize)]
pub struct Usage {
    pub subject: String,
    pub version: u32,
}

/// Whether a schema is compatible with the earlier versions of its subject.
#[derive(Clone, Debug, Deserialize)]
pub struct Compatibility {
    pub is_compatible: bool,
    #[serde(default)]
    pub messages: Vec<String>,
}

/// A setting of a subject, of a context or of the whole registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    Compatibility,
    Mode,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_stays_in_the_context_of_its_parent() {
        let qualified = |subject: &str, parent| {
            Reference { name: String::new(), subject: subject.to_owned(), version: 1 }
                .qualified_subject(parent)
        };
        assert_eq!(qualified("customer", "orders"), "customer");
        assert_eq!(qualified("customer", ":.shop:orders"), ":.shop:customer");
        assert_eq!(qualified(":.:customer", ":.shop:orders"), ":.:customer");
        assert_eq!(qualified("customer", "a:b"), "customer");
    }
}
