//! Reads and checks the settings of a broker's schema registry.

use std::net::SocketAddr;
use std::path::Path;

use klamm_config::keys;
use klamm_registry::LISTENER_NAME;
use klamm_security::ClientSecurity;
use klamm_security::settings::{Writers, read_property_file};
use klamm_security::tls::{ClientAuth, NameRules, ServerTls, TlsSettings};
use klamm_types::{NodeAddress, TopicName};

use crate::error::NodeError;
use crate::roles::sockets::host_name;
use crate::security::open_listeners;
use crate::settings::endpoint::{Endpoint, host_and_port};
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::node_config::NodeConfig;

pub(super) const LISTENER: &str = "klamm.registry.listener";
pub(super) const CLIENT_CONFIG: &str = "klamm.registry.client.config";

#[derive(Debug)]
pub(crate) struct RegistrySettings {
    pub(super) address: Endpoint,
    pub(super) tls: Option<(TlsSettings, NameRules)>,
    pub(super) topic: String,
    /// How the registry connects to `brokers`.
    pub(super) security: ClientSecurity,
    pub(super) brokers: Brokers,
}

/// Where the registry finds its first broker.
#[derive(Debug)]
pub(super) enum Brokers {
    Given(Vec<NodeAddress>),
    /// An advertised listener of this node.
    Own(Endpoint),
}

impl Brokers {
    /// Returns the addresses to connect to. `bound` has the names and the addresses of the node's listeners.
    pub(super) fn resolve(self, bound: &[(String, SocketAddr)]) -> Vec<NodeAddress> {
        match self {
            Self::Given(addresses) => addresses,
            Self::Own(Endpoint { name, host, port }) => {
                let bound = bound.iter().find(|(listener, _)| *listener == name && port == 0);
                let host = if host.is_empty() { host_name() } else { host };
                vec![NodeAddress::new(host, bound.map_or(port, |(_, address)| address.port()))]
            }
        }
    }
}

impl RegistrySettings {
    /// Returns the settings, or `None` if the node has no registry. It blocks while it reads files.
    pub(crate) fn read(config: &NodeConfig) -> Result<Option<Self>, NodeError> {
        let text = config.settings.get(keys::KLAMM_REGISTRY_LISTENER);
        let Some(text) = text.filter(|text| config.roles.broker && !text.is_empty() && text != "none") else {
            return Ok(None);
        };
        let (scheme, address) = text.split_once("://").unwrap_or(("http", &text));
        let address = host_and_port(address).filter(|_| matches!(scheme, "http" | "https"));
        let Some(NodeAddress { host, port }) = address else {
            let problem = format!("is {text}, and must be like 127.0.0.1:8081 or https://:8081, or none");
            return Err(NodeError::registry(LISTENER, problem));
        };
        let address = Endpoint { name: LISTENER_NAME.to_owned(), host, port };
        let tls = (scheme == "https").then(|| read_tls(config)).transpose()?;
        if let Some(lack) = missing_protection(config, tls.as_ref().map(|(settings, _)| settings.client_auth))
            && !address.is_loopback()
            && config.settings.get(open_listeners::SETTING) != "allow"
        {
            let setting = open_listeners::SETTING;
            let problem =
                format!("is {text}, which {lack}. Secure it, bind it to 127.0.0.1, or set {setting}=allow");
            return Err(NodeError::registry(LISTENER, problem));
        }
        let topic = config.settings.get(keys::KLAMM_REGISTRY_TOPIC);
        TopicName::new(&topic).map_err(|error| {
            NodeError::registry("klamm.registry.topic", format!("is no topic name: {error}"))
        })?;
        let (security, brokers) =
            read_client(config).map_err(|problem| NodeError::registry(CLIENT_CONFIG, problem))?;
        Ok(Some(Self { address, tls, topic, security, brokers }))
    }
}

fn read_tls(config: &NodeConfig) -> Result<(TlsSettings, NameRules), NodeError> {
    let listener = ListenerSettings::new(config, LISTENER_NAME);
    let mut settings = listener.tls_settings()?;
    // As on a SASL listener, users who log in must show a certificate only if the listener's own setting says
    // so.
    if has_logins(config) && config.settings.of_listener(LISTENER_NAME, None, keys::SSL_CLIENT_AUTH).is_none()
    {
        settings.client_auth = ClientAuth::None;
    }
    ServerTls::load(&settings).map_err(|error| listener.problem(format!("has no TLS: {error}")))?;
    Ok((settings, listener.name_rules()?))
}

