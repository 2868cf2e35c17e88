//! The command line.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::{Parser, Subcommand};
use klamm_cli::AdminCommand;

use crate::connect::WorkerArgs;

/// A streaming platform that speaks Kafka's protocol.
#[derive(Debug, Parser)]
#[command(name = "klamm", version = env!("VERSION_WITH_COMMIT"), arg_required_else_help = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands of the program.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one")]
pub(crate) enum Command {
    /// Run a node: a broker, a controller, or both.
    Server(ServerArgs),
    /// Run a local development cluster. Its data persists between runs.
    Dev(DevArgs),
    /// Check whether a node on this machine is ready: exit code 0 if it is, 1 if not, 3 if it does not respond.
    Health(HealthArgs),
    /// Serve the web console for a Klamm or Apache Kafka cluster to browsers on this machine.
    Console(ConsoleArgs),
    /// Serve a schema registry for a Klamm or Apache Kafka cluster.
    Registry(crate::registry::RegistryArgs),
    /// Replicate another Kafka or Klamm cluster with the same offsets, for migration or disaster recovery.
    #[command(subcommand)]
    Mirror(klamm_cli::MirrorCommand),
    #[command(flatten)]
    Admin(AdminCommand),
    /// Back up the cluster metadata or reset a lost password; run this on a node.
    #[command(subcommand)]
    Metadata(crate::recovery::MetadataCommand),
    /// Recover a controller quorum that has lost its majority.
    #[command(subcommand)]
    Quorum(crate::recovery::QuorumCommand),
    /// Rebuild a lost cluster from its object store, on a stopped controller with empty directories.
    Restore(crate::restore::RestoreArgs),
    /// Print completions for a shell: klamm completion bash > /etc/bash_completion.d/klamm.
    Completion(CompletionArgs),
    /// Print the manual page, or write the pages of all commands into a directory.
    Man(ManArgs),
}

/// For which shell.
#[derive(Debug, clap::Args)]
pub(crate) struct CompletionArgs {
    /// The shell.
    pub(crate) shell: clap_complete::Shell,
}

