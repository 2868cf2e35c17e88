//! The names of Kafka's scripts that start or prepare a node: `kafka-server-start.sh` and `kafka-storage.sh`.

use std::ffi::OsString;
use std::fs::{File, create_dir_all};
use std::io::{self, Write};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};

use clap::Parser;
use klamm_node::{InitialControllers, NodeError, Sources, StorageReport};

use crate::args::ServerArgs;
use crate::{complain, server};

/// Runs the command of this name, with or without `.sh`; `None` if it is not one of Kafka's.
pub(crate) fn run(name: &str, arguments: &[OsString]) -> Option<ExitCode> {
    let name = name.strip_suffix(".sh").unwrap_or(name);
    match name {
        "kafka-server-start" => Some(start(arguments)),
        "kafka-storage" => Some(storage(arguments)),
        _ if name.starts_with("kafka-") => {
            complain(&format!("there is no {name} here yet; `klamm --help` shows what there is"));
            Some(ExitCode::FAILURE)
        }
        _ => None,
    }
}

/// Start a node with the settings of a file.
#[derive(Debug, clap::Parser)]
#[command(
    name = "kafka-server-start.sh",
    override_usage = "kafka-server-start.sh [-daemon] server.properties [--override property=value]*"
)]
struct StartArgs {
    /// Run in the background. The log goes to kafkaServer.out in $LOG_DIR, or in logs.
    #[arg(long)]
    daemon: bool,
    /// A file in the format of server.properties.
    #[arg(value_name = "server.properties")]
    file: PathBuf,
    /// A setting that wins over the file, as property=value.
    #[arg(long = "override", value_name = "property=value")]
    overrides: Vec<String>,
}

fn parse<P: Parser>(arguments: &[OsString]) -> Result<P, ExitCode> {
    let name = OsString::from(P::command().get_name());
    P::try_parse_from([name].iter().chain(arguments)).map_err(|error| {
        // If the output is closed, the exit code still shows the result.
        let _ = error.print();
        if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    })
}

fn start(arguments: &[OsString]) -> ExitCode {
    // Kafka's script has this one with one dash.
    let dashes =
        |argument: &OsString| if argument == "-daemon" { "--daemon".into() } else { argument.clone() };
    let arguments: Vec<OsString> = arguments.iter().map(dashes).collect();
    let args: StartArgs = match parse(&arguments) {
        Ok(args) => args,
        Err(exit) => return exit,
    };
    if args.daemon {
        return match start_apart(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                complain(&format!("cannot start in the background: {error}"));
                ExitCode::FAILURE
            }
        };
    }
    server(ServerArgs::of_file(args.file, args.overrides))
}

fn start_apart(args: &StartArgs) -> io::Result<()> {
    let dir = std::env::var_os("LOG_DIR").map_or_else(|| PathBuf::from("logs"), PathBuf::from);
    create_dir_all(&dir)?;
    let log = File::create(dir.join("kafkaServer.out"))?;
    let mut command = Command::new(std::env::current_exe()?);
    // On macOS, that path is the link with the name of the script.
    command.arg0("klamm").arg("server").arg(&args.file);
    for one in &args.overrides {
        command.arg("--override").arg(one);
    }
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0).spawn().map(drop)
}

/// Make ids, and write them into the directories of a node. A node does so by itself when it first starts.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-storage.sh", infer_long_args = true)]
enum StorageArgs {
    /// Print a random id for a cluster.
    RandomUuid,
    /// Write meta.properties into the directories of a node.
    Format(FormatArgs),
    /// Show the directories of a node.
    Info(InfoArgs),
}

#[derive(Debug, clap::Args)]
struct FormatArgs {
    /// The file with the node's settings.
    #[arg(long, short)]
    config: PathBuf,
    /// The id of the cluster.
    #[arg(long, short = 't', allow_hyphen_values = true)]
    cluster_id: String,
    /// Leave out directories that are formatted already.
    #[arg(long, short = 'g')]
    ignore_formatted: bool,
    /// Not supported: the setting klamm.bootstrap.scram takes the same text.
    #[arg(long, short = 'S')]
    add_scram: Vec<String>,
    #[command(flatten)]
    quorum: QuorumArgs,
    #[command(flatten)]
    idle: IdleArgs,
}

