//! `klamm metadata` and `klamm quorum`, which work with the files of a node.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use klamm_node::{MetadataReport, MetadataToolError, NodeError, PasswordResetError, Sources};

use crate::{EXIT_CONFIGURATION, EXIT_FAILED, complain};

#[derive(Debug, Subcommand)]
pub(crate) enum MetadataCommand {
    /// Write the metadata of a broker, which may be running, or of a stopped controller to a file.
    Backup {
        #[command(flatten)]
        node: NodeArgs,
        /// The file to write, or - for standard output. It has password hashes and tokens, so only its owner may read it.
        #[arg(value_name = "BACKUP")]
        backup: PathBuf,
    },
    /// Set a user's password with this node's credentials instead of a user's. A majority of controllers must be up.
    ResetPassword {
        #[command(flatten)]
        node: NodeArgs,
        /// The user, which is created if it is missing.
        #[arg(value_name = "USER")]
        user: String,
        /// A file whose first line is the password. Default: standard input.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum QuorumCommand {
    /// Replace a lost quorum: make this stopped controller the first voter of a new one, with the newest metadata.
    Recover {
        #[command(flatten)]
        node: NodeArgs,
        /// A backup, or the file metadata-image of a broker; may be given more than once.
        #[arg(long, value_name = "FILE")]
        from: Vec<PathBuf>,
        /// The voters of the new quorum. Default: controller.quorum.voters.
        #[arg(long, value_name = "ID@HOST:PORT,...")]
        voters: Option<String>,
    },
    /// Set the metadata log of this stopped controller aside, so that it joins the quorum recovered on another node.
    Rejoin {
        #[command(flatten)]
        node: NodeArgs,
    },
}

/// The settings of the node, which are read as by `klamm server`.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeArgs {
    /// The node's settings, as for klamm server. KAFKA_* variables apply too. Default: the file in KLAMM_SERVER_CONFIG,
    /// which takes precedence over them.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A setting, as name=value; may be given more than once.
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// As for klamm server; the image's entry point gives it.
    #[arg(long, hide = true)]
    fallback_config: Option<PathBuf>,
}

impl NodeArgs {
    pub(crate) fn into_sources(self) -> Result<Sources, NodeError> {
        let variables = klamm_node::environment()?;
        // A command in a pod has the pod's variables, without the changes that the start script has made for its node.
        let of_pod = variables.iter().find(|(name, file)| name == "KLAMM_SERVER_CONFIG" && !file.is_empty());
        let of_pod = of_pod.filter(|_| self.config.is_none()).map(|(_, file)| PathBuf::from(file));
        let sources = Sources {
            file: self.config,
            fallback: self.fallback_config,
            variables,
            overrides: self.overrides,
            may_lack_files: false,
        };
        Ok(if of_pod.is_some() { Sources { file: of_pod, ..sources }.preferring_file()? } else { sources })
    }
}

pub(crate) fn metadata(command: MetadataCommand) -> ExitCode {
    match command {
        MetadataCommand::Backup { node, backup } if backup.as_os_str() == "-" => back_up_to_stdout(node),
        MetadataCommand::Backup { node, backup } => run(node, |sources| {
            let report = klamm_node::back_up_metadata(sources, Some(&backup))?;
            Ok(format!("wrote {}: {}", backup.display(), summary(&report)))
        }),
        MetadataCommand::ResetPassword { node, user, password_file } => {
            reset_password(node, &user, password_file.as_deref()).unwrap_or_else(|error| {
                error.to_string().lines().for_each(complain);
                let has_failed =
                    matches!(error, PasswordResetError::Controller(_) | PasswordResetError::Refused(_));
                ExitCode::from(if has_failed { EXIT_FAILED } else { EXIT_CONFIGURATION })
            })
        }
    }
}

fn back_up_to_stdout(node: NodeArgs) -> ExitCode {
    if io::stdout().is_terminal() {
        complain(
            "a terminal would corrupt the backup; redirect it to a file, and run kubectl or docker without -t",
        );
        return ExitCode::from(EXIT_CONFIGURATION);
    }
    run_reporting_to(&mut io::stderr(), node, |sources| {
        Ok(format!("wrote {}", summary(&klamm_node::back_up_metadata(sources, None)?)))
    })
}

fn reset_password(node: NodeArgs, user: &str, file: Option<&Path>) -> Result<ExitCode, PasswordResetError> {
    let unreadable = |error| PasswordResetError::Input(format!("cannot read the password: {error}"));
    let password = klamm_cli::first_line(file).map_err(unreadable)?;
    klamm_node::reset_password(&node.into_sources()?, user, &password)?;
    let _ = writeln!(io::stdout().lock(), "{user} can log in");
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn quorum(command: QuorumCommand) -> ExitCode {
    match command {
        QuorumCommand::Recover { node, from, voters } => recover(node, &from, voters),
        QuorumCommand::Rejoin { node } => run(node, |sources| {
            let done = match klamm_node::rejoin_quorum(sources)? {
                Some(kept) => format!("the former metadata log is kept as {}", kept.display()),
                None => "this node has no metadata log".to_owned(),
            };
            Ok(format!("{done}\nStart all voters. This one gets the metadata from the others."))
        }),
    }
}

fn recover(mut node: NodeArgs, from: &[PathBuf], voters: Option<String>) -> ExitCode {
    node.overrides.extend(voters.map(|voters| format!("controller.quorum.voters={voters}")));
    run(node, |sources| {
        let report = klamm_node::recover_quorum(sources, from)?;
        Ok(format!(
            "created a new quorum: {}\n\
             Brokers return newer metadata when they connect. What none of them has is lost: check the ACLs, since \
             revoked ones may be back. A shorter retention may be back too, and deletes at the start: if in \
             doubt, copy the log directories first.\n\
             Do not run this command on the other voters. Run `klamm quorum rejoin --config FILE` there, and start all nodes.\n\
             If the object store has newer backups, the cluster deletes nothing there and reports store-contested. \
             `klamm restore` then brings back more, if no broker has its disk.",
            summary(&report)
        ))
    })
}

fn run(node: NodeArgs, work: impl FnOnce(&Sources) -> Result<String, MetadataToolError>) -> ExitCode {
    run_reporting_to(&mut io::stdout(), node, work)
}

fn run_reporting_to(
    out: &mut impl io::Write,
    node: NodeArgs,
    work: impl FnOnce(&Sources) -> Result<String, MetadataToolError>,
) -> ExitCode {
    match node.into_sources().map_err(MetadataToolError::from).and_then(|sources| work(&sources)) {
        Ok(text) => {
            // If stdout is closed, the exit code still shows the result.
            let _ = writeln!(out, "{text}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            error.to_string().lines().for_each(complain);
            let is_configuration = matches!(
                error,
                MetadataToolError::Node(_) | MetadataToolError::NotVoter | MetadataToolError::NotController
            );
            ExitCode::from(if is_configuration { EXIT_CONFIGURATION } else { EXIT_FAILED })
        }
    }
}

fn summary(report: &MetadataReport) -> String {
    let MetadataReport { source, last_offset, topics, partitions, skipped } = report;
    let skipped = skipped.iter().map(|reason| format!("\nskipped {reason}")).collect::<Vec<_>>().concat();
    format!(
        "{topics} topics with {partitions} partitions, up to offset {last_offset} of {}{skipped}",
        source.display()
    )
}
