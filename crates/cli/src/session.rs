//! The cluster that a command talks to.

use std::env;
use std::future::Future;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use klamm_client::{Admin, ClientError, ClientOptions, ClientSecurity, Cluster, Endpoint, EndpointError};
use klamm_types::Timestamp;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::contexts::Contexts;
use crate::exit::Failure;
use crate::output::Format;
use crate::properties;

/// Which cluster, and how to log in.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArgs {
    /// Addresses of brokers, separated by commas; one reachable broker is enough. Default: KLAMM_BOOTSTRAP_SERVER or
    /// the selected context, else 127.0.0.1:9092.
    #[arg(long, visible_alias = "bootstrap", value_name = "HOST:PORT")]
    bootstrap_server: Option<Servers>,
    /// Use the brokers of this context; `klamm context list` shows them.
    #[arg(long, value_name = "NAME", conflicts_with = "bootstrap_server")]
    context: Option<String>,
    /// A Kafka client properties file for TLS and authentication: security.protocol, sasl.* and ssl.*. Default:
    /// KLAMM_COMMAND_CONFIG.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

/// The cluster, and the timeout.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ConnectArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// How many seconds to try before giving up.
    #[arg(long, default_value_t = 15, value_name = "SECONDS", value_parser = clap::value_parser!(u16).range(1..))]
    timeout: u16,
}

/// How to print.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct FormatArgs {
    /// The output format. JSON is one object per line, with stable names.
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
    /// Short for --output json.
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

impl FormatArgs {
    pub(crate) fn format(self) -> Format {
        self.output.or_json(self.json)
    }
}

/// A list of endpoints, as one argument.
#[derive(Clone, Debug)]
struct Servers(Vec<Endpoint>);

impl FromStr for Servers {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        Endpoint::parse_list(text).map(Self)
    }
}

impl ClusterArgs {
    /// Brokers to begin with, and how to connect; without a login if users of the program log in themselves.
    ///
    /// # Errors
    /// What is wrong with an argument, a variable or a file, in one line.
    pub fn connection(&self, users_log_in: bool) -> Result<(Vec<Endpoint>, ClientSecurity), String> {
        let connection = || Ok((self.servers()?, self.security(users_log_in)?));
        connection().map_err(|failure: Failure| failure.message())
    }

    fn security(&self, users_log_in: bool) -> Result<ClientSecurity, Failure> {
        let path = self.command_config.clone();
        let path = path.or_else(|| {
            env::var_os("KLAMM_COMMAND_CONFIG").filter(|path| !path.is_empty()).map(PathBuf::from)
        });
        path.map_or_else(
            || Ok(ClientSecurity::default()),
            |path| properties::security_of(&path, users_log_in),
        )
    }

    /// The brokers to begin with: the first place that names some counts.
    fn servers(&self) -> Result<Vec<Endpoint>, Failure> {
        const VARIABLE: &str = "KLAMM_BOOTSTRAP_SERVER";
        let read = |text: &str, place: &str| {
            Endpoint::parse_list(text).map_err(|error| Failure::Usage {
                message: format!("{place}: {error}"),
                hint: "name brokers as HOST:PORT,...",
            })
        };
        if let Some(servers) = &self.bootstrap_server {
            return Ok(servers.0.clone());
        }
        if let Some(name) = &self.context {
            let contexts = Contexts::load()?;
            let servers = contexts.servers.get(name).ok_or_else(|| Failure::unknown_context(name))?;
            return read(servers, &format!("context {name}"));
        }
        if let Some(text) = env::var_os(VARIABLE).filter(|text| !text.is_empty()) {
            return read(&text.to_string_lossy(), VARIABLE);
        }
        let Contexts { servers, current } = Contexts::load()?;
        match current.and_then(|name| Some((servers.get(&name)?.clone(), name))) {
            Some((servers, name)) => read(&servers, &format!("context {name}")),
            None => Ok(vec![Endpoint { host: "127.0.0.1".to_owned(), port: 9092 }]),
        }
    }
}

impl ConnectArgs {
    /// For a tool that has its own options.
    pub(crate) fn of_servers(servers: Vec<Endpoint>, timeout: u16, command_config: Option<PathBuf>) -> Self {
        let cluster = ClusterArgs { bootstrap_server: Some(Servers(servers)), context: None, command_config };
        Self { cluster, timeout }
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(u64::from(self.timeout))
    }

    fn options(&self) -> Result<ClientOptions, Failure> {
        let standard = ClientOptions::default();
        Ok(ClientOptions {
            client_id: "klamm-cli".to_owned(),
            connect_timeout: standard.connect_timeout.min(self.timeout()),
            request_timeout: self.timeout(),
            operation_timeout: self.timeout(),
            security: self.cluster.security(false)?,
            ..standard
        })
    }

    /// Connects to the cluster once; `adjust` may change the options.
    pub(crate) async fn cluster(&self, adjust: impl FnOnce(&mut ClientOptions)) -> Result<Cluster, Failure> {
        let mut options = self.options()?;
        adjust(&mut options);
        let cluster = Cluster::new(self.cluster.servers()?, options);
        let deadline = Instant::now() + self.timeout();
        loop {
            match cluster.metadata(Some(&[])).await {
                Ok(_) => return Ok(cluster),
                // A busy broker gets the whole time-out.
                Err(ClientError::NoBroker { last })
                    if matches!(*last, ClientError::Timeout { .. }) && Instant::now() < deadline => {}
                // A person who mistyped an address should not wait for it to appear.
                Err(error) => return Err(error.into()),
            }
        }
    }

    pub(crate) async fn admin(&self) -> Result<Admin, Failure> {
        Ok(Admin::new(self.cluster(|_| {}).await?))
    }
}

/// The current time of this machine.
#[expect(clippy::disallowed_methods, reason = "the command line is where a person's clock is read")]
pub(crate) fn wall_clock() -> Timestamp {
    let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    Timestamp(since_1970.map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX)))
}

/// Runs an asynchronous command on this thread.
pub(crate) fn block_on<T, E: From<Failure>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let runtime = Builder::new_current_thread().enable_all().build().map_err(Failure::Runtime)?;
    runtime.block_on(work)
}

/// A runtime with `threads` threads, for work that fills them.
pub(crate) fn runtime(threads: usize) -> Result<Runtime, Failure> {
    Builder::new_multi_thread().worker_threads(threads).enable_all().build().map_err(Failure::Runtime)
}
