//! The protection of links between nodes: which connections this node opens, and which it accepts.
//!
//! With a cluster secret, every link uses it. Without one, a link follows the listener that it enters: plain
//! text on `PLAINTEXT`, the listener's certificates on `SSL`, and the password of its login module on a SASL
//! listener.

mod credentials;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use klamm_config::{Key, keys};
use klamm_rpc::{ChannelConfig, ChannelPool, Link, LinkKind, LinkTls, LogLimiter, Protocol};
use klamm_security::tls::describe;
use klamm_security::{LoggedRejections, Secret};
use tokio::net::TcpStream;

use crate::settings::error::ConfigError;
use crate::settings::listener_settings::ListenerSettings;
use crate::settings::node_config::NodeConfig;
use crate::settings::sources::LoadedSettings;
use crate::watchdog::health::Health;
use credentials::{Stores, is_only_controller};

const SECRET_FILE: Key<Option<String>> = keys::KLAMM_NODE_SECRET_FILE;
const MODE: Key<String> = keys::KLAMM_NODE_TLS;
/// The minimum time between two log lines about rejected connections.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// `klamm.node.tls`. Nodes with neighbouring modes can connect to each other, which allows rolling restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Mode {
    /// There is no cluster secret.
    Off,
    /// Connects as the listener demands, and accepts the secret as well.
    Accepted,
    /// Connects with the secret, and accepts both.
    Preferred,
    Enforced,
}

impl Mode {
    fn read(loaded: &LoadedSettings) -> Result<Self, ConfigError> {
        match (secret_file(loaded), loaded.settings.given(MODE)) {
            (None, None) => Ok(Self::Off),
            (None, Some(_)) => Err(missing_secret(&format!("{MODE} needs it"))),
            (Some(_), Some("accepted")) => Ok(Self::Accepted),
            (Some(_), Some("preferred")) => Ok(Self::Preferred),
            (Some(_), _) => Ok(Self::Enforced),
        }
    }
}

/// How a listener protects links that do not use the cluster secret.
#[derive(Clone, Debug)]
enum ListenerLinks {
    Plain,
    Tls(LinkTls),
}

/// The link settings of a node, shared by its roles.
#[derive(Debug)]
pub(crate) struct NodeLinks {
    /// What this node responds to probes.
    pub(crate) health: Arc<Health>,
    mode: Mode,
    secret: Option<LinkTls>,
    /// A listener that is missing here serves only links with the secret.
    listeners: BTreeMap<String, ListenerLinks>,
    stores: BTreeMap<String, Arc<Stores>>,
    /// The causes of rejected connections that were logged. A new one is logged at once, others now and then.
    causes: LoggedRejections,
    rejections: LogLimiter,
}

#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("it uses plain text; give every node {SECRET_FILE}, or the same protocol for this listener")]
    PlainText,
    #[error("it uses a cluster secret, and this node has no {SECRET_FILE}")]
    NoSecret,
    #[error("it uses the credentials of the listener, and this node does not; give every node {SECRET_FILE}")]
    NoCredentials,
    #[error("TLS handshake failed: {}; all nodes need the same secret in {SECRET_FILE}", describe(.0))]
    Secret(io::Error),
    #[error("the TLS handshake was interrupted: {0}; one of the two nodes may be overloaded or stopping")]
    Interrupted(io::Error),
    #[error(
        "{}; nodes need certificates that they trust on an SSL listener, and the same password on a SASL listener",
        describe(.0)
    )]
    Credentials(io::Error),
}

impl LinkError {
    /// Classifies the error of a handshake. Wrong credentials cause a TLS error, which is passed to
    /// `refused`. A connection that just ends or times out says nothing about the credentials.
    fn from_handshake(error: io::Error, refused: fn(io::Error) -> Self) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionReset
            | io::ErrorKind::BrokenPipe
            | io::ErrorKind::UnexpectedEof
            | io::ErrorKind::TimedOut => Self::Interrupted(error),
            _ => refused(error),
        }
    }
}

impl NodeLinks {
    /// Reads the cluster secret and the credentials of listeners. Fails if other nodes could not connect.
    pub(crate) fn read(loaded: &LoadedSettings, config: &NodeConfig) -> Result<Self, ConfigError> {
        let mode = Mode::read(loaded)?;
        let secret = secret_file(loaded).map(|path| {
            let tls = fs::read(&path)
                .and_then(|secrets| credentials::of_secret(&Secret::new(secrets), config.node_id));
            tls.map_err(|error| {
                loaded.unfit(SECRET_FILE, format!("names {}, which cannot be used: {error}", path.display()))
            })
        });
        let mut links = Self {
            health: Arc::default(),
            mode,
            secret: secret.transpose()?,
            listeners: BTreeMap::new(),
            stores: BTreeMap::new(),
            causes: LoggedRejections::default(),
            rejections: LogLimiter::new(LOG_INTERVAL),
        };
        if mode == Mode::Enforced {
            return Ok(links);
        }
        let plan = &config.listeners;
        let mut used = BTreeMap::new();
        used.extend(plan.controller.iter().map(|listener| (&listener.name, true)));
        used.insert(&plan.to_controllers, true);
        used.extend(config.roles.broker.then_some((&plan.inter_broker, !is_only_controller(config))));
        for (listener, is_needed) in used {
            if let Err(lack) = links.follow(config, listener)
                && is_needed
                && mode < Mode::Preferred
            {
                let why =
                    format!("nodes connect to listener {listener}, which demands TLS or a login, and {lack}");
                return Err(match mode {
                    Mode::Off => missing_secret(&why),
                    _ => loaded.unfit(MODE, format!("must be preferred or enforced: {why}")),
                });
            }
        }
        Ok(links)
    }