/// The first voters. These options have no effect if controller.quorum.voters is set.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
struct QuorumArgs {
    /// This controller is the only voter at first.
    #[arg(long, short)]
    standalone: bool,
    /// This controller is no voter until it is added to the quorum.
    #[arg(long, short = 'N')]
    no_initial_controllers: bool,
    /// The first voters, the same on all of them, with commas between them.
    #[arg(long, short = 'I', value_name = "id@host:port:directory")]
    initial_controllers: Option<String>,
}

impl QuorumArgs {
    fn chosen(&self) -> Option<InitialControllers> {
        let listed = self.initial_controllers.clone().map(InitialControllers::Listed);
        let standalone = self.standalone.then_some(InitialControllers::Standalone);
        listed.or(standalone).or(self.no_initial_controllers.then_some(InitialControllers::None))
    }
}

/// Accepted without effect: the cluster chooses its own feature level.
#[derive(Debug, clap::Args)]
struct IdleArgs {
    #[arg(long, short, hide = true)]
    release_version: Option<String>,
    #[arg(long, short, hide = true)]
    feature: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct InfoArgs {
    /// The file with the node's settings.
    #[arg(long, short)]
    config: PathBuf,
}

fn storage(arguments: &[OsString]) -> ExitCode {
    let args: StorageArgs = match parse(arguments) {
        Ok(args) => args,
        Err(exit) => return exit,
    };
    let outcome = match args {
        StorageArgs::RandomUuid => Ok(klamm_node::random_cluster_id()),
        StorageArgs::Format(args) => format(&args),
        StorageArgs::Info(args) => info(&args),
    };
    match outcome {
        Ok(text) => {
            // If stdout is closed, the exit code still shows the result.
            let _ = writeln!(io::stdout().lock(), "{text}");
            ExitCode::SUCCESS
        }
        Err(text) => {
            let _ = writeln!(io::stderr().lock(), "{text}");
            ExitCode::FAILURE
        }
    }
}

fn sources(config: &std::path::Path, cluster_id: Option<&str>) -> Sources {
    let overrides = cluster_id.map(|id| format!("klamm.cluster.id={id}"));
    Sources {
        file: Some(config.to_owned()),
        overrides: overrides.into_iter().collect(),
        ..Sources::default()
    }
}

fn describe(error: &NodeError) -> String {
    error.to_string()
}

fn format(args: &FormatArgs) -> Result<String, String> {
    if args.cluster_id.trim().is_empty() {
        return Err("--cluster-id is empty; `kafka-storage.sh random-uuid` prints a new id.".to_owned());
    }
    if !args.add_scram.is_empty() {
        return Err(format!(
            "--add-scram is not supported: set klamm.bootstrap.scram in {} to the same text, and the cluster creates the user at its first start.",
            args.config.display()
        ));
    }
    let sources = sources(&args.config, Some(&args.cluster_id));
    let before = StorageReport::look(&sources).map_err(|error| describe(&error))?;
    if let Some(dir) = before.formatted.first().filter(|_| !args.ignore_formatted) {
        let dir = dir.display();
        return Err(format!(
            "Log directory {dir} is already formatted. Use --ignore-formatted to ignore this directory and format the others."
        ));
    }
    let formatted = klamm_node::format_storage(&sources, args.quorum.chosen().as_ref());
    let formatted = formatted.map_err(|error| describe(&error))?;
    if formatted.is_empty() {
        return Ok("All of the log directories are already formatted.".to_owned());
    }
    let line = |dir: &PathBuf| {
        format!("Formatting data directory {} with cluster.id {}.", dir.display(), args.cluster_id)
    };
    Ok(formatted.iter().map(line).collect::<Vec<_>>().join("\n"))
}

fn info(args: &InfoArgs) -> Result<String, String> {
    let StorageReport { formatted, missing, cluster_id, node_id } =
        StorageReport::look(&sources(&args.config, None)).map_err(|error| describe(&error))?;
    let mut lines = vec!["Found log directories:".to_owned()];
    lines.extend(formatted.iter().chain(&missing).map(|dir| format!("  {}", dir.display())));
    lines.push(String::new());
    match cluster_id {
        Some(cluster_id) => {
            lines.push(format!("Found metadata: {{cluster.id={cluster_id}, node.id={node_id}, version=1}}"));
        }
        None => lines.push("Found problem:\n  no directory is formatted".to_owned()),
    }
    lines.push(String::new());
    if missing.is_empty() { Ok(lines.join("\n")) } else { Err(lines.join("\n")) }
}
