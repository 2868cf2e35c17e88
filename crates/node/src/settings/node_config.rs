//! The configuration of a node, derived from its settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_config::{BrokerLayers, ConnectionLimits, Key, ServerSettings, keys};
use klamm_security::Secret;
use klamm_security::jaas::JaasModule;
use klamm_security::sasl::SaslMechanism;
use klamm_types::{BrokerId, NodeAddress};

use crate::settings::endpoint::{Voter, host_and_port};
use crate::settings::error::ConfigError;
use crate::settings::sources::LoadedSettings;

mod dirs;
mod initial_controllers;
mod listeners;
mod logins;
mod roles;

pub use initial_controllers::InitialControllers;
pub(crate) use initial_controllers::own_voter;
pub use listeners::ListenerPlan;
pub use roles::Roles;

/// The maximum length of a cluster id, which is part of many messages.
const CLUSTER_ID_BYTES_MAX: usize = 200;

/// How the metadata quorum is found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quorum {
    /// The voters; empty if only their addresses are known.
    pub voters: Vec<Voter>,
    /// Addresses of controllers; at least one.
    pub addresses: Vec<NodeAddress>,
    /// Whether the settings name no voters, so that this node may create a quorum with those at `addresses`.
    pub may_found: bool,
}

/// The address for metrics and health.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdminAddress {
    pub host: String,
    pub port: u16,
    /// Whether it is the default. Then another port is used if this one is taken, for example by another node
    /// of this machine.
    pub is_default: bool,
}

/// How the log is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// Lines for people.
    Text,
    /// One JSON object per line.
    Json,
}

/// The configuration of a node, validated as far as possible without access to disks and sockets.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    pub node_id: BrokerId,
    /// `process.roles`.
    pub roles: Roles,
    /// The id of the cluster, if it was given.
    pub cluster_id: Option<String>,
    /// The id for a new cluster, if none was given. A cluster with an object store has none: its
    /// backups must not look like those of another cluster.
    pub(crate) default_cluster_id: Option<String>,
    /// The names and passwords of the SCRAM users with which a new cluster begins.
    pub(crate) first_users: Vec<(String, Secret)>,
    /// `listeners`, `advertised.listeners` and what belongs to them.
    pub listeners: ListenerPlan,
    /// `controller.quorum.voters` or `controller.quorum.bootstrap.servers`.
    pub quorum: Quorum,
    /// `log.dirs`, at least one.
    pub log_dirs: Vec<PathBuf>,
    /// `metadata.log.dir`, or the first of `log.dirs`.
    pub metadata_dir: PathBuf,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// `klamm.admin.listener`; `None` to serve nothing there.
    pub admin: Option<AdminAddress>,
    /// `klamm.log.format`.
    pub log_format: LogFormat,
    /// `klamm.log.level`.
    pub log_level: String,
    /// `klamm.shutdown.timeout.ms`.
    pub shutdown_timeout: Duration,
    /// All settings, for the parts of the node that read their own.
    pub settings: Arc<ServerSettings>,
    jaas_sections: logins::JaasSections,
}

impl NodeConfig {
    /// Derives a node's configuration from settings that are valid by themselves.
    ///
    /// # Errors
    /// All missing settings, or those that contradict each other.
    pub fn new(loaded: &LoadedSettings) -> Result<Self, Vec<ConfigError>> {
        let missing = missing(loaded);
        if !missing.is_empty() {
            return Err(missing);
        }
        Self::read(loaded).map_err(|error| vec![error])
    }

    /// The login module of a mechanism on a listener.
    ///
    /// # Errors
    /// What is wrong with its setting, as the end of a sentence that starts with the listener.
    pub(crate) fn login_module(
        &self,
        listener: &str,
        mechanism: SaslMechanism,
    ) -> Result<Option<JaasModule>, String> {
        self.jaas_sections.login_module(&self.settings, listener, mechanism)
    }

