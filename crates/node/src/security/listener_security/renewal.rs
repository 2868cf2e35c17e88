//! Renews the certificates of a running broker: when their files change, or when `kafka-configs.sh` names
//! other stores.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_broker::metadata::ClusterMetadata;
use klamm_config::store_setting;
use klamm_kafka_api::{KeyStores, ListenerSecurity};
use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_security::tls::{ServerTls, TlsSettings, expiry_error, expiry_time, expiry_warning};
use klamm_types::{Alarm, AlarmCode};
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::error::NodeError;
use crate::security::node_links::NodeLinks;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::node_config::NodeConfig;

/// The settings that `kafka-configs.sh` has given this broker.
type Dynamic = BTreeMap<String, String>;

pub(crate) struct Renewal {
    config: NodeConfig,
    metadata: Box<dyn Fn() -> Arc<MetadataImage> + Send + Sync>,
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
        let metadata = Box::new(move || metadata.image());
        Self { config: config.clone(), metadata, servers: servers.collect(), links }
    }

    /// For a node that does not run, with the metadata that its broker has stored. Blocks.
    pub(crate) fn from_disk(
        config: &NodeConfig,
        image: MetadataImage,
        links: NodeLinks,
    ) -> Result<Self, NodeError> {
        let image = Arc::new(image);
        let mut servers = BTreeMap::new();
        for endpoint in &config.listeners.clients {
            let listener = ListenerSettings::new(config, &endpoint.name);
            if let (true, _) = listener.layers() {
                servers.insert(endpoint.name.clone(), Arc::new(listener.server_tls()?));
            }
        }
        let metadata = Box::new(move || Arc::clone(&image));
        Ok(Self { config: config.clone(), metadata, servers, links: Arc::new(links) })
    }

    /// Loads the stores that the metadata names, before clients are served. Blocks.
    ///
    /// Fails if the trust store that the metadata names is unusable, because the older one of the settings
    /// may accept a revoked client. If only the key store is unusable, for example because its certificate
    /// has expired, the listener keeps that of the settings.
    pub(crate) fn start(&self) -> Result<(), NodeError> {
        let dynamic = self.dynamic();
        let mut trust_stores = Dynamic::clone(&dynamic);
        trust_stores
            .retain(|name, _| store_setting(name).is_some_and(|(_, setting)| is_of_trust(setting.name)));
        for listener in self.listeners() {
            if values_of(listener, &trust_stores).next().is_some()
                && let Err(error) = self.check_stores(listener, &dynamic)
            {
                self.check_stores(listener, &trust_stores).map_err(|_| NodeError::ListenerSecurity {
                    name: listener.clone(),
                    problem: format!(
                        "cannot use the stores that kafka-configs.sh has set: {error}; put usable ones at their paths"
                    ),
                })?;
                self.load(listener, &trust_stores);
            }
            self.load(listener, &dynamic);
        }
        Ok(())
    }

    fn dynamic(&self) -> Arc<Dynamic> {
        let image = (self.metadata)();
        image.configs.resource(&ConfigResource::Broker(self.config.node_id)).cloned().unwrap_or_default()
    }

    /// Loads the stores that have changed, which blocks.
    pub(crate) fn refresh(&self) {
        let dynamic = self.dynamic();
        self.listeners().for_each(|listener| self.load(listener, &dynamic));
    }

    fn load(&self, listener: &str, dynamic: &Dynamic) {
        // An error needs no report: `check` has validated dynamic settings, and the start the node's own.
        let Ok(settings) = self.settings(listener, dynamic) else { return };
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

    /// A line for each listener whose certificate has expired or expires soon. This reads memory only.
    pub(crate) fn expiry_warnings(&self) -> Vec<String> {
        self.expiry_alarms().into_iter().map(|alarm| alarm.message).collect()
    }

    /// A certificate that only expires soon is a warning, because the rolling restart that replaces it waits until the
    /// cluster is healthy.
    pub(crate) fn expiry_alarms(&self) -> Vec<Alarm> {
        let now = UnixTime::now();
        let certificates = self.certificates();
        certificates.iter().filter_map(|(listener, chain)| expiry_alarm(listener, chain, now)).collect()
    }

    /// The certificates that each listener shows to clients and to nodes, and those of their issuers.
    pub(crate) fn certificates(&self) -> Vec<(String, Vec<CertificateDer<'static>>)> {
        let certificates = |listener: &String| {
            let for_clients = self.servers.get(listener).map(|server| server.chain());
            let for_nodes = self.links.stores(listener).map(|stores| stores.chain());
            (listener.clone(), for_clients.into_iter().chain(for_nodes).flatten().collect())
        };
        self.listeners().map(certificates).collect()
    }

    /// The listeners that have stores.
    fn listeners(&self) -> impl Iterator<Item = &String> {
        self.config.listeners.protocols.keys().filter(|listener| self.has_stores(listener))
    }

    fn check_stores(&self, listener: &str, dynamic: &Dynamic) -> Result<(), String> {
        let settings = self.settings(listener, dynamic)?;
        if let Some(server) = self.servers.get(listener) {
            server.check(&settings).map_err(|error| error.to_string())?;
        }
        self.links.stores(listener).map_or(Ok(()), |stores| stores.check(&settings))
    }

    fn has_stores(&self, listener: &str) -> bool {
        self.servers.contains_key(listener) || self.links.stores(listener).is_some()
    }

    /// The TLS settings of a listener: those that the node was started with, overridden by the `dynamic`
    /// ones.
    fn settings(&self, listener: &str, dynamic: &BTreeMap<String, String>) -> Result<TlsSettings, String> {
        let own: BTreeMap<_, _> = values_of(listener, dynamic).collect();
        // A store's file normally takes precedence over PEM in a setting, so dynamic PEM clears the file.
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

/// Names the first to expire of the certificates whose notice has begun. The notice for a CA may begin while a
/// short-lived certificate that expires before it needs none.
fn expiry_alarm(listener: &str, certificates: &[CertificateDer<'_>], now: UnixTime) -> Option<Alarm> {
    let expiring = certificates.iter().filter_map(|one| Some((one, expiry_warning(one, now)?)));
    let (first, warning) = expiring.min_by_key(|(one, _)| expiry_time(one))?;
    let code = match expiry_error(first, now) {
        Some(_) => AlarmCode::CertificateExpired,
        None => AlarmCode::CertificateExpiring,
    };
    Some(Alarm::new(code, format!("listener {listener}: {warning}")))
}

fn is_of_trust(setting: &str) -> bool {
    setting.starts_with("ssl.truststore.")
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
        let checked = self.check_stores(listener, dynamic);
        checked.map_err(|error| format!("listener {listener} keeps its certificates: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_security::Secret;
    use klamm_security::tls::{ClientAuth, Store};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// A certificate that is valid from January 1 of `since_year` to this day of January 2030.
    fn params(name: &str, since_year: i32, last_day: u8) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_before = date_time_ymd(since_year, 1, 1);
        params.not_after = date_time_ymd(2030, 1, last_day);
        params
    }

    #[test]
    fn the_expiry_of_an_issuer_is_announced_and_that_of_an_unrelated_certificate_is_not() {
        let new_key = || KeyPair::generate().unwrap();
        let mut of_ca = params("intermediate", 2025, 21);
        of_ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = CertifiedIssuer::self_signed(params("root", 2020, 31), new_key()).unwrap();
        let ca = CertifiedIssuer::signed_by(of_ca, new_key(), &root).unwrap();
        let unrelated = params("unrelated", 2025, 2).self_signed(&new_key()).unwrap();
        let alarm = |leaf_day, today| {
            let key = new_key();
            let leaf = params("node", 2030, leaf_day).signed_by(&key, &ca).unwrap();
            let certificates = leaf.pem() + &unrelated.pem() + &ca.pem();
            let settings = TlsSettings {
                key_store: Store::Inline { key: Some(Secret::new(key.serialize_pem())), certificates },
                key_password: None,
                trust_store: None,
                client_auth: ClientAuth::None,
                versions: vec!["TLSv1.3".to_owned()],
                allow_subject_changes: false,
                allow_host_changes: false,
            };
            let chain = ServerTls::load(&settings).unwrap().chain();
            let seconds = date_time_ymd(2030, 1, today).unix_timestamp().unsigned_abs();
            expiry_alarm("SSL", &chain, UnixTime::since_unix_epoch(Duration::from_secs(seconds)))
        };
        assert!(alarm(30, 5).is_none());
        for (leaf_day, today, code) in [
            (30, 10, AlarmCode::CertificateExpiring),
            (15, 10, AlarmCode::CertificateExpiring),
            (30, 22, AlarmCode::CertificateExpired),
        ] {
            let alarm = alarm(leaf_day, today).unwrap();
            assert!(alarm.code == code && alarm.message.contains("CN=intermediate"), "{alarm:?}");
        }
    }
}
