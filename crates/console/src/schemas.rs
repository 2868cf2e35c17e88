//! The schema registry as one user sees it, and the keys and values that it decodes.
//!
//! Without a registry, the console shows the schema id and the format that it detects.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Cluster, ConsumedRecord};
use klamm_registry::client::{
    Decoders, DiscoveryError, RegistryAddress, RegistryClient, Undecoded, find_registry,
};
use klamm_schema::{Dates, Framed, RecordPart, SchemaFormat, SchemaId, decimal_warning};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a request to the registry may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time the brokers are asked again where the registry is.
const LOCATION_AGE_MAX: Duration = Duration::from_secs(60);
/// The same if they could not be asked.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(1);

/// A value that has a schema, as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Decoding {
    pub(crate) schema: SchemaId,
    pub(crate) guid: Option<Arc<str>>,
    /// `avro`, `protobuf` or `json`; `schema` if it could not be read.
    pub(crate) format: &'static str,
    /// JSON, or why there is none.
    pub(crate) json: Result<String, String>,
    /// Another way to read the bytes.
    pub(crate) warning: Option<String>,
}

impl Decoding {
    /// The JSON, if there is a schema and it has decoded the bytes.
    pub(crate) fn text(decoding: Option<&Self>) -> Option<&str> {
        decoding?.json.as_deref().ok()
    }
}

/// What the registry says of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decodings {
    pub(crate) key: Option<Decoding>,
    pub(crate) value: Option<Decoding>,
}

type Location = Result<Option<RegistryClient>, DiscoveryError>;

/// The registry, and the schemas that were needed so far. Each user has their own, since ACLs apply to schemas.
#[derive(Debug)]
pub(crate) struct Schemas {
    cluster: Cluster,
    /// The address that the console was started with.
    configured: Option<RegistryAddress>,
    /// The result of the last search, and when it expires.
    location: Mutex<Option<(Location, Instant)>>,
    searching: tokio::sync::Mutex<()>,
    decoders: Decoders,
}

impl Schemas {
    pub(crate) fn new(cluster: Cluster, configured: Option<RegistryAddress>) -> Self {
        Self {
            cluster,
            configured,
            location: Mutex::default(),
            searching: tokio::sync::Mutex::default(),
            decoders: Decoders::new(Dates::Iso),
        }
    }

    /// Whether a registry is known. Does not wait for the brokers.
    pub(crate) fn has_registry(&self) -> bool {
        self.configured.is_some() || self.known().is_some()
    }

    /// The registry. The brokers are waited for only while none is known.
    pub(crate) async fn registry(&self) -> Location {
        match self.known() {
            Some(registry) => Ok(Some(registry)),
            None => self.locate().await,
        }
    }

    /// Asks the brokers where the registry is, unless that was done recently.
    pub(crate) async fn locate(&self) -> Location {
        let _searching = self.searching.lock().await;
        let last = self.location.lock().clone();
        if let Some((location, _)) = last.filter(|(_, expiry)| Instant::now() < *expiry) {
            return location;
        }
        let location = find_registry(&self.cluster, self.configured.clone(), REQUEST_TIMEOUT).await;
        // A broker that is starting is not yet in the list of brokers.
        let is_final = match &location {
            Err(DiscoveryError::Settings(error)) => !error.is_retryable(),
            _ => !self.cluster.brokers().is_empty(),
        };
        let expiry = Instant::now() + if is_final { LOCATION_AGE_MAX } else { FAILURE_AGE_MAX };
        let location = location.or_else(|error| self.known().map(Some).ok_or(error));
        *self.location.lock() = Some((location.clone(), expiry));
        location
    }

    fn known(&self) -> Option<RegistryClient> {
        self.location.lock().as_ref()?.0.as_ref().ok()?.clone()
    }

    /// Decodes the key and the value of a record, as far as they name a schema.
    pub(crate) async fn of(&self, record: &ConsumedRecord) -> Decodings {
        Decodings {
            key: self.decode(record, RecordPart::Key).await,
            value: self.decode(record, RecordPart::Value).await,
        }
    }

    async fn decode(&self, record: &ConsumedRecord, part: RecordPart) -> Option<Decoding> {
        if !Decoders::looks_framed(record, part) {
            return None;
        }
        let registry = self.registry().await.ok()??;
        let decoding = self.decoders.decode(&registry, record, part).await?;
        // A cluster may have a registry that this topic does not use.
        if self.configured.is_none() && decoding.json.as_ref().is_err_and(Undecoded::is_unknown_id) {
            return None;
        }
        let bytes = if part == RecordPart::Key { &record.key } else { &record.value };
        let framed = Framed::find(part, bytes.as_ref()?, &record.headers)?;
        Some(Decoding {
            warning: decoding.json.as_ref().ok().and_then(|json| decimal_warning(&framed, json)),
            schema: decoding.schema,
            guid: decoding.guid,
            format: decoding.format.map_or("schema", SchemaFormat::name),
            json: decoding.json.map_err(|reason| reason.to_string()),
        })
    }
}
