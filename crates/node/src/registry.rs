//! Starts the schema registry of `klamm-registry`, either as a part of a broker or as a process of its own.

mod broker_schemas;
mod settings;
mod standalone;
mod users;

use std::net::SocketAddr;
use std::sync::Arc;

use klamm_registry::{Monitor, RegistryOptions, RegistryServer, RegistryTls};
use klamm_security::tls::{NameRules, ServerTls, TlsSettings};

use crate::error::NodeError;
use crate::roles::broker::BrokerRole;
use crate::roles::sockets::{BACKLOG, ListenAt};
use crate::security::authorizer::authorizer;
use crate::security::refresh::keep_fresh;
use crate::settings::node_config::NodeConfig;
pub(crate) use broker_schemas::BrokerSchemas;
pub(crate) use settings::RegistrySettings;
pub use standalone::{StandaloneRegistry, run_registry};
use users::NodeUsers;

/// A registry that serves until it is dropped.
#[derive(Debug)]
pub(crate) struct RunningRegistry {
    server: RegistryServer,
    address: SocketAddr,
}

impl RunningRegistry {
    /// Starts the registry of a broker whose listeners are open. Returns `None` if the settings ask for no
    /// registry.
    pub(crate) async fn of_broker(
        config: &NodeConfig,
        broker: &BrokerRole,
    ) -> Result<Option<Self>, NodeError> {
        let Some(settings) = RegistrySettings::read(config)? else { return Ok(None) };
        let RegistrySettings { address, tls, topic, security, brokers } = settings;
        let listeners = broker.security();
        let users = NodeUsers::new(
            listeners.values().filter_map(|listener| listener.sasl.clone()).collect(),
            authorizer(&config.settings)
                .map_err(|problem| NodeError::registry("authorizer.class.name", problem))?,
            Arc::new(broker.broker().metadata().clone()),
        );
        let options = RegistryOptions {
            bootstrap: brokers.resolve(&broker.addresses()),
            security,
            topic,
            tls: tls.map(|(settings, names)| load_tls(settings, names, settings::LISTENER)).transpose()?,
            users: Some(Arc::new(users)),
            audit: listeners.values().find_map(|listener| listener.audit.clone()),
        };
        let at = ListenAt {
            host: &address.host,
            port: address.port,
            name: "registry",
            setting: settings::LISTENER,
        };
        Self::start(at, options).await.map(Some)
    }

    async fn start(at: ListenAt<'_>, options: RegistryOptions) -> Result<Self, NodeError> {
        let failed = |source| NodeError::System { what: "start the schema registry", source };
        let mut address = SocketAddr::from(([0, 0, 0, 0], at.port));
        let mut sockets = Vec::new();
        for socket in at.bind(BACKLOG).await?.into_iter().rev() {
            address = socket.local_addr().map_err(failed)?;
            sockets.push(socket.into_std().map_err(failed)?);
        }
        let scheme = if options.tls.is_some() { "https" } else { "http" };
        let server = RegistryServer::start(sockets, options).map_err(failed)?;
        tracing::info!(url = %format_args!("{scheme}://{address}"), "serving the schema registry");
        Ok(Self { server, address })
    }

    pub(crate) fn monitor(&self) -> Monitor {
        self.server.monitor()
    }
}

/// Loads the key stores, and reloads them whenever their files change. An error names `setting` as its cause.
fn load_tls(
    settings: TlsSettings,
    names: NameRules,
    setting: &'static str,
) -> Result<RegistryTls, NodeError> {
    let server = ServerTls::load(&settings).map_err(|error| {
        NodeError::registry(setting, format!("has no TLS: {error}; check the key store and its password"))
    })?;
    let server = Arc::new(server);
    keep_fresh(&server, move |server| match server.reload(&settings) {
        Ok(false) => {}
        Ok(true) => tracing::info!("reloaded the TLS certificates of the schema registry"),
        Err(error) => {
            tracing::warn!(%error, "cannot reload the TLS certificates of the schema registry; keeping the old ones");
        }
    });
    Ok(RegistryTls { server, names })
}
