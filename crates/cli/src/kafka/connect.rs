//! The connection options of all Kafka tools.

use std::path::PathBuf;

use klamm_client::{Admin, Cluster, Endpoint};

use super::Ended;
use super::properties::with_file;
use crate::session::ConnectArgs;

/// How long to try, in seconds.
const TIMEOUT: u16 = 30;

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
    fn args(&self) -> Result<ConnectArgs, Ended> {
        let servers =
            Endpoint::parse_list(&self.bootstrap_server).map_err(|error| Ended::err(error.to_string()))?;
        Ok(ConnectArgs::of_servers(servers, TIMEOUT, self.command_config.clone()))
    }

    /// The client's properties: those of `--command-config`, followed by `arguments`.
    pub(super) fn properties(&self, arguments: &[(String, String)]) -> Result<Vec<(String, String)>, Ended> {
        check_security(arguments)?;
        Ok(with_file(self.command_config.as_deref(), arguments)?)
    }

    pub(super) async fn cluster(&self) -> Result<Cluster, Ended> {
        Ok(self.args()?.cluster(|_| {}).await?)
    }

    pub(super) async fn admin(&self) -> Result<Admin, Ended> {
        Ok(self.args()?.admin().await?)
    }
}

/// Fails for a security protocol among the arguments, where its passwords would be seen by others.
fn check_security(properties: &[(String, String)]) -> Result<(), Ended> {
    let protocol = properties.iter().rfind(|(name, _)| name == "security.protocol");
    match protocol {
        Some((_, protocol)) if !protocol.eq_ignore_ascii_case("PLAINTEXT") => {
            Err(Ended::err(format!("security.protocol={protocol} belongs into the file of --command-config")))
        }
        _ => Ok(()),
    }
}