    fn read(loaded: &LoadedSettings) -> Result<Self, ConfigError> {
        let settings = &loaded.settings;
        let node_id = node_id(loaded)?;
        let roles = roles::roles(loaded)?;
        let listeners = ListenerPlan::read(loaded, roles)?;
        let quorum = quorum(loaded, roles, node_id, &listeners)?;
        check_timeouts(loaded)?;
        check_connection_limits(loaded)?;
        let log_dirs = dirs::log_dirs(loaded)?;
        let metadata_dir = dirs::metadata_dir(loaded)?;
        let metadata_dir = metadata_dir.or_else(|| log_dirs.first().cloned()).unwrap_or_default();
        let json = settings.get(keys::KLAMM_LOG_FORMAT) == "json";
        let has_store = settings.given(keys::KLAMM_REMOTE_URL).is_some();
        Ok(Self {
            node_id,
            roles,
            cluster_id: cluster_id(loaded)?,
            default_cluster_id: loaded.default_cluster_id.clone().filter(|_| !has_store),
            first_users: loaded.first_users.clone(),
            jaas_sections: logins::read_jaas_file(loaded, &listeners)?,
            listeners,
            quorum,
            log_dirs,
            metadata_dir,
            rack: settings.get(keys::BROKER_RACK).filter(|rack| !rack.is_empty()),
            admin: admin(loaded)?,
            log_format: if json { LogFormat::Json } else { LogFormat::Text },
            log_level: settings.get(keys::KLAMM_LOG_LEVEL),
            shutdown_timeout: Duration::from_millis(settings.unsigned(keys::KLAMM_SHUTDOWN_TIMEOUT_MS)),
            settings: Arc::new(settings.clone()),
        })
    }
}

fn missing(loaded: &LoadedSettings) -> Vec<ConfigError> {
    let has_broker_id = loaded.settings.given(keys::BROKER_ID).is_some();
    let is_missing = |name: &&'static str| *name != "node.id" || !has_broker_id;
    let missing = loaded.settings.missing().into_iter().filter(is_missing);
    let fix = |name| match name {
        "process.roles" => "write process.roles=broker,controller, or one of the two",
        "node.id" => "give every node a number of its own, as in node.id=1",
        "controller.listener.names" => {
            "name the controllers' listener, as in controller.listener.names=CONTROLLER"
        }
        _ => "it must be given",
    };
    missing.map(|name| ConfigError::Missing { name, fix: fix(name).to_owned() }).collect()
}

fn node_id(loaded: &LoadedSettings) -> Result<BrokerId, ConfigError> {
    let settings = &loaded.settings;
    let older = settings.given(keys::BROKER_ID).map(|_| settings.get(keys::BROKER_ID));
    let id = settings.get(keys::NODE_ID).or(older).unwrap_or(-1);
    if older.is_some_and(|older| older != id) {
        return Err(loaded.unfit(keys::BROKER_ID, format!("must be the same as node.id, {id}; leave it out")));
    }
    match i32::try_from(id) {
        Ok(id) if id >= 0 => Ok(BrokerId(id)),
        _ => Err(loaded.unfit(keys::BROKER_ID, "must be 0 or more")),
    }
}

/// Any text that `meta.properties` can hold on one line, as in Kafka.
fn cluster_id(loaded: &LoadedSettings) -> Result<Option<String>, ConfigError> {
    let id = loaded.settings.get(keys::KLAMM_CLUSTER_ID).filter(|id| !id.is_empty());
    match id {
        Some(id) if id.chars().any(char::is_control) || id.len() > CLUSTER_ID_BYTES_MAX => {
            Err(loaded.unfit(keys::KLAMM_CLUSTER_ID, "must be a text of one line, of at most 200 bytes"))
        }
        id => Ok(id),
    }
}

fn admin(loaded: &LoadedSettings) -> Result<Option<AdminAddress>, ConfigError> {
    let key = keys::KLAMM_ADMIN_LISTENER;
    match loaded.settings.get(key).as_str() {
        "none" => Ok(None),
        text => match host_and_port(text).filter(|address| !address.host.is_empty()) {
            Some(NodeAddress { host, port }) => {
                let is_default = loaded.settings.given(key).is_none();
                Ok(Some(AdminAddress { host, port, is_default }))
            }
            None => Err(loaded.unfit(key, "must be host:port, as in 127.0.0.1:9190, or none")),
        },
    }
}

