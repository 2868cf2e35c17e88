//! Decodes keys and values by the schemas that they name, and caches these schemas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::ConsumedRecord;
use klamm_schema::{Dates, DecodeError, Decoder, Framed, RecordPart, SchemaFormat, SchemaId};
use klamm_types::TopicName;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::transport::{RegistryClient, RequestError};

/// How long to wait before a schema that failed to load is requested again.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(10);
/// The most cached schemas. Beyond that the cache is cleared, and each schema is requested again.
const KNOWN_MAX: usize = 1_000;
/// How many unknown ids are requested for a topic's keys, or for its values, within [`FAILURE_AGE_MAX`]. Many
/// plain 64-bit numbers look like a schema id followed by data, and each would cost a request.
const MISSES_MAX: usize = 100;

/// The result of decoding a key or value that seems to name a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoding {
    pub schema: SchemaId,
    /// The schema's format, or `None` if the schema could not be loaded.
    pub format: Option<SchemaFormat>,
    /// The schema's name in every registry, unlike its id. Older registries have none.
    pub guid: Option<Arc<str>>,
    pub json: Result<String, Undecoded>,
}

/// Why a key or value could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Undecoded {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("{0}")]
    Data(String),
    #[error("the value is too large or too deep to be shown")]
    TooLarge,
    #[error("the schema was not requested, since many ids in this topic are unknown to the registry")]
    TooManyUnknownIds,
}

impl From<DecodeError> for Undecoded {
    fn from(error: DecodeError) -> Self {
        if let DecodeError::TooLarge = error { Self::TooLarge } else { Self::Data(error.to_string()) }
    }
}

impl Undecoded {
    /// Whether the registry lacks the id. The bytes then probably have no schema.
    pub fn is_unknown_id(&self) -> bool {
        match self {
            Self::Request(error) => error.is_not_found(),
            Self::Data(_) | Self::TooLarge => false,
            Self::TooManyUnknownIds => true,
        }
    }
}

/// A cache of decoders for the schemas that have been needed so far.
#[derive(Debug, Default)]
pub struct Decoders {
    dates: Dates,
    cache: Mutex<Cache>,
}

#[derive(Debug)]
struct Loaded {
    decoder: Decoder,
    guid: Option<Arc<str>>,
}

#[derive(Debug, Default)]
struct Cache {
    decoders: BTreeMap<SchemaId, Arc<Loaded>>,
    /// The fields below are cleared [`FAILURE_AGE_MAX`] after this time.
    first_failure: Option<Instant>,
    failures: BTreeMap<SchemaId, RequestError>,
    /// An error that affects the whole registry. Without it, each id would wait for its own timeout.
    outage: Option<RequestError>,
    /// The number of unknown ids, by topic and by whether they were in keys.
    misses: BTreeMap<(TopicName, bool), usize>,
}

impl Decoders {
    pub fn new(dates: Dates) -> Self {
        Self { dates, cache: Mutex::default() }
    }

    /// Whether a part of the record may name a schema, so that a registry is needed.
    pub fn looks_framed(record: &ConsumedRecord, part: RecordPart) -> bool {
        framed(record, part).is_some()
    }

    /// Decodes the key or the value of a record. Returns `None` if it names no schema.
    pub async fn decode(
        &self,
        registry: &RegistryClient,
        record: &ConsumedRecord,
        part: RecordPart,
    ) -> Option<Decoding> {
        let framed = framed(record, part)?;
        let schema = framed.schema;
        let source = (record.partition.topic.clone(), part == RecordPart::Key);
        let cached = self.cache.lock().get(schema, &source);
        let loaded = match cached {
            Some(loaded) => loaded,
            None => {
                let loaded = load(registry, schema, self.dates).await.map(Arc::new);
                self.cache.lock().insert(schema, source, &loaded);
                loaded.map_err(Undecoded::from)
            }
        };
        let format = loaded.as_ref().ok().map(|loaded| loaded.decoder.format());
        let guid = loaded.as_ref().ok().and_then(|loaded| loaded.guid.clone());
        let json = loaded.and_then(|loaded| loaded.decoder.decode(&framed).map_err(Undecoded::from));
        Some(Decoding { schema, format, guid, json })
    }
}