fn has_logins(config: &NodeConfig) -> bool {
    config.listeners.clients.iter().any(|listener| ListenerSettings::new(config, &listener.name).layers().1)
}

/// Returns what the listener lacks to be safe for other machines, if anything. `client_auth` is `None`
/// without TLS.
fn missing_protection(config: &NodeConfig, client_auth: Option<ClientAuth>) -> Option<&'static str> {
    match (client_auth, has_logins(config)) {
        (Some(_), true) | (Some(ClientAuth::Required), false) => None,
        (None, true) => Some("takes passwords without TLS (https:// has it)"),
        (_, false) => {
            Some("does not authenticate clients (a SASL listener or ssl.client.auth=required does)")
        }
    }
}

/// Reads how the registry connects to the brokers. Without `bootstrap.servers`, it uses a listener of this
/// node with the same security protocol, preferably the one for other brokers.
pub(super) fn read_client(config: &NodeConfig) -> Result<(ClientSecurity, Brokers), String> {
    let path = config.settings.get(keys::KLAMM_REGISTRY_CLIENT_CONFIG).filter(|path| !path.is_empty());
    let mut properties = Vec::new();
    if let Some(path) = &path {
        let file = read_property_file(Path::new(path), Writers::Restricted);
        let file = file.map_err(|error| format!("cannot be used: {error}"))?;
        properties.extend(file.into_iter().map(|property| (property.name, property.value)));
    }
    let security =
        ClientSecurity::from_properties(&properties).map_err(|error| format!("cannot be used: {error}"))?;
    if let Some((_, servers)) = properties.iter().rfind(|(name, _)| name == "bootstrap.servers") {
        let servers = NodeAddress::parse_list(servers)
            .map_err(|error| format!("has bad bootstrap.servers: {error}"))?;
        return Ok((security, Brokers::Given(servers)));
    }
    let layers = (security.tls.is_some(), security.login.is_some());
    let listeners = &config.listeners;
    let fitting =
        listeners.advertised.iter().filter(|at| ListenerSettings::new(config, &at.name).layers() == layers);
    match (fitting.min_by_key(|listener| listener.name != listeners.inter_broker), path) {
        (Some(listener), _) => Ok((security, Brokers::Own(listener.clone()))),
        (None, Some(_)) => Err("has a security.protocol that no listener of this node has".to_owned()),
        (None, None) => {
            Err("must name a file with the registry's own login, since this node has no PLAINTEXT \
                             listener: security.protocol, sasl.* and ssl.* as for any client"
                .to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &str) -> String {
        let base = ["controller.quorum.voters=1@localhost:2", "listeners=B://localhost:1,C://localhost:2"];
        let (_, config) =
            crate::settings::test_node::load(base.into_iter().chain(settings.split_whitespace()));
        match RegistrySettings::read(&config) {
            Ok(Some(settings)) => format!("{} by {}", settings.address, settings.brokers.resolve(&[])[0]),
            Ok(None) => "off".to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn other_machines_reach_only_a_registry_with_logins_and_tls() {
        for (protocol, listener, expected) in [
            ("PLAINTEXT", "none", "off"),
            ("PLAINTEXT", "localhost:8081", "REGISTRY://localhost:8081 by localhost:1"),
            ("PLAINTEXT", "http://[::1]:8081", "REGISTRY://[::1]:8081"),
            ("PLAINTEXT", "8081", "must be like 127.0.0.1:8081"),
            ("PLAINTEXT", ":8081", "does not authenticate clients"),
            ("PLAINTEXT", ":8081 klamm.open.listeners=allow", "REGISTRY://:8081"),
            ("PLAINTEXT", "https://:8081", "needs ssl.keystore.location"),
            ("SASL_PLAINTEXT", "0.0.0.0:8081", "takes passwords without TLS"),
            ("SASL_PLAINTEXT", "localhost:8081", "klamm.registry.client.config must name a file"),
        ] {
            let map = format!("listener.security.protocol.map=B:{protocol},C:PLAINTEXT");
            let found = read(&format!("{map} klamm.registry.listener={listener}"));
            assert!(found.contains(expected), "{protocol} {listener}: {found}");
        }
    }
}
