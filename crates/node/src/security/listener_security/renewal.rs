//! Renews the certificates of a running broker: when their files change, or when `kafka-configs.sh` names other stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_broker::metadata::ClusterMetadata;
use klamm_config::store_setting;
use klamm_kafka_api::{KeyStores, ListenerSecurity};
use klamm_metadata::ConfigResource;
use klamm_security::tls::{ServerTls, TlsSettings};

use crate::error::NodeError;
use crate::security::node_links::NodeLinks;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::node_config::NodeConfig;

pub(crate) struct Renewal {
    config: NodeConfig,
    metadata: Arc<dyn ClusterMetadata>,
    servers: BTreeMap<String, Arc<ServerTls>>,
    links: Arc<NodeLinks>,
}

impl Renewal {
    pub(crate) fn new(
        config: &NodeConfig,
        metadata: impl ClusterMetadata,
        security: &BTreeMap<String, ListenerSecurity>,
        links: Arc<NodeLinks>,
    ) -> Self {
        let servers =
            security.iter().filter_map(|(name, own)| Some((name.clone(), own.tls.as_ref()?.server.clone())));
        Self { config: config.clone(), metadata: Arc::new(metadata), servers: servers.collect(), links }
    }

    /// Loads the stores that the metadata names, before clients are served. Blocks.
    ///
    /// Fails if a listener would keep the trust store of the settings: the newer one may have revoked a client.
    pub(crate) fn start(&self) -> Result<(), NodeError> {
        let dynamic = self.dynamic();
        for listener in self.config.listeners.protocols.keys() {
            if values_of(listener, &dynamic).any(|(name, _)| name.starts_with("ssl.truststore.")) {
                KeyStores::check(self, listener, &dynamic).map_err(|error| NodeError::ListenerSecurity {
                    name: listener.clone(),
                    problem: format!(
                        "cannot use the stores that kafka-configs.sh has set; restore their files ({error})"
                    ),
                })?;
            }
        }
        self.refresh();
        Ok(())
    }

    fn dynamic(&self) -> Arc<BTreeMap<String, String>> {
        let image = self.metadata.image();
        image.configs.resource(&ConfigResource::Broker(self.config.node_id)).cloned().unwrap_or_default()
    }

    /// Loads the stores that have changed, which blocks.
    pub(crate) fn refresh(&self) {
        let dynamic = self.dynamic();
        for listener in self.config.listeners.protocols.keys().filter(|listener| self.has_stores(listener)) {
            // `check` has seen these settings, and a node does not start with its own if they name no key store.
            let Ok(settings) = self.settings(listener, &dynamic) else { continue };
            match self.servers.get(listener).map(|server| server.reload(&settings)) {
                None | Some(Ok(false)) => {}
                Some(Ok(true)) => tracing::info!(listener, "reloaded TLS certificates"),
                Some(Err(error)) => {
                    tracing::warn!(listener, %error, "cannot reload TLS certificates; keeping the old ones");
                }
            }
            if let Some(stores) = self.links.stores(listener) {
                stores.replace(settings);
            }
        }
    }

    fn has_stores(&self, listener: &str) -> bool {
        self.servers.contains_key(listener) || self.links.stores(listener).is_some()
    }

    /// The settings that the node was started with, below the dynamic ones.
    fn settings(&self, listener: &str, dynamic: &BTreeMap<String, String>) -> Result<TlsSettings, String> {
        let own: BTreeMap<_, _> = values_of(listener, dynamic).collect();
        // A file takes precedence over PEM in a setting, but not over a newer value.
        let hidden_files = [
            ("ssl.keystore.certificate.chain", "ssl.keystore.location"),
            ("ssl.truststore.certificates", "ssl.truststore.location"),
        ];
        let hidden_files = hidden_files
            .into_iter()
            .filter(|(inline, _)| own.contains_key(inline))
            .map(|(_, file)| (file, ""));
        let mut config = self.config.clone();
        for (name, value) in hidden_files.chain(own.iter().map(|(name, value)| (*name, *value))) {
            let name = format!("listener.name.{listener}.{name}");
            Arc::make_mut(&mut config.settings).set(&name, value).map_err(|error| error.to_string())?;
        }
        ListenerSettings::new(&config, listener).tls_settings().map_err(|error| error.to_string())
    }
}

/// The dynamic settings of one listener, without their prefix.
fn values_of<'a>(
    listener: &'a str,
    dynamic: &'a BTreeMap<String, String>,
) -> impl Iterator<Item = (&'static str, &'a str)> {
    dynamic.iter().filter_map(move |(name, value)| {
        let (_, setting) = store_setting(name).filter(|(named, _)| named.eq_ignore_ascii_case(listener))?;
        Some((setting.name, value.as_str()))
    })
}

impl KeyStores for Renewal {
    fn check(&self, listener: &str, dynamic: &BTreeMap<String, String>) -> Result<(), String> {
        if !self.config.listeners.protocols.contains_key(listener)
            && values_of(listener, dynamic).next().is_some()
        {
            return Err(format!("broker {} has no listener {listener}", self.config.node_id));
        }
        if !self.has_stores(listener) {
            return Ok(());
        }
        let settings = self.settings(listener, dynamic)?;
        let refused = |error: String| format!("listener {listener} keeps its certificates: {error}");
        if let Some(server) = self.servers.get(listener) {
            server.check(&settings).map_err(|error| refused(error.to_string()))?;
        }
        self.links.stores(listener).map_or(Ok(()), |stores| stores.check(&settings).map_err(refused))
    }
}