/// Checks settings whose valid range depends on others.
fn check_timeouts(loaded: &LoadedSettings) -> Result<(), ConfigError> {
    const SESSION: Key<i64> = keys::BROKER_SESSION_TIMEOUT_MS;
    const BEAT: Key<i64> = keys::BROKER_HEARTBEAT_INTERVAL_MS;
    const LONGEST: Key<i64> = keys::KLAMM_BROKER_SESSION_TIMEOUT_MAX_MS;
    let settings = &loaded.settings;
    let session = settings.get(SESSION);
    let beat = settings.get(BEAT);
    if beat >= session && settings.given(BEAT).is_none() {
        return Err(loaded.unfit(SESSION, format!("must be above {BEAT}, {beat}; lower both")));
    }
    if beat >= session {
        return Err(loaded.unfit(BEAT, format!("must be from 1 to below {SESSION}, {session}")));
    }
    if settings.given(LONGEST).is_some() && settings.get(LONGEST) < session {
        return Err(loaded.unfit(LONGEST, format!("must be at least {SESSION}, {session}")));
    }
    Ok(())
}

fn check_connection_limits(loaded: &LoadedSettings) -> Result<(), ConfigError> {
    match ConnectionLimits::of(BrokerLayers { own: &(), all: &(), started_with: &loaded.settings }) {
        Ok(_) => Ok(()),
        Err(error) => Err(loaded.unfit(error.name, format!("must be {}", error.allowed))),
    }
}

fn quorum(
    loaded: &LoadedSettings,
    roles: Roles,
    node_id: BrokerId,
    listeners: &ListenerPlan,
) -> Result<Quorum, ConfigError> {
    const VOTERS: Key<Vec<String>> = keys::CONTROLLER_QUORUM_VOTERS;
    let mut voters = BTreeMap::new();
    for text in loaded.settings.get(VOTERS) {
        let Some(voter) = Voter::read(&text) else {
            return Err(loaded.unfit(VOTERS, format!("has the item {text:?}, which is not id@host:port")));
        };
        if let Some(other) = voters.insert(voter.id, voter) {
            return Err(loaded.unfit(VOTERS, format!("names {} twice", other.id)));
        }
    }
    if !voters.is_empty() {
        return of_voters(loaded, roles, node_id, voters.into_values().collect());
    }
    let addresses = bootstrap_addresses(loaded)?;
    if !roles.controller {
        return Ok(Quorum { voters: Vec::new(), addresses, may_found: false });
    }
    // A single address with this node's port is taken for this node, which is then the only voter, unless it
    // may join another quorum. Otherwise the controllers ask each other for their ids.
    let may_join = loaded.settings.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE);
    match (addresses.as_slice(), listeners.controller.first()) {
        ([NodeAddress { host, port }], Some(own)) if *port == own.port && !may_join => {
            let only = Voter { id: node_id.0, host: host.clone(), port: *port };
            Ok(Quorum { voters: vec![only], addresses, may_found: false })
        }
        _ => Ok(Quorum { voters: Vec::new(), addresses, may_found: true }),
    }
}

fn of_voters(
    loaded: &LoadedSettings,
    roles: Roles,
    node_id: BrokerId,
    voters: Vec<Voter>,
) -> Result<Quorum, ConfigError> {
    let is_voter = voters.iter().any(|voter| voter.id == node_id.0);
    if roles.controller != is_voter {
        let problem = if is_voter {
            format!("names this node, {node_id}, which is not a controller; add controller to process.roles")
        } else {
            format!("must include this node, {node_id}, since it is a controller")
        };
        return Err(loaded.unfit(keys::CONTROLLER_QUORUM_VOTERS, problem));
    }
    let addresses = voters.iter().map(|voter| NodeAddress::new(&voter.host, voter.port)).collect();
    Ok(Quorum { voters, addresses, may_found: false })
}

fn bootstrap_addresses(loaded: &LoadedSettings) -> Result<Vec<NodeAddress>, ConfigError> {
    const SERVERS: Key<Vec<String>> = keys::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS;
    let mut addresses = Vec::new();
    for text in loaded.settings.get(SERVERS) {
        match host_and_port(&text).filter(|address| !address.host.is_empty() && address.port > 0) {
            Some(address) if addresses.contains(&address) => {}
            Some(address) => addresses.push(address),
            None => {
                return Err(loaded.unfit(SERVERS, format!("has the item {text:?}, which is not host:port")));
            }
        }
    }
    if addresses.is_empty() {
        let fix =
            "write the voters as id@host:port, for one node as in controller.quorum.voters=1@localhost:9093";
        return Err(ConfigError::Missing { name: "controller.quorum.voters", fix: fix.to_owned() });
    }
    Ok(addresses)
}

#[cfg(test)]
#[path = "node_config_test.rs"]
mod tests;
