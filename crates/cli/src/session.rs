//! The cluster that a command talks to.

pub(crate) mod contexts;
pub(crate) mod properties;
pub(crate) mod registry;
pub(crate) mod target;

use std::future::Future;
use std::net::TcpStream;
use std::path::PathBuf;
use std::pin::Pin;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_client::duration::seconds;
use klamm_client::{
    Admin, ClientError, ClientOptions, ClientSecurity, Cluster, NodeAddress, ParseAddressError,
};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};

use crate::dev_clusters;
use crate::exit::{Explanation, Failure};
use crate::output::Format;
use crate::output::say;
use crate::session::contexts::Contexts;
use crate::session::properties::ClientProperties;
use crate::session::target::{Source, Target};

/// The time between two attempts to reach a broker.
const CONNECT_INTERVAL: Duration = Duration::from_millis(100);
/// After this time a command says that it waits for a broker.
const QUIET_WAIT: Duration = Duration::from_secs(2);

/// Which cluster, and how to log in.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterArgs {
    /// Addresses of brokers, separated by commas; one reachable broker is enough. Default: KLAMM_BOOTSTRAP_SERVER or
    /// the selected context, else 127.0.0.1:9092.
    #[arg(long, visible_alias = "bootstrap", value_name = "HOST:PORT")]
    bootstrap_server: Option<Servers>,
    /// Use the brokers and the client properties of this context; `klamm context list` shows them.
    #[arg(long, value_name = "NAME", conflicts_with = "bootstrap_server")]
    context: Option<String>,
    /// A Kafka client properties file for TLS and authentication: security.protocol, sasl.* and ssl.*. Default: the
    /// file of --context, else KLAMM_COMMAND_CONFIG, else the file of the context in use.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Set by its first use, so that a `context use` in another terminal cannot redirect a confirmed command.
    #[arg(skip)]
    target: Arc<OnceLock<Target>>,
}

/// The cluster, and the timeout.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ConnectArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// How long to try before giving up, also if no broker listens yet: seconds, or a duration such as 2m.
    #[arg(long, default_value_t = 15, value_name = "DURATION", value_parser = seconds(1..=u16::MAX))]
    timeout: u16,
    /// Set by their first use. The file is read only once, since it may be a pipe.
    #[arg(skip)]
    options: Arc<OnceLock<ClientOptions>>,
    /// Whether a connection was attempted.
    #[arg(skip)]
    has_connected: Arc<AtomicBool>,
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
struct Servers(Vec<NodeAddress>);

impl FromStr for Servers {
    type Err = ParseAddressError;

    fn from_str(text: &str) -> Result<Self, ParseAddressError> {
        NodeAddress::parse_list(text).map(Self)
    }
}

impl ClusterArgs {
    /// The bootstrap brokers, and the settings for TLS and the login. `users_log_in` leaves out the login,
    /// for a program whose users log in with their own credentials.
    ///
    /// # Errors
    /// What is wrong with an argument, a variable or a file, in one line.
    pub fn connection(&self, users_log_in: bool) -> Result<(Vec<NodeAddress>, ClientSecurity), String> {
        let connection = || {
            let mut properties = self.properties()?;
            let security = properties.security(users_log_in)?;
            properties.unused().inspect(|unused| say(unused));
            Ok((self.servers()?, security))
        };
        connection().map_err(|failure: Failure| {
            let Explanation { cause, fix } = failure.explanation();
            if cause.contains("; ") { cause } else { format!("{cause}; {fix}") }
        })
    }

    /// For a program that serves although its cluster is down: says so if no brokers are named and none
    /// listens at the default address.
    pub fn warn_of_no_broker(&self) {
        if !self.target().is_ok_and(|target| target.source == Source::Default) {
            return;
        }
        let brokers = dev_clusters::default_brokers();
        let listens = |broker: &NodeAddress| TcpStream::connect((broker.host.as_str(), broker.port)).is_ok();
        if let Some(first) = brokers.first()
            && !brokers.iter().any(listens)
        {
            let Explanation { cause, fix } = Explanation::for_no_broker(first);
            say(&format!("{cause} yet; {fix}"));
        }
    }

