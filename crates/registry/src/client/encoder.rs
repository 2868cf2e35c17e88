//! Encodes JSON as a key or value with a registered schema, as Confluent's serializers do. The command line
//! and the console use this to produce records.

use klamm_schema::{EncodeError, RecordPart, Schema, SchemaId};

use super::transport::{RegistryClient, RequestError};

/// The subject that serializers use by default.
pub fn subject_of(topic: &str, part: RecordPart) -> String {
    format!("{topic}-{}", if part == RecordPart::Key { "key" } else { "value" })
}

/// Writes keys or values with one schema.
#[derive(Debug)]
pub struct Encoder {
    id: SchemaId,
    schema: Schema,
}

impl Encoder {
    /// Loads the given version of `subject`, or the latest one.
    pub async fn load(
        registry: &RegistryClient,
        subject: &str,
        version: Option<u32>,
    ) -> Result<Self, RequestError> {
        let stored = registry.version(subject, version).await?;
        let id = stored.id.ok_or_else(|| RequestError::unusable("it has no id"))?;
        Ok(Self { id: SchemaId::Number(id), schema: registry.parsed(&stored).await? })
    }

    /// Loads the schema with this id, to write a value like an existing one.
    pub async fn of_id(registry: &RegistryClient, id: SchemaId) -> Result<Self, RequestError> {
        Ok(Self { id, schema: registry.parsed(&registry.schema(id).await?).await? })
    }

    pub fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Whether a JSON array may be one value of the schema.
    pub fn takes_arrays(&self, message: Option<&str>) -> bool {
        self.schema.takes_arrays(message)
    }

    /// Returns the schema id followed by the encoded data. `message` names a Protobuf message; the default is
    /// the first one.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, EncodeError> {
        Ok([self.id.prefix(), self.schema.encode(json, message)?].concat())
    }
}
