//! The connection options of all Kafka tools.

use std::path::PathBuf;
use std::time::Duration;

use klamm_client::{Admin, ClientError, ClientOptions, Cluster, NodeAddress};

use super::{Ended, warn};
use crate::session::properties::ClientProperties;
use crate::session::wait_for_broker;

/// The defaults of `default.api.timeout.ms` and `request.timeout.ms` in Kafka's clients.
const API_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct Connect {
    /// The servers to connect to.
    #[arg(long, alias = "broker-list", value_name = "server to connect to")]
    bootstrap_server: String,
    /// A file with properties for the client.
    #[arg(
        long,
        alias = "producer.config",
        alias = "consumer.config",
        value_name = "command config property file"
    )]
    command_config: Option<PathBuf>,
}

impl Connect {
    /// The client's properties: those of `--command-config`, and `arguments`.
    pub(super) fn properties(&self, arguments: &[(String, String)]) -> Result<ClientProperties, Ended> {
        Ok(ClientProperties::read(self.command_config.as_deref(), arguments)?)
    }

    /// The cluster, not yet connected. Takes the common properties, and warns of all others that are left.
    pub(super) fn cluster(
        &self,
        mut properties: ClientProperties,
        client_id: &str,
    ) -> Result<Cluster, Ended> {
        let servers = NodeAddress::parse_list(&with_hosts(&self.bootstrap_server))
            .map_err(|error| Ended::err(error.to_string()))?;
        properties.accept("bootstrap.servers", |text| {
            NodeAddress::parse_list(&with_hosts(text)).as_ref() == Ok(&servers)
        });
        let operation_timeout = properties.millis("default.api.timeout.ms")?;
        let mut options = properties.connection(ClientOptions {
            client_id: client_id.to_owned(),
            request_timeout: operation_timeout.map_or(REQUEST_TIMEOUT, |limit| limit.min(REQUEST_TIMEOUT)),
            ..ClientOptions::default()
        })?;
        options.operation_timeout = operation_timeout.unwrap_or(API_TIMEOUT.max(options.request_timeout));
        if let Some(unused) = properties.unused() {
            warn(&format!("WARN {unused}"));
        }
        Ok(Cluster::new(servers, options))
    }

    pub(super) async fn admin(&self) -> Result<Admin, Ended> {
        self.admin_with(self.properties(&[])?).await
    }

    pub(super) async fn admin_with(&self, properties: ClientProperties) -> Result<Admin, Ended> {
        let cluster = self.cluster(properties, "klamm-cli")?;
        wait(&cluster, cluster.options().operation_timeout).await?;
        Ok(Admin::new(cluster))
    }
}

/// Java takes an address without a host, such as `:9092`, for this machine.
fn with_hosts(servers: &str) -> String {
    let with_host = |server: &str| match server.trim().strip_prefix(':').filter(|port| !port.contains(':')) {
        Some(port) => format!("localhost:{port}"),
        None => server.to_owned(),
    };
    servers.split(',').map(with_host).collect::<Vec<_>>().join(",")
}

/// Waits until a broker responds.
pub(super) async fn wait(cluster: &Cluster, patience: Duration) -> Result<(), Ended> {
    let warn_of = |error: &ClientError| {
        let is_closed = matches!(error, ClientError::NoBroker { last } if matches!(**last, ClientError::Disconnected { .. }));
        let hint = if is_closed { " (a listener with TLS or SASL needs security.protocol)" } else { "" };
        warn(&format!("WARN {error}; still trying{hint}"));
    };
    Ok(wait_for_broker(cluster, patience, warn_of).await?)
}