    fn properties(&self) -> Result<ClientProperties, Failure> {
        let path = self.command_config.as_deref().or(self.target()?.command_config.as_deref());
        ClientProperties::read(path, &[])
    }

    fn servers(&self) -> Result<Vec<NodeAddress>, Failure> {
        self.target()?.brokers()
    }

    fn target(&self) -> Result<&Target, Failure> {
        if let Some(target) = self.target.get() {
            return Ok(target);
        }
        let target = match (&self.bootstrap_server, &self.context) {
            (Some(servers), _) => Target::of_option(&servers.0),
            (None, Some(name)) => Target::of_context(name)?,
            (None, None) => Target::of_environment(Contexts::load)?,
        };
        Ok(self.target.get_or_init(|| target))
    }
}

impl ConnectArgs {
    /// The cluster that this command talks to.
    pub(crate) fn target(&self) -> Result<&Target, Failure> {
        self.cluster.target()
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(u64::from(self.timeout))
    }

    fn options(&self) -> Result<&ClientOptions, Failure> {
        if let Some(options) = self.options.get() {
            return Ok(options);
        }
        let standard = ClientOptions::default();
        let mut properties = self.cluster.properties()?;
        let options = properties.connection(ClientOptions {
            client_id: "klamm-cli".to_owned(),
            connect_timeout: standard.connect_timeout.min(self.timeout()),
            request_timeout: self.timeout(),
            operation_timeout: self.timeout(),
            ..standard
        })?;
        properties.unused().inspect(|unused| say(unused));
        Ok(self.options.get_or_init(|| options))
    }

    /// Connects to the cluster; `adjust` may change the options. Only a command's first connection waits for a broker
    /// to start: a command that connects again and again must see at once that none listens.
    pub(crate) async fn cluster(&self, adjust: impl FnOnce(&mut ClientOptions)) -> Result<Cluster, Failure> {
        let mut options = self.options()?.clone();
        let is_first = !self.has_connected.swap(true, Ordering::Relaxed);
        let patience = if is_first { self.timeout() } else { Duration::ZERO };
        adjust(&mut options);
        let servers = self.cluster.servers()?;
        let first = servers.first().cloned();
        let cluster = Cluster::new(servers, options);
        let warn = |error: &ClientError| {
            say(&format!(
                "{}; still trying for up to {} s",
                Explanation::for_client(error).cause,
                self.timeout
            ));
            first.as_ref().and_then(dev_clusters::hint).inspect(|hint| say(hint));
        };
        wait_for_broker(&cluster, patience, warn).await?;
        Ok(cluster)
    }

    pub(crate) async fn admin(&self) -> Result<Admin, Failure> {
        Ok(Admin::new(self.cluster(|_| {}).await?))
    }
}

/// Tries for `patience` to reach a broker, and warns once if that takes long. A broker that is busy gets at least the
/// operation timeout. A failed login or TLS handshake is returned at once, since waiting does not help.
pub(crate) async fn wait_for_broker(
    cluster: &Cluster,
    patience: Duration,
    warn: impl FnOnce(&ClientError),
) -> Result<(), ClientError> {
    let started = Instant::now();
    let mut warn = Some(warn);
    loop {
        let Err(error) = cluster.metadata(Some(&[])).await else { return Ok(()) };
        let limit = match &error {
            ClientError::NoBroker { last } if matches!(**last, ClientError::Timeout { .. }) => {
                patience.max(cluster.options().operation_timeout)
            }
            _ if error.is_unreachable() && !error.is_tls_failure() => patience,
            _ => return Err(error),
        };
        let waited = started.elapsed();
        if waited >= limit {
            return Err(error);
        }
        if let Some(warn) = warn.take_if(|_| waited >= QUIET_WAIT) {
            warn(&error);
        }
        sleep(CONNECT_INTERVAL).await;
    }
}

/// Runs an asynchronous command on this thread.
pub(crate) fn block_on<T, E: From<Failure>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    // The type of the future is hidden, or the runtime's code would be compiled again for each command.
    let work: Pin<Box<dyn Future<Output = Result<T, E>> + '_>> = Box::pin(work);
    runtime()?.block_on(work)
}

fn runtime() -> Result<Runtime, Failure> {
    Builder::new_current_thread().enable_all().build().map_err(Failure::Runtime)
}
