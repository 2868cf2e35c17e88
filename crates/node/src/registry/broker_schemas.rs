//! Gives a broker the schemas with which it validates records.
//!
//! A node that serves the registry uses the registry's copy of the topic. Any other node starts to read the
//! topic when the first batch needs it, so a cluster without validated topics does nothing for this.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_config::keys;
use klamm_kafka_api::{BoxFuture, SchemaSource};
use klamm_registry::Catalog;
use klamm_schema::{Checker, LookupError, Purpose, SchemaId};
use klamm_types::{Alarm, AlarmCode};
use parking_lot::Mutex;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout};

use super::RunningRegistry;
use super::settings::{CLIENT_CONFIG, read_client};
use crate::settings::node_config::NodeConfig;

/// How long a batch waits for the rest of the node's start, since clients are served before the registry
/// runs.
const START_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the alarm lasts after the last refused batch, if the schemas stay unreadable.
const ALARM_TIME: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct BrokerSchemas {
    config: NodeConfig,
    cache_bytes: usize,
    /// The names and addresses of the node's listeners, once it has started.
    listeners: SetOnce<Vec<(String, SocketAddr)>>,
    catalog: OnceLock<Catalog>,
    /// When and why the last attempt to catch up has failed, unless it succeeded.
    failure: Mutex<Option<(Instant, String)>>,
}

impl BrokerSchemas {
    pub(crate) fn new(config: NodeConfig, cache_bytes: usize) -> Self {
        Self {
            config,
            cache_bytes,
            listeners: SetOnce::new(),
            catalog: OnceLock::new(),
            failure: Mutex::default(),
        }
    }

    /// Must be called once, when the node's listeners are open and its registry runs, if it has one.
    pub(crate) fn start(&self, listeners: Vec<(String, SocketAddr)>, registry: Option<&RunningRegistry>) {
        if let Some(registry) = registry {
            drop(self.catalog.set(registry.server.catalog().caching_at_most(self.cache_bytes)));
        }
        drop(self.listeners.set(listeners));
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        let (since, reason) = self.failure.lock().clone()?;
        let is_over = since.elapsed() > ALARM_TIME || self.catalog.get().is_some_and(Catalog::is_current);
        let message =
            format!("refuses records for validated topics, since it cannot read the schemas: {reason}");
        (!is_over).then_some(Alarm::new(AlarmCode::SchemasUnreadable, message))
    }

    async fn read_to_end(&self) -> Result<(), String> {
        let started = timeout(START_TIMEOUT, self.listeners.wait()).await;
        let listeners = started.map_err(|_| "the node is starting".to_owned())?;
        match self.catalog.get() {
            Some(catalog) => catalog.catch_up().await,
            None => self.open(listeners).await?.catch_up().await,
        }
    }

    /// Reads the settings only now, because a node without validated topics does not need valid ones.
    async fn open(&self, listeners: &[(String, SocketAddr)]) -> Result<&Catalog, String> {
        let config = self.config.clone();
        let read = tokio::task::spawn_blocking(move || read_client(&config)).await;
        let (security, brokers) = read
            .map_err(|error| error.to_string())?
            .map_err(|problem| format!("{CLIENT_CONFIG} {problem}"))?;
        Ok(self.catalog.get_or_init(|| {
            let topic = self.config.settings.get(keys::KLAMM_REGISTRY_TOPIC);
            tracing::info!(topic, "reading the schemas to validate records");
            Catalog::open(brokers.resolve(listeners), security, topic).caching_at_most(self.cache_bytes)
        }))
    }

    fn catalog(&self) -> Result<&Catalog, LookupError> {
        self.catalog.get().ok_or(LookupError::NotReady)
    }
}

impl SchemaSource for BrokerSchemas {
    fn check(&self, id: SchemaId, subject: &str, may_block: bool) -> Result<(), LookupError> {
        self.catalog()?.check(id, subject, may_block)
    }

    fn checker(&self, id: SchemaId, purpose: Purpose, may_block: bool) -> Result<Arc<Checker>, LookupError> {
        self.catalog()?.checker(id, purpose, may_block)
    }

    fn subjects(&self, id: SchemaId, may_block: bool) -> Result<Vec<String>, LookupError> {
        self.catalog()?.subjects(id, may_block)
    }

    fn catch_up(self: Arc<Self>) -> BoxFuture<Result<(), String>> {
        Box::pin(async move {
            let result = self.read_to_end().await;
            *self.failure.lock() = result.clone().err().map(|reason| (Instant::now(), reason));
            result
        })
    }
}