fn framed(record: &ConsumedRecord, part: RecordPart) -> Option<Framed<'_>> {
    let bytes = if part == RecordPart::Key { &record.key } else { &record.value };
    Framed::find(part, bytes.as_ref()?, &record.headers)
}

async fn load(registry: &RegistryClient, id: SchemaId, dates: Dates) -> Result<Loaded, RequestError> {
    let schema = registry.schema(id).await?;
    let references = match registry.resolve(&schema.subject, schema.references()).await {
        Err(error) if error.is_not_found() => return Err(RequestError::unusable(error)),
        references => references?,
    };
    let format = schema.format().map_err(RequestError::unusable)?;
    let decoder = Decoder::new(format, &schema.schema, &references).map_err(RequestError::unusable)?;
    Ok(Loaded { decoder: decoder.with_dates(dates), guid: schema.guid.map(Arc::from) })
}

impl Cache {
    /// Returns the cached decoder or failure, or `None` if the registry must be asked.
    fn get(&mut self, id: SchemaId, source: &(TopicName, bool)) -> Option<Result<Arc<Loaded>, Undecoded>> {
        if let Some(decoder) = self.decoders.get(&id) {
            return Some(Ok(Arc::clone(decoder)));
        }
        if self.first_failure.is_some_and(|since| since.elapsed() >= FAILURE_AGE_MAX) {
            *self = Self { decoders: std::mem::take(&mut self.decoders), ..Self::default() };
        }
        if let Some(error) = self.failures.get(&id).or(self.outage.as_ref()) {
            return Some(Err(error.clone().into()));
        }
        let misses = self.misses.get(source).copied().unwrap_or_default();
        (misses >= MISSES_MAX).then_some(Err(Undecoded::TooManyUnknownIds))
    }

    fn insert(
        &mut self,
        id: SchemaId,
        source: (TopicName, bool),
        loaded: &Result<Arc<Loaded>, RequestError>,
    ) {
        let error = match loaded {
            Ok(decoder) => {
                if self.decoders.len() >= KNOWN_MAX {
                    self.decoders.clear();
                }
                self.decoders.insert(id, Arc::clone(decoder));
                return;
            }
            Err(error) => error.clone(),
        };
        self.first_failure.get_or_insert_with(Instant::now);
        match error {
            RequestError::Unreachable { .. }
            | RequestError::NotRegistry { .. }
            | RequestError::Rejected { status: 401 | 500.., .. } => {
                self.first_failure = Some(Instant::now());
                self.outage = Some(error);
            }
            RequestError::Rejected { .. } | RequestError::Unusable { .. } => {
                *self.misses.entry(source).or_default() += usize::from(error.is_not_found());
                self.failures.insert(id, error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_are_numbers_do_not_stop_the_decoding_of_values() {
        let topic = TopicName::new("orders").unwrap();
        let keys = (topic.clone(), true);
        let unknown = Err(RequestError::Rejected { status: 404, code: 40403, message: String::new() });
        let mut cache = Cache::default();
        for id in (1..).take(MISSES_MAX).map(SchemaId::Number) {
            assert!(cache.get(id, &keys).is_none());
            cache.insert(id, keys.clone(), &unknown);
        }
        let next = SchemaId::Number(u32::MAX);
        assert_eq!(cache.get(next, &keys).unwrap().unwrap_err(), Undecoded::TooManyUnknownIds);
        assert!(cache.get(next, &(topic, false)).is_none());
        cache.first_failure = Instant::now().checked_sub(FAILURE_AGE_MAX);
        assert!(cache.get(next, &keys).is_none());
    }
}
