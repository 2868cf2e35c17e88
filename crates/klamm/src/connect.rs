//! The options that name the workers of Kafka Connect for the console.

use std::path::PathBuf;

use klamm_console::{RegistryAddress, RegistryAddressError};

/// Where Kafka Connect is.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct WorkerArgs {
    /// Manage the connectors of Kafka Connect in the console: http[s]://[USER:PASSWORD@]HOST:PORT of a worker, or
    /// several workers of one Connect cluster separated by commas.
    #[arg(long, value_name = "URL")]
    // It is parsed later, since an error of the argument parser would repeat the password.
    connect: Option<String>,
    /// The certificates to trust for Connect, instead of the public CAs: PEM, PKCS12 or JKS.
    #[arg(long, value_name = "FILE", requires = "connect")]
    connect_truststore: Option<PathBuf>,
    /// The password of that file.
    #[arg(long, value_name = "PASSWORD", requires = "connect_truststore")]
    connect_truststore_password: Option<String>,
}

impl WorkerArgs {
    /// The address that the arguments name.
    ///
    /// # Errors
    /// What is wrong with an argument or a file, in one line.
    pub(crate) fn address(&self) -> Result<Option<RegistryAddress>, String> {
        let Some(url) = &self.connect else { return Ok(None) };
        let password = self.connect_truststore_password.as_deref();
        match RegistryAddress::new(url, self.connect_truststore.clone(), password) {
            Ok(address) => Ok(Some(address)),
            Err(RegistryAddressError::Malformed) => {
                Err("--connect: write the address of a worker, as in http://localhost:8083".to_owned())
            }
            Err(error) => Err(format!("--connect-truststore: {error}")),
        }
    }
}

/// The ports of the workers on this machine. `klamm dev` leaves them free, since a worker starts after its cluster.
pub(crate) fn local_ports(workers: Option<&RegistryAddress>) -> Vec<u16> {
    let port = |(url, _): (&str, Option<&str>)| {
        let (host, port) = url.split('/').nth(2)?.rsplit_once(':')?;
        port.parse().ok().filter(|_| matches!(host, "localhost" | "127.0.0.1" | "0.0.0.0" | "[::1]"))
    };
    workers.into_iter().flat_map(RegistryAddress::nodes).filter_map(port).collect()
}
