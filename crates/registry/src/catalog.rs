//! Gives a broker the schemas with which it validates records.
//!
//! Every look-up reads the `Store`, this node's copy of the registry's topic, so a miss is never remembered.
//! Only parsed schemas are cached.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use klamm_client::{ClientOptions, ClientSecurity, NodeAddress};
use klamm_schema::{Checker, LookupError, Purpose, SchemaId};
use parking_lot::Mutex;

use crate::state::Content;
use crate::store::Store;

/// The most memory for all cached schemas.
const CACHED_BYTES_MAX: usize = 256 << 20;
/// About how much memory a parsed schema takes for each byte of its text and its references.
const BYTES_PER_BYTE_OF_TEXT: usize = 16;
/// Each cached schema counts this many bytes on top, which limits the number of small ones.
const ENTRY_BYTES: usize = 32 << 10;

/// A read-only view of a registry's topic.
#[derive(derive_more::Debug)]
#[debug("Catalog")]
pub struct Catalog {
    store: Store,
    cache: Mutex<Cache>,
    cached_bytes_max: usize,
}

/// Parsed schemas by their id.
#[derive(Default)]
struct Cache {
    entries: BTreeMap<u32, Entry>,
    bytes: usize,
    /// Counts the look-ups.
    uses: u64,
}

struct Entry {
    /// What the id stood for. An import can give a deleted id to another schema.
    content: Arc<Content>,
    checker: Result<Arc<Checker>, LookupError>,
    bytes: usize,
    last_use: u64,
}

impl Catalog {
    /// Starts to read `topic` on the current runtime, which must have worker threads. This is for a broker
    /// that serves no registry; see [`RegistryServer::catalog`](crate::RegistryServer::catalog).
    pub fn open(bootstrap: Vec<NodeAddress>, security: ClientSecurity, topic: String) -> Self {
        let client =
            ClientOptions { client_id: crate::CLIENT_ID.to_owned(), security, ..ClientOptions::default() };
        Self::new(Store::open(bootstrap, client, topic))
    }

    pub(crate) fn new(store: Store) -> Self {
        Self { store, cache: Mutex::default(), cached_bytes_max: CACHED_BYTES_MAX }
    }

    /// Lowers the memory for parsed schemas to at most `bytes`.
    #[must_use]
    pub fn caching_at_most(self, bytes: usize) -> Self {
        Self { cached_bytes_max: bytes.min(CACHED_BYTES_MAX), ..self }
    }

    /// Checks in memory that `id` is registered under `subject`.
    pub fn check(&self, id: SchemaId, subject: &str, may_block: bool) -> Result<(), LookupError> {
        self.store.read_loaded(may_block).ok_or(LookupError::NotReady)?.check_subject_has(subject, id)
    }

    /// Returns the subjects that have `id`.
    pub fn subjects(&self, id: SchemaId, may_block: bool) -> Result<Vec<String>, LookupError> {
        let state = self.store.read_loaded(may_block).ok_or(LookupError::NotReady)?;
        let versions = state.versions_with_id(".", state.version_in_records(id)?.id);
        Ok(versions.map(|version| version.subject.to_string()).collect())
    }

    /// Returns the parsed schema of `id`. Without `may_block` it must be in the cache.
    pub fn checker(
        &self,
        id: SchemaId,
        purpose: Purpose,
        may_block: bool,
    ) -> Result<Arc<Checker>, LookupError> {
        let state = self.store.read_loaded(may_block).ok_or(LookupError::NotReady)?;
        let version = state.version_in_records(id)?;
        let cached = self.cache.lock().get(version.id, &version.content).transpose()?;
        if let Some(checker) =
            cached.clone().filter(|checker| purpose == Purpose::Type || checker.is_compiled())
        {
            return Ok(checker);
        }
        if !may_block {
            return Err(LookupError::NotReady);
        }
        let id = version.id;
        let content = Arc::clone(&version.content);
        let references = state.texts_used_by(version).map_err(unparsable)?;
        // Parsing may take long, and no record of the topic is applied while the state is borrowed.
        drop(state);
        let parse =
            || Checker::new(content.format, &content.text, &references).map(Arc::new).map_err(unparsable);
        let checker = cached.map_or_else(parse, Ok);
        let text_bytes = content.text.len() + references.values().map(String::len).sum::<usize>();
        let mut bytes = ENTRY_BYTES + text_bytes * BYTES_PER_BYTE_OF_TEXT;
        if let Some(patterns) =
            checker.as_deref().ok().filter(|_| purpose == Purpose::Values).and_then(Checker::compile)
        {
            bytes += patterns.bytes;
            if let [pattern, others @ ..] = &patterns.unchecked[..] {
                tracing::warn!(id, pattern, others = others.len(), "a pattern of a schema cannot be checked");
            }
        }
        let entry = Entry { content, checker: checker.clone(), bytes, last_use: 0 };
        self.cache.lock().insert(id, entry, self.cached_bytes_max);
        checker
    }

    /// Reads all changes that were acknowledged before this call. Returns the reason if it cannot.
    pub async fn catch_up(&self) -> Result<(), String> {
        self.store.catch_up().await.map_err(|error| error.message)
    }

    /// Whether the topic is loaded, and can be read. This does not block.
    pub fn is_current(&self) -> bool {
        self.store.is_current()
    }
}

fn unparsable(error: impl fmt::Display) -> LookupError {
    LookupError::Unparsable { reason: error.to_string() }
}

impl Cache {
    fn get(&mut self, id: u32, content: &Arc<Content>) -> Option<Result<Arc<Checker>, LookupError>> {
        let entry = self.entries.get_mut(&id).filter(|entry| Arc::ptr_eq(&entry.content, content))?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(entry.checker.clone())
    }

    /// Makes room by dropping the schemas that were not used for the longest time.
    fn insert(&mut self, id: u32, entry: Entry, bytes_max: usize) {
        self.bytes -= self.entries.remove(&id).map_or(0, |replaced| replaced.bytes);
        self.bytes += entry.bytes;
        while self.bytes > bytes_max
            && let Some((&unused, _)) = self.entries.iter().min_by_key(|(_, entry)| entry.last_use)
        {
            self.bytes -= self.entries.remove(&unused).map_or(0, |dropped| dropped.bytes);
        }
        self.entries.insert(id, Entry { last_use: self.uses, ..entry });
    }
}