/// The directory for the manual.
#[derive(Debug, clap::Args)]
pub(crate) struct ManArgs {
    /// The directory, such as /usr/local/share/man/man1.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// Settings are read from the file, then from `KAFKA_*` variables and `CLUSTER_ID` as for the Apache image, then from
/// `--override`; later ones take precedence.
#[derive(Debug, clap::Args)]
pub(crate) struct ServerArgs {
    /// A file in the format of Kafka's server.properties.
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// The same file, given as an option.
    #[arg(long, short, value_name = "FILE", conflicts_with = "file")]
    pub(crate) config: Option<PathBuf>,
    /// The file to use if no other file and no KAFKA_* variable is given; for container images.
    #[arg(long, value_name = "FILE")]
    pub(crate) fallback_config: Option<PathBuf>,
    /// Check the settings and exit without starting the node.
    #[arg(long)]
    pub(crate) check: bool,
    /// With --check: only list the object store, and write no object.
    #[arg(long, requires = "check")]
    pub(crate) read_only: bool,
    /// With --check: leave out key stores, secrets and the object store, whose files may not exist yet.
    #[arg(long, requires = "check")]
    pub(crate) without_files: bool,
    /// A setting, as name=value; may be given more than once.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    pub(crate) overrides: Vec<String>,
    /// Stop in order when standard input ends: for programs that start nodes.
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    /// Do not look at the environment: for programs that start nodes.
    #[arg(long, hide = true)]
    pub(crate) ignore_environment: bool,
}

impl ServerArgs {
    /// With the options of Kafka's script.
    pub(crate) fn of_file(file: PathBuf, overrides: Vec<String>) -> Self {
        Self {
            file: Some(file),
            config: None,
            fallback_config: None,
            check: false,
            read_only: false,
            without_files: false,
            overrides,
            stop_with_stdin: false,
            ignore_environment: false,
        }
    }
}

/// For health checks of containers and services.
#[derive(Debug, clap::Args)]
pub(crate) struct HealthArgs {
    /// The address of the node's admin listener (klamm.admin.listener). Default 127.0.0.1:9190, or [::1]:9190, or else
    /// all nodes of a running `klamm dev`.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) admin: Option<String>,
}

/// Which cluster to show, and where.
#[derive(Debug, clap::Args)]
pub(crate) struct ConsoleArgs {
    #[command(flatten)]
    pub(crate) cluster: klamm_cli::ClusterArgs,
    /// Require authentication as a cluster user. The cluster's ACLs then decide what each user may see and do.
    #[arg(long, group = "logins")]
    pub(crate) login: bool,
    /// Single sign-on: log in to the cluster with the token that an OAuth proxy puts into this HTTP header, such as
    /// X-Forwarded-Access-Token.
    #[arg(long, value_name = "NAME", group = "logins")]
    pub(crate) token_header: Option<String>,
    /// The claim of a token that names its user: the brokers' sasl.oauthbearer.sub.claim.name.
    #[arg(long, value_name = "NAME", default_value = "sub", requires = "token_header")]
    pub(crate) user_claim: String,
    /// The address at which the proxy ends its session, such as /oauth2/sign_out. Without it, there is no button to
    /// log out.
    #[arg(long, value_name = "URL", requires = "token_header")]
    pub(crate) logout_url: Option<String>,
    /// A Kafka client properties file with the console's own credentials, used to collect chart history from its
    /// start. Without it, each user's charts begin when they log in.
    #[arg(long, value_name = "FILE", requires = "logins")]
    pub(crate) charts_config: Option<PathBuf>,
    /// The name of the cluster on every page, such as production. Default: its id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) name: Option<String>,
    /// The colour of the cluster: red, orange, green, teal, blue, purple, pink or grey. Default: one that follows from
    /// the name, never red.
    #[arg(long, value_name = "COLOUR")]
    pub(crate) colour: Option<klamm_console::Colour>,
    #[command(flatten)]
    pub(crate) registry: klamm_cli::RegistryArgs,
    #[command(flatten)]
    pub(crate) connect: WorkerArgs,
    /// Append the changes of connectors, and the denied ones, to this file, one JSON object per line. The brokers
    /// record all other changes.
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log: Option<PathBuf>,
    /// The address to listen on.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:8080", value_parser = socket_address)]
    pub(crate) listen: SocketAddr,
    /// The address in the browser behind a reverse proxy, such as `https://ops.example.com/kafka`. The console accepts
    /// this host name and origin, and serves its pages under this path.
    #[arg(long, value_name = "URL")]
    pub(crate) public_url: Option<klamm_console::PublicUrl>,
    /// Listen on a non-loopback address without authentication: for a container whose port is published on
    /// 127.0.0.1 only. Everyone who can connect to the port can do everything.
    #[arg(long)]
    pub(crate) allow_remote: bool,
}

fn socket_address(text: &str) -> Result<SocketAddr, &'static str> {
    text.parse().map_err(|_| "write an IP address and a port, as in 127.0.0.1:8080")
}

/// A cluster of nodes that are broker and controller at once.
#[derive(Debug, clap::Args)]
pub(crate) struct DevArgs {
    /// The number of nodes, from 1 to 9. Default 3, or as many as the data directory has.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(crate) brokers: Option<u16>,
    /// The directory for the data of all nodes.
    #[arg(long, value_name = "DIR", default_value = "klamm-data")]
    pub(crate) data: PathBuf,
    /// The port of the first node; the other nodes use the following ports. Ports that are in use are skipped.
    #[arg(long, value_name = "P", default_value_t = 9092, value_parser = clap::value_parser!(u16).range(1..=60_000))]
    pub(crate) port: u16,
    /// A setting for all nodes, as in --set num.partitions=3; may be given more than once.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Vec<String>,
    /// Serve clients in containers too, at host.docker.internal:19092. On Linux, give the address of Docker's bridge:
    /// usually 172.17.0.1.
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, default_missing_value = "127.0.0.1")]
    #[arg(value_parser = crate::dev::containers::address)]
    pub(crate) containers: Option<IpAddr>,
    #[command(flatten)]
    pub(crate) connect: WorkerArgs,
    /// For tests: run one node with free ports and a temporary directory, print its addresses as a line of JSON, and
    /// remove everything when standard input ends.
    #[arg(long, conflicts_with_all = ["brokers", "data", "port", "containers", "connect"])]
    pub(crate) ephemeral: bool,
}