    /// Lets links on a listener use its protection.
    ///
    /// # Errors
    /// What the listener lacks for that.
    fn follow(&mut self, config: &NodeConfig, listener: &str) -> Result<(), String> {
        let links = match ListenerSettings::new(config, listener).layers() {
            (false, false) => ListenerLinks::Plain,
            (true, false) => {
                let stores = Arc::new(Stores::read(config, listener)?);
                self.stores.insert(listener.to_owned(), stores.clone());
                ListenerLinks::Tls(LinkTls { kind: LinkKind::Listener, credentials: stores })
            }
            (_, true) => {
                let setting = if listener == config.listeners.inter_broker {
                    keys::SASL_MECHANISM_INTER_BROKER_PROTOCOL
                } else {
                    keys::SASL_MECHANISM_CONTROLLER_PROTOCOL
                };
                ListenerLinks::Tls(credentials::of_password(config, listener, setting)?)
            }
        };
        self.listeners.insert(listener.to_owned(), links);
        Ok(())
    }

    /// Reloads the certificates of listeners when their files change. Must be called within a runtime.
    pub(crate) fn keep_fresh(&self) {
        self.stores.values().for_each(Stores::keep_fresh);
    }

    /// The certificate chains of the links, with the names of their listeners.
    pub(crate) fn certificates(&self) -> Vec<(String, Vec<rustls::pki_types::CertificateDer<'static>>)> {
        self.stores.iter().map(|(listener, stores)| (listener.clone(), stores.chain())).collect()
    }

    /// The stores of a listener, if links use them.
    pub(crate) fn stores(&self, listener: &str) -> Option<&Stores> {
        self.stores.get(listener).map(Arc::as_ref)
    }

    /// Whether the listener serves calls of nodes that do not authenticate.
    pub(crate) fn accepts_plain_text(&self, listener: &str) -> bool {
        matches!(self.listeners.get(listener), Some(ListenerLinks::Plain))
    }

    /// A new pool for calls to this listener of other nodes.
    pub(crate) fn channels(&self, listener: &str) -> ChannelPool {
        let tls = match self.listeners.get(listener) {
            _ if self.mode >= Mode::Preferred => self.secret.clone(),
            Some(ListenerLinks::Tls(tls)) => Some(tls.clone()),
            Some(ListenerLinks::Plain) | None => None,
        };
        ChannelPool::new(ChannelConfig { tls, ..ChannelConfig::default() })
    }

    /// Authenticates the connection of a node, or logs why it is closed. A listener that demands TLS or a
    /// login from its clients never accepts plain text, since the calls of nodes can read every partition.
    pub(crate) async fn accept(&self, socket: TcpStream, protocol: Protocol, listener: &str) -> Option<Link> {
        let peer = socket.peer_addr().ok()?;
        let accepted = match (protocol, &self.secret, self.listeners.get(listener)) {
            (Protocol::Probe, ..) => {
                // An error means that the caller has given up.
                drop(klamm_rpc::answer_probe(socket, self.health.is_stalled()).await);
                return None;
            }
            (Protocol::NodeTls(LinkKind::ClusterSecret), Some(tls), _) => {
                tls.accept(socket).await.map_err(|error| LinkError::from_handshake(error, LinkError::Secret))
            }
            (Protocol::NodeTls(LinkKind::ClusterSecret), None, _) => Err(LinkError::NoSecret),
            (Protocol::NodeTls(LinkKind::Listener), _, Some(ListenerLinks::Tls(tls))) => tls
                .accept(socket)
                .await
                .map_err(|error| LinkError::from_handshake(error, LinkError::Credentials)),
            (Protocol::NodeTls(LinkKind::Listener), ..) => Err(LinkError::NoCredentials),
            (Protocol::Http2, _, Some(ListenerLinks::Plain)) => Ok(socket.into()),
            (Protocol::Http2 | Protocol::Kafka, ..) => Err(LinkError::PlainText),
        };
        if let Err(error) = &accepted {
            let is_first = self.causes.is_first(peer.ip(), "link", &error.to_string());
            if let Some(held_back) = self.rejections.take().or(is_first.then_some(0)) {
                tracing::warn!(%peer, listener, %error, held_back, "rejected the connection of a node");
            }
        }
        accepted.ok()
    }
}

fn secret_file(loaded: &LoadedSettings) -> Option<PathBuf> {
    loaded.settings.get(SECRET_FILE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn missing_secret(why: &str) -> ConfigError {
    ConfigError::Missing {
        name: SECRET_FILE.name(),
        fix: format!("{why}; give all nodes the same file, created by `openssl rand -base64 32`"),
    }
}

#[cfg(test)]
#[path = "node_links_test.rs"]
mod tests;
