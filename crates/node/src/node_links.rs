//! The protection of links between nodes: which connections this node opens, and which it accepts.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use klamm_rpc::{ChannelConfig, ChannelPool, Link, LinkTls, LogLimiter, Protocol};
use klamm_security::Secret;
use klamm_security::tls::NodeTls;
use klamm_types::BrokerId;
use tokio::net::TcpStream;

use crate::config_error::ConfigError;
use crate::node_config::NodeConfig;
use crate::sources::LoadedSettings;

const SECRET_FILE: &str = "klamm.node.secret.file";
const MODE: &str = "klamm.node.tls";
/// The minimum time between two log lines about rejected connections.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// `klamm.node.tls`. Nodes with neighbouring modes can connect to each other, which allows rolling restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Mode {
    /// There is no cluster secret.
    Off,
    /// Connects in plain text, and accepts both.
    Accepted,
    /// Connects with TLS, and accepts both.
    Preferred,
    Enforced,
}

impl Mode {
    /// Also checks that the links are as protected as their listeners demand.
    pub(crate) fn read(loaded: &LoadedSettings, config: &NodeConfig) -> Result<Self, ConfigError> {
        let unfit = |name, problem| ConfigError::Unfit { name, origin: loaded.origin(name), problem };
        let missing = |why: &str| ConfigError::Missing {
            name: SECRET_FILE,
            fix: format!("{why}; give all nodes the same file, created by `openssl rand -base64 32`"),
        };
        let mode = match (secret_file(loaded), loaded.settings.given(MODE)) {
            (None, None) => Self::Off,
            (None, Some(_)) => return Err(missing(&format!("{MODE} needs it"))),
            (Some(_), Some("accepted")) => Self::Accepted,
            (Some(_), Some("preferred")) => Self::Preferred,
            (Some(_), _) => Self::Enforced,
        };
        if let Some(listener) = secured_listener(config).filter(|_| mode < Self::Preferred) {
            let why = format!("nodes connect to listener {listener}, which demands TLS or a login");
            return Err(if mode == Self::Off {
                missing(&why)
            } else {
                unfit(MODE, format!("must be preferred or enforced: {why}"))
            });
        }
        Ok(mode)
    }
}

/// The link settings of a node, shared by its roles.
#[derive(Debug)]
pub(crate) struct NodeLinks {
    mode: Mode,
    tls: Option<LinkTls>,
    rejections: LogLimiter,
}

#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error("it uses plain text; give every node {SECRET_FILE}")]
    PlainText,
    #[error("it uses TLS, and this node has no {SECRET_FILE}")]
    NoSecret,
    #[error("TLS handshake failed: {0}; all nodes need the same secret in {SECRET_FILE}")]
    Handshake(#[from] io::Error),
}

impl NodeLinks {
    /// Reads the cluster secret, and issues the certificate of this node.
    pub(crate) fn read(loaded: &LoadedSettings, config: &NodeConfig) -> Result<Self, ConfigError> {
        let mode = Mode::read(loaded, config)?;
        let unfit = |name, problem| ConfigError::Unfit { name, origin: loaded.origin(name), problem };
        let tls = secret_file(loaded).map(|path| {
            let tls = fs::read(&path).and_then(|secrets| link_tls(&Secret::new(secrets), config.node_id));
            tls.map_err(|error| {
                unfit(SECRET_FILE, format!("names {}, which cannot be used: {error}", path.display()))
            })
        });
        Ok(Self { mode, tls: tls.transpose()?, rejections: LogLimiter::new(LOG_INTERVAL) })
    }

    /// Whether a `PLAINTEXT` listener serves calls of nodes that do not authenticate.
    pub(crate) fn accepts_plain_text(&self) -> bool {
        self.mode < Mode::Enforced
    }

    /// A new pool for calls to other nodes.
    pub(crate) fn channels(&self) -> ChannelPool {
        let tls = self.tls.clone().filter(|_| self.mode >= Mode::Preferred);
        ChannelPool::new(ChannelConfig { tls, ..ChannelConfig::default() })
    }

    /// Authenticates the connection of a node, or logs why it is closed. A listener that demands TLS or a login from
    /// its clients never accepts plain text, since the calls of nodes can read every partition.
    pub(crate) async fn accept(
        &self,
        socket: TcpStream,
        protocol: Protocol,
        is_plain_listener: bool,
    ) -> Option<Link> {
        let peer = socket.peer_addr().ok()?;
        let accepted = match (protocol, &self.tls) {
            (Protocol::NodeTls, Some(tls)) => tls.accept(socket).await.map_err(LinkError::from),
            (Protocol::NodeTls, None) => Err(LinkError::NoSecret),
            (Protocol::Http2, _) if is_plain_listener && self.accepts_plain_text() => Ok(socket.into()),
            (Protocol::Http2 | Protocol::Kafka, _) => Err(LinkError::PlainText),
        };
        if let Err(error) = &accepted
            && let Some(held_back) = self.rejections.take()
        {
            tracing::warn!(%peer, %error, held_back, "rejected the connection of a node");
        }
        accepted.ok()
    }
}

fn secret_file(loaded: &LoadedSettings) -> Option<PathBuf> {
    loaded.settings.text(SECRET_FILE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

fn link_tls(secrets: &Secret, node: BrokerId) -> io::Result<LinkTls> {
    let NodeTls { client, server } = NodeTls::new(secrets, node).map_err(io::Error::other)?;
    Ok(LinkTls { client, server, server_name: NodeTls::SERVER_NAME, node_of: NodeTls::node_of })
}

/// A listener that other nodes connect to and that is not `PLAINTEXT`. A cluster of one node has no other brokers.
fn secured_listener(config: &NodeConfig) -> Option<&str> {
    let listeners = &config.listeners;
    let is_alone = config.roles.controller && config.quorum.voters.len() == 1;
    let of_brokers =
        listeners.clients.iter().filter(|endpoint| !is_alone && endpoint.name == listeners.inter_broker);
    let secured = of_brokers.chain(&listeners.controller).find(|endpoint| !listeners.is_plain(endpoint));
    secured.map(|endpoint| endpoint.name.as_str())
}

#[cfg(test)]
#[path = "node_links_test.rs"]
mod tests;
