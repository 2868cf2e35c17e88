//! Decodes keys and values that name a schema of a registry.
//!
//! The schema id is in a header, or in front of the data. Without a configured registry, the console shows the id
//! and the format that it detects.

mod avro;
pub(crate) mod id;
mod protobuf;
pub(crate) mod registry;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::ConsumedRecord;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use tokio::time::Instant;

use self::avro::AvroDecoder;
use self::id::SchemaId;
use self::protobuf::ProtobufDecoder;
use self::registry::{Registry, RegistryError, Schema};

/// How long to wait before a schema that failed to load is requested again.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(10);
/// The most cached schemas. Beyond that the cache is cleared, and each schema is requested again.
const KNOWN_MAX: usize = 1_000;

/// The name and the value of a record's header.
type Header = (Bytes, Option<Bytes>);

/// A value that has a schema, as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decoding {
    pub(crate) schema: SchemaId,
    /// `avro`, `protobuf` or `json`; `schema` if it could not be read.
    pub(crate) format: &'static str,
    /// JSON, or why there is none.
    pub(crate) json: Result<String, String>,
}

/// What the registry says of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decodings {
    pub(crate) key: Option<Decoding>,
    pub(crate) value: Option<Decoding>,
}

/// The schemas that were needed so far.
#[derive(Debug, Default)]
pub(crate) struct Schemas {
    registry: Option<Registry>,
    known: Mutex<BTreeMap<SchemaId, Known>>,
    /// When and why the registry last failed to respond. Without this, each id would wait for its own timeout.
    outage: Mutex<Option<(Instant, String)>>,
}

#[derive(Clone, Debug)]
struct Known {
    decoder: Result<Arc<Decoder>, String>,
    since: Instant,
}

#[derive(Debug)]
enum Decoder {
    Avro(AvroDecoder),
    Protobuf(ProtobufDecoder),
    Json,
}

/// A value with the parts that belong to its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Framed<'a> {
    schema: SchemaId,
    /// Begins with the indexes that Protobuf needs; the data follow, unless the id is in a header.
    indexes: &'a [u8],
    /// The data, if the id is in a header.
    data: Option<&'a [u8]>,
}

impl Schemas {
    pub(crate) fn new(registry: Option<Registry>) -> Self {
        Self { registry, ..Self::default() }
    }

    pub(crate) fn registry(&self) -> Option<&Registry> {
        self.registry.as_ref()
    }

    /// Decodes what names a schema.
    pub(crate) async fn of(&self, record: &ConsumedRecord) -> Decodings {
        if self.registry.is_none() {
            return Decodings::default();
        }
        Decodings {
            key: self.decode("__key_schema_id", record.key.as_ref(), &record.headers).await,
            value: self.decode("__value_schema_id", record.value.as_ref(), &record.headers).await,
        }
    }

    async fn decode(&self, header: &str, bytes: Option<&Bytes>, headers: &[Header]) -> Option<Decoding> {
        let framed = frame(header, bytes?, headers)?;
        let schema = framed.schema;
        let (format, json) = match self.decoder(schema).await {
            Ok(decoder) => decoder.decode(&framed),
            Err(reason) => ("schema", Err(reason)),
        };
        Some(Decoding { schema, format, json })
    }

    async fn decoder(&self, id: SchemaId) -> Result<Arc<Decoder>, String> {
        let known = self.known.lock().get(&id).cloned();
        if let Some(known) = known
            && (known.decoder.is_ok() || known.since.elapsed() < FAILURE_AGE_MAX)
        {
            return known.decoder;
        }
        let decoder = self.load(id).await.map(Arc::new);
        let mut all = self.known.lock();
        if all.len() >= KNOWN_MAX {
            all.clear();
        }
        all.insert(id, Known { decoder: decoder.clone(), since: Instant::now() });
        decoder
    }

    async fn load(&self, id: SchemaId) -> Result<Decoder, String> {
        let registry = self.registry.as_ref().ok_or("no schema registry is set")?;
        let outage = self.outage.lock().clone();
        if let Some((_, reason)) = outage.filter(|(since, _)| since.elapsed() < FAILURE_AGE_MAX) {
            return Err(reason);
        }
        let text = |error: RegistryError| {
            if matches!(error, RegistryError::Unreachable { .. }) {
                *self.outage.lock() = Some((Instant::now(), error.to_string()));
            }
            error.to_string()
        };
        let schema = registry.schema(id).await.map_err(text)?;
        let references = registry.references_of(&schema).await.map_err(text)?;
        Decoder::new(&schema, &references)
    }
}

impl Decoder {
    fn new(schema: &Schema, references: &BTreeMap<String, Schema>) -> Result<Self, String> {
        match schema.kind() {
            "AVRO" => AvroDecoder::new(schema, references).map(Self::Avro),
            "PROTOBUF" => ProtobufDecoder::new(schema, references).map(Self::Protobuf),
            "JSON" => Ok(Self::Json),
            other => Err(format!("schemas of the type {other} are not known")),
        }
    }

    fn decode(&self, framed: &Framed<'_>) -> (&'static str, Result<String, String>) {
        let data = framed.data.unwrap_or(framed.indexes);
        match self {
            Self::Avro(decoder) => ("avro", decoder.decode(data)),
            Self::Protobuf(decoder) => ("protobuf", decoder.decode(framed.indexes, framed.data)),
            Self::Json => {
                let text = serde_json::from_slice::<IgnoredAny>(data).map_err(|error| error.to_string());
                (
                    "json",
                    text.and_then(|_| String::from_utf8(data.to_vec()).map_err(|error| error.to_string())),
                )
            }
        }
    }
}

/// Serialisers write the id into a header or in front of the data. Readers look at the header first.
fn frame<'a>(header: &str, bytes: &'a Bytes, headers: &'a [Header]) -> Option<Framed<'a>> {
    let named = headers.iter().rev().find(|(name, _)| name.as_ref() == header.as_bytes());
    if let Some((schema, indexes)) = named.and_then(|(_, value)| SchemaId::split(value.as_ref()?)) {
        return Some(Framed { schema, indexes, data: Some(bytes) });
    }
    let (schema, indexes) = SchemaId::split(bytes)?;
    Some(Framed { schema, indexes, data: None })
}

#[cfg(test)]
#[path = "schemas_test.rs"]
mod tests;
