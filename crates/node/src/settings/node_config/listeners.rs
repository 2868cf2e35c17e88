//! The listeners of a node, and their advertised addresses.

use std::collections::{BTreeMap, BTreeSet};

use klamm_config::{Key, keys};
use klamm_metadata::SecurityProtocol;

use super::roles::Roles;
use crate::settings::endpoint::Endpoint;
use crate::settings::error::ConfigError;
use crate::settings::sources::LoadedSettings;

/// The listeners of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenerPlan {
    /// For clients and other brokers; empty if the node is no broker.
    pub clients: Vec<Endpoint>,
    /// For controllers; empty if the node is no controller.
    pub controller: Vec<Endpoint>,
    /// The advertised addresses by name; port 0 means the port of the listener.
    pub advertised: Vec<Endpoint>,
    /// The listener that brokers use among themselves; empty if the node is no broker.
    pub inter_broker: String,
    /// The listener at which this node calls controllers.
    pub to_controllers: String,
    /// The protocol of each listener by name, and of [`Self::to_controllers`].
    pub protocols: BTreeMap<String, SecurityProtocol>,
}

const LISTENERS: Key<Vec<String>> = keys::LISTENERS;
const ADVERTISED: Key<Vec<String>> = keys::ADVERTISED_LISTENERS;
const CONTROLLERS: Key<Vec<String>> = keys::CONTROLLER_LISTENER_NAMES;
const PROTOCOLS: Key<String> = keys::LISTENER_SECURITY_PROTOCOL_MAP;

impl ListenerPlan {
    /// Whether clients of the listener need neither TLS nor a login.
    pub fn is_plain(&self, listener: &Endpoint) -> bool {
        self.protocols.get(&listener.name) == Some(&SecurityProtocol::Plaintext)
    }

    /// Whether clients of the listener log in, but need no TLS.
    pub fn has_plain_login(&self, listener: &Endpoint) -> bool {
        self.protocols.get(&listener.name) == Some(&SecurityProtocol::SaslPlaintext)
    }

    pub(super) fn read(loaded: &LoadedSettings, roles: Roles) -> Result<Self, ConfigError> {
        let all = endpoints(loaded, LISTENERS)?;
        let controller_names: Vec<String> =
            loaded.settings.get(CONTROLLERS).iter().map(|name| name.to_ascii_uppercase()).collect();
        let Some(to_controllers) = controller_names.first().cloned() else {
            return Err(loaded.unfit(CONTROLLERS, "is empty; name the listener of the controllers"));
        };
        let protocols = protocols(loaded, &all, &controller_names)?;
        check_early_start(loaded, &all, &controller_names)?;
        let is_controller = |endpoint: &Endpoint| controller_names.contains(&endpoint.name);
        let (controller, clients): (Vec<_>, Vec<_>) = all.into_iter().partition(is_controller);
        check_roles(loaded, roles, &controller, &clients)?;
        let advertised = advertised(loaded, &clients, &controller_names)?;
        let inter_broker =
            if roles.broker { inter_broker(loaded, &clients, &protocols)? } else { String::new() };
        Ok(Self { clients, controller, advertised, inter_broker, to_controllers, protocols })
    }
}

fn endpoints(loaded: &LoadedSettings, key: Key<Vec<String>>) -> Result<Vec<Endpoint>, ConfigError> {
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for text in loaded.settings.get(key) {
        let Some(endpoint) = Endpoint::read(&text) else {
            return Err(loaded.unfit(key, format!("has the item {text:?}, which is not NAME://host:port")));
        };
        if endpoints.iter().any(|other| other.name == endpoint.name) {
            return Err(loaded.unfit(key, format!("has two listeners with the name {}", endpoint.name)));
        }
        let same_port = |other: &&Endpoint| {
            let overlap =
                other.host == endpoint.host || other.is_every_address() || endpoint.is_every_address();
            key == LISTENERS && endpoint.port > 0 && other.port == endpoint.port && overlap
        };
        if let Some(other) = endpoints.iter().find(same_port) {
            return Err(
                loaded.unfit(key, format!("gives {} and {} the same port", other.name, endpoint.name))
            );
        }
        endpoints.push(endpoint);
    }
    Ok(endpoints)
}

