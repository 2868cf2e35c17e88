//! The schema registry that a command talks to.

use std::path::PathBuf;

use klamm_client::Cluster;
use klamm_registry::client::{RegistryAddress, RegistryClient, find_registry};

use super::ConnectArgs;
use crate::exit::Failure;

/// Which schema registry.
#[derive(Clone, Debug, clap::Args)]
pub struct RegistryArgs {
    /// The schema registry: http://[USER:PASSWORD@]HOST:PORT, or several nodes separated by commas. Default: the one
    /// that the brokers serve.
    #[arg(long, value_name = "URL")]
    // Parsed later, since an error of the argument parser would repeat the password.
    schema_registry: Option<String>,
    /// The certificates to trust for the registry, instead of the public CAs: PEM, PKCS12 or JKS.
    #[arg(long, value_name = "FILE", requires = "schema_registry")]
    schema_registry_truststore: Option<PathBuf>,
    /// The password of that file.
    #[arg(long, value_name = "PASSWORD", requires = "schema_registry_truststore")]
    schema_registry_truststore_password: Option<String>,
}

impl RegistryArgs {
    /// The address that the arguments name.
    ///
    /// # Errors
    /// What is wrong with an argument or a file, in one line.
    pub fn address(&self) -> Result<Option<RegistryAddress>, String> {
        let Some(url) = &self.schema_registry else { return Ok(None) };
        let trust_store = self.schema_registry_truststore.clone();
        let address =
            RegistryAddress::new(url, trust_store, self.schema_registry_truststore_password.as_deref());
        address.map(Some).map_err(|error| format!("--schema-registry: {error}"))
    }

    pub(crate) fn is_named(&self) -> bool {
        self.schema_registry.is_some()
    }

    pub(crate) fn checked_address(&self) -> Result<Option<RegistryAddress>, Failure> {
        let hint = "without this option, the registry of the brokers is used";
        self.address().map_err(|message| Failure::Usage { message, hint })
    }

    /// The registry of a cluster that the command is connected to.
    pub(crate) async fn of_cluster(&self, cluster: &Cluster) -> Result<RegistryClient, Failure> {
        let timeout = cluster.options().operation_timeout;
        find_registry(cluster, self.checked_address()?, timeout).await?.ok_or(Failure::NoRegistry)
    }

    /// Connects to the brokers only if they are needed: for the address, or to see whether their login applies.
    pub(crate) async fn client(&self, connect: &ConnectArgs) -> Result<RegistryClient, Failure> {
        match self.checked_address()? {
            Some(address) if address.has_login() || connect.options()?.security.login.is_none() => {
                Ok(RegistryClient::new(address, connect.timeout()))
            }
            _ => self.of_cluster(&connect.cluster(|_| {}).await?).await,
        }
    }
}
