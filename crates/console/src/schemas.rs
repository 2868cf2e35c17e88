//! Fetches and caches the schemas that keys and values name, and decodes them with `klamm-schema`.
//!
//! The schema id is in a header, or in front of the data. Without a configured registry, the console shows the id
//! and the format that it detects.

pub(crate) mod registry;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::ConsumedRecord;
use klamm_schema::{Decoder, Framed, Header, RecordPart, SchemaError, SchemaId};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::registry::{Registry, RegistryError, Schema};

/// How long to wait before a schema that failed to load is requested again.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(10);
/// The most cached schemas. Beyond that the cache is cleared, and each schema is requested again.
const KNOWN_MAX: usize = 1_000;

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
            key: self.decode(RecordPart::Key, record.key.as_ref(), &record.headers).await,
            value: self.decode(RecordPart::Value, record.value.as_ref(), &record.headers).await,
        }
    }

    async fn decode(&self, part: RecordPart, bytes: Option<&Bytes>, headers: &[Header]) -> Option<Decoding> {
        let framed = Framed::find(part, bytes?, headers)?;
        let schema = framed.schema;
        let (format, json) = match self.decoder(schema).await {
            Ok(decoder) => {
                (decoder.format().name(), decoder.decode(&framed).map_err(|error| error.to_string()))
            }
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
        new_decoder(&schema, references).map_err(|error| error.to_string())
    }
}

fn new_decoder(schema: &Schema, references: BTreeMap<String, Schema>) -> Result<Decoder, SchemaError> {
    let references = references.into_iter().map(|(name, reference)| (name, reference.schema)).collect();
    Decoder::new(schema.kind().parse()?, &schema.schema, &references)
}