/// As in Kafka: without a map, a listener's name is its protocol, and controller listeners use plain text.
fn protocols(
    loaded: &LoadedSettings,
    all: &[Endpoint],
    controller_names: &[String],
) -> Result<BTreeMap<String, SecurityProtocol>, ConfigError> {
    let mapped = protocol_map(loaded, controller_names)?;
    let mut protocols = BTreeMap::new();
    let called = controller_names.first().filter(|name| mapped.contains_key(*name));
    for name in all.iter().map(|endpoint| &endpoint.name).chain(called) {
        let Some(text) = mapped.get(name) else {
            return Err(loaded.unfit(PROTOCOLS, format!("lacks listener {name}; add {name}:PLAINTEXT")));
        };
        let protocol = match text.as_str() {
            "PLAINTEXT" => SecurityProtocol::Plaintext,
            "SSL" => SecurityProtocol::Ssl,
            "SASL_PLAINTEXT" => SecurityProtocol::SaslPlaintext,
            "SASL_SSL" => SecurityProtocol::SaslSsl,
            other => {
                let problem = format!("gives listener {name} the unknown protocol {other:?}");
                return Err(loaded.unfit(PROTOCOLS, problem));
            }
        };
        protocols.insert(name.clone(), protocol);
    }
    Ok(protocols)
}

fn protocol_map(
    loaded: &LoadedSettings,
    controller_names: &[String],
) -> Result<BTreeMap<String, String>, ConfigError> {
    let text = loaded.settings.get(PROTOCOLS);
    let mut protocols = BTreeMap::new();
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let Some((listener, protocol)) = item.split_once(':') else {
            let problem = format!("has the item {item:?}, which is not NAME:PROTOCOL");
            return Err(loaded.unfit(PROTOCOLS, problem));
        };
        protocols.insert(listener.trim().to_ascii_uppercase(), protocol.trim().to_ascii_uppercase());
    }
    if loaded.settings.given(PROTOCOLS).is_none() {
        for name in controller_names {
            protocols.entry(name.clone()).or_insert_with(|| "PLAINTEXT".to_owned());
        }
    }
    Ok(protocols)
}

/// As in Kafka, `early.start.listeners` may name any listener of this node or of the controllers.
fn check_early_start(
    loaded: &LoadedSettings,
    all: &[Endpoint],
    controller_names: &[String],
) -> Result<(), ConfigError> {
    const EARLY: Key<Vec<String>> = keys::EARLY_START_LISTENERS;
    let is_known = |name: &String| {
        let mut known = all.iter().map(|endpoint| &endpoint.name).chain(controller_names);
        known.any(|known| known.eq_ignore_ascii_case(name))
    };
    match loaded.settings.get(EARLY).into_iter().find(|name| !is_known(name)) {
        Some(name) => {
            Err(loaded.unfit(EARLY, format!("has {name}, which is not in {LISTENERS} or {CONTROLLERS}")))
        }
        None => Ok(()),
    }
}

fn check_roles(
    loaded: &LoadedSettings,
    roles: Roles,
    controller: &[Endpoint],
    clients: &[Endpoint],
) -> Result<(), ConfigError> {
    let names = loaded.settings.get(CONTROLLERS).join(", ");
    let problem = match (roles.controller, roles.broker) {
        (true, _) if controller.is_empty() => {
            format!(
                "lacks the listener of the controllers; add {}://:9093",
                names.split(',').next().unwrap_or("CONTROLLER")
            )
        }
        (_, true) if clients.is_empty() => "lacks a listener for clients; add PLAINTEXT://127.0.0.1:9092 for this machine, or one with SASL_SSL for others".to_owned(),
        (false, _) if !controller.is_empty() => {
            format!("has a listener of controllers ({names}), and this node is not a controller; remove it")
        }
        (_, false) if !clients.is_empty() => {
            let first = clients.first().map(|endpoint| endpoint.name.as_str()).unwrap_or_default();
            format!(
                "has the listener {first}, and this node is only a controller; name it in {CONTROLLERS} or remove it"
            )
        }
        _ => return Ok(()),
    };
    Err(loaded.unfit(LISTENERS, problem))
}

