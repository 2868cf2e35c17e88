//! `klamm registry`.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use klamm_node::StandaloneRegistry;
use klamm_registry::RegistryOptions;

use crate::{EXIT_CONFIGURATION, EXIT_FAILED, complain};

/// Any number of instances may serve one cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct RegistryArgs {
    #[command(flatten)]
    cluster: klamm_cli::ClusterArgs,
    /// The address to listen on.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8081")]
    listen: String,
    /// The topic with the schemas. It is created with the first change.
    #[arg(long, value_name = "NAME", default_value = RegistryOptions::TOPIC)]
    topic: String,
    /// Require authentication as a cluster user. The cluster's ACLs then decide what each user may read and change.
    #[arg(long)]
    login: bool,
    /// Serve HTTPS with the key and the certificate in this file: PEM, PKCS12 or JKS.
    #[arg(long, value_name = "FILE")]
    keystore: Option<PathBuf>,
    /// The password of that file.
    #[arg(long, value_name = "PASSWORD", requires = "keystore")]
    keystore_password: Option<String>,
    /// Listen on an address that other machines can reach, although --login or --keystore is missing.
    #[arg(long)]
    allow_remote: bool,
    /// Serve /metrics, /livez and /readyz at this address, without authentication.
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Append audit events to this file, one JSON object per line.
    #[arg(long, value_name = "FILE")]
    audit_log: Option<PathBuf>,
}

/// Serves the registry until the process is stopped.
pub(crate) fn run(args: RegistryArgs) -> ExitCode {
    let (bootstrap, security) = match args.cluster.connection(false) {
        Ok(connection) => connection,
        Err(error) => {
            complain(&error);
            return ExitCode::from(EXIT_CONFIGURATION);
        }
    };
    if let Some(file) = args.keystore.as_ref().filter(|file| file.try_exists().is_ok_and(|exists| !exists)) {
        complain(&format!("{} does not exist; check the path in --keystore", file.display()));
        return ExitCode::from(EXIT_CONFIGURATION);
    }
    let scheme = if args.keystore.is_some() { "https" } else { "http" };
    let options = StandaloneRegistry {
        bootstrap,
        security,
        topic: args.topic,
        listen: args.listen,
        admin: args.admin,
        has_login: args.login,
        allow_remote: args.allow_remote,
        key_store: args.keystore.map(|path| (path, args.keystore_password)),
        audit_log: args.audit_log,
    };
    // A closed stdout does not stop the registry.
    let announce = |address| {
        let _ = writeln!(io::stdout().lock(), "schema registry: {scheme}://{address}");
        args.cluster.warn_of_no_broker();
    };
    match klamm_node::run_registry(options, announce) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error.to_string().lines().for_each(complain);
            ExitCode::from(if error.is_configuration() { EXIT_CONFIGURATION } else { EXIT_FAILED })
        }
    }
}