fn advertised(
    loaded: &LoadedSettings,
    clients: &[Endpoint],
    controller_names: &[String],
) -> Result<Vec<Endpoint>, ConfigError> {
    if loaded.settings.given(ADVERTISED).is_none() {
        let explicit = |endpoint: &&Endpoint| endpoint.is_every_address() && !endpoint.host.is_empty();
        if let Some(endpoint) = clients.iter().find(explicit) {
            let problem =
                format!("has {endpoint}, which clients cannot connect to; write {ADVERTISED} as well");
            return Err(loaded.unfit(LISTENERS, problem));
        }
        return Ok(clients.to_vec());
    }
    let listed = endpoints(loaded, ADVERTISED)?;
    let known: BTreeSet<_> = clients.iter().map(|endpoint| endpoint.name.as_str()).collect();
    // Brokers do not register advertised controller listeners; the quorum has the addresses of its voters.
    let listed = listed.into_iter().filter(|endpoint| !controller_names.contains(&endpoint.name));
    let mut advertised = Vec::new();
    for endpoint in listed {
        if !known.contains(endpoint.name.as_str()) {
            return Err(loaded.unfit(ADVERTISED, format!("has {endpoint}, and there is no such listener")));
        }
        if endpoint.is_every_address() && !endpoint.host.is_empty() {
            return Err(loaded.unfit(ADVERTISED, format!("has {endpoint}, which clients cannot connect to")));
        }
        advertised.push(endpoint);
    }
    if advertised.is_empty() && !clients.is_empty() {
        return Err(loaded.unfit(ADVERTISED, "names no listener of clients"));
    }
    Ok(advertised)
}

/// The named listener, or the one with the named protocol; without either PLAINTEXT, or the only one.
fn inter_broker(
    loaded: &LoadedSettings,
    clients: &[Endpoint],
    protocols: &BTreeMap<String, SecurityProtocol>,
) -> Result<String, ConfigError> {
    const NAME: Key<Option<String>> = keys::INTER_BROKER_LISTENER_NAME;
    const PROTOCOL: Key<String> = keys::SECURITY_INTER_BROKER_PROTOCOL;
    let names: Vec<&str> = clients.iter().map(|endpoint| endpoint.name.as_str()).collect();
    let named = loaded.settings.get(NAME).filter(|name| !name.is_empty());
    let protocol = loaded.settings.given(PROTOCOL).map(str::trim).filter(|protocol| !protocol.is_empty());
    match (named, protocol) {
        (Some(_), Some(_)) => Err(loaded.unfit(PROTOCOL, format!("and {NAME} are both set; remove one"))),
        (Some(name), None) if names.contains(&name.to_ascii_uppercase().as_str()) => {
            Ok(name.to_ascii_uppercase())
        }
        (Some(name), None) => {
            Err(loaded.unfit(NAME, format!("is {name:?}, which is none of {}", names.join(", "))))
        }
        (None, Some(protocol)) => {
            let speaks =
                |name: &&&str| protocols.get(**name).is_some_and(|known| name_of(*known) == protocol);
            let found = names.iter().find(|name| **name == protocol).or_else(|| names.iter().find(speaks));
            let problem = || loaded.unfit(PROTOCOL, format!("is {protocol}, and no listener speaks it"));
            found.map(|name| (*name).to_owned()).ok_or_else(problem)
        }
        (None, None) => match names.as_slice() {
            [only] => Ok((*only).to_owned()),
            _ if names.contains(&"PLAINTEXT") => Ok("PLAINTEXT".to_owned()),
            _ => Err(loaded.unfit(NAME, format!("is missing; it must be one of {}", names.join(", ")))),
        },
    }
}

const fn name_of(protocol: SecurityProtocol) -> &'static str {
    match protocol {
        SecurityProtocol::Plaintext => "PLAINTEXT",
        SecurityProtocol::Ssl => "SSL",
        SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
        SecurityProtocol::SaslSsl => "SASL_SSL",
    }
}
