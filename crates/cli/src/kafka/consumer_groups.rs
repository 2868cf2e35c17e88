//! `kafka-consumer-groups.sh`.

use std::ffi::OsString;
use std::io::{self, Write};

use klamm_client::{Admin, ClientError};

use super::connect::Connect;
use super::exceptions::exception;
use super::{Ended, parse};
use crate::commands::group::target::TargetArgs;
use crate::exit::Exit;
use crate::output::columns::Columns;
use crate::session::block_on;

mod describe;
mod offsets_file;
mod reset;

/// List, describe and delete consumer groups, and reset their offsets.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-consumer-groups.sh", infer_long_args = true)]
#[command(group = clap::ArgGroup::new("action").required(true).args(["list", "describe", "delete", "delete_offsets", "reset_offsets"]))]
struct Args {
    #[command(flatten)]
    connect: Connect,
    /// List all consumer groups.
    #[arg(long)]
    list: bool,
    /// Describe consumer groups, and how far they are behind.
    #[arg(long)]
    describe: bool,
    /// Delete consumer groups.
    #[arg(long)]
    delete: bool,
    /// Delete offsets of a consumer group.
    #[arg(long)]
    delete_offsets: bool,
    /// Reset offsets of a consumer group without members.
    #[arg(long)]
    reset_offsets: bool,
    /// The group; may be given more than once.
    #[arg(long, required_unless_present_any = ["list", "all_groups"])]
    group: Vec<String>,
    /// All groups.
    #[arg(long)]
    all_groups: bool,
    /// A topic, or some of its partitions as topic:0,1.
    #[arg(long)]
    topic: Vec<String>,
    /// All topics for which the group has offsets.
    #[arg(long)]
    all_topics: bool,
    /// Show members.
    #[arg(long)]
    members: bool,
    /// Show offsets, as is the default.
    #[arg(long)]
    offsets: bool,
    /// With --describe, also show epochs and the partitions of each member.
    #[arg(long)]
    verbose: bool,
    /// How many milliseconds to try before giving up.
    #[arg(long)]
    timeout: Option<u64>,
    /// Show states; with --list only groups in one of these.
    #[arg(long, num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Show types; with --list only groups of one of these.
    #[arg(long = "type", num_args = 0..=1, default_missing_value = "")]
    kind: Option<String>,
    #[command(flatten)]
    reset: ResetArgs,
}

/// Where --reset-offsets goes.
#[derive(Debug, clap::Args)]
struct ResetArgs {
    #[command(flatten)]
    target: Option<TargetArgs>,
    /// Offsets from a file with lines as topic,partition,offset; for several groups, with the group first.
    #[arg(long)]
    from_file: Option<std::path::PathBuf>,
    /// Make the change.
    #[arg(long)]
    execute: bool,
    /// Only show the change.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Print the new offsets as lines for --from-file.
    #[arg(long)]
    export: bool,
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    block_on(async {
        let mut properties = args.connect.properties(&[])?;
        if let Some(millis) = args.timeout {
            properties.set("default.api.timeout.ms", &millis.to_string());
        }
        let admin = args.connect.admin_with(properties).await?;
        let outcome = if args.list {
            list(&args, &admin, stdout).await
        } else if args.describe {
            describe::run(&args, &admin, stdout).await
        } else if args.delete {
            delete(&args.groups(&admin).await?, &admin, stdout).await
        } else if args.reset_offsets {
            reset::run(&args, &admin, stdout).await
        } else {
            delete_offsets(&args, &admin, stdout).await
        };
        match outcome {
            Err(Stop::Client(error @ ClientError::Api(_))) => {
                // Kafka's tool prints this error to stdout, and exits with 0.
                writeln!(
                    stdout,
                    "\nError: Executing consumer group command failed due to {}",
                    exception(&error)
                )?;
                Ok(Exit::Done)
            }
            Err(Stop::Client(error)) => Err(error.into()),
            Err(Stop::Ended(ended)) => Err(ended),
            Ok(()) => Ok(Exit::Done),
        }
    })
}

/// Why an action ends early.
#[derive(derive_more::From)]
enum Stop {
    #[from]
    Client(ClientError),
    Ended(Ended),
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Ended(error.into())
    }
}

impl From<crate::exit::Failure> for Stop {
    fn from(failure: crate::exit::Failure) -> Self {
        match failure {
            crate::exit::Failure::Client(error) => Self::Client(error),
            failure => Self::Ended(failure.into()),
        }
    }
}

impl Args {
    async fn groups(&self, admin: &Admin) -> Result<Vec<String>, ClientError> {
        if !self.all_groups {
            return Ok(self.group.clone());
        }
        Ok(consumer_groups(admin).await?.into_iter().map(|group| group.group).collect())
    }
}

/// Share groups and Streams groups have tools of their own.
async fn consumer_groups(admin: &Admin) -> Result<Vec<klamm_client::GroupSummary>, ClientError> {
    let mut groups = admin.list_groups().await?;
    groups.retain(|group| !matches!(group.kind.as_str(), "share" | "streams"));
    Ok(groups)
}

fn wanted(filter: Option<&str>, value: &str) -> bool {
    filter.is_none_or(|filter| {
        filter.is_empty() || filter.split(',').any(|one| one.trim().eq_ignore_ascii_case(value))
    })
}

async fn list(args: &Args, admin: &Admin, stdout: &mut impl Write) -> Result<(), Stop> {
    let mut groups = consumer_groups(admin).await?;
    groups.retain(|group| {
        wanted(args.state.as_deref(), &group.state) && wanted(args.kind.as_deref(), &group.kind)
    });
    let kind = |kind: &str| {
        let (first, rest) = kind.split_at_checked(1).unwrap_or(("", kind));
        first.to_uppercase() + rest
    };
    match (&args.state, &args.kind) {
        (None, None) => groups.iter().try_for_each(|group| writeln!(stdout, "{}", group.group))?,
        (Some(_), None) => {
            let mut columns = Columns::new(["GROUP", "STATE"]);
            groups.iter().for_each(|group| columns.row([group.group.clone(), group.state.clone()]));
            columns.print(stdout)?;
        }
        (None, Some(_)) => {
            let mut columns = Columns::new(["GROUP", "TYPE"]);
            groups.iter().for_each(|group| columns.row([group.group.clone(), kind(&group.kind)]));
            columns.print(stdout)?;
        }
        (Some(_), Some(_)) => {
            let mut columns = Columns::new(["GROUP", "TYPE", "STATE"]);
            for group in &groups {
                columns.row([group.group.clone(), kind(&group.kind), group.state.clone()]);
            }
            columns.print(stdout)?;
        }
    }
    Ok(())
}

async fn delete(groups: &[String], admin: &Admin, stdout: &mut impl Write) -> Result<(), Stop> {
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    for group in groups {
        match admin.delete_group(group).await {
            Ok(()) => deleted.push(format!("'{group}'")),
            Err(error @ ClientError::Api(_)) => failed.push((group, error)),
            Err(error) => return Err(error.into()),
        }
    }
    if failed.is_empty() {
        let deleted = deleted.join(", ");
        writeln!(stdout, "Deletion of requested consumer groups ({deleted}) was successful.")?;
        return Ok(());
    }
    writeln!(stdout, "\nError: Deletion of some consumer groups failed:")?;
    for (group, error) in failed {
        writeln!(stdout, "* Group '{group}' could not be deleted due to: {}", exception(&error))?;
    }
    if !deleted.is_empty() {
        let deleted = deleted.join(", ");
        writeln!(stdout, "\nThese consumer groups were deleted successfully: {deleted}")?;
    }
    Ok(())
}

async fn delete_offsets(args: &Args, admin: &Admin, stdout: &mut impl Write) -> Result<(), Stop> {
    let [group] = args.group.as_slice() else { return Err(Stop::Ended(Ended::err("--group is missing"))) };
    let mut columns = Columns::new(["TOPIC", "PARTITION", "STATUS"]);
    for selection in reset::selections(&args.topic)? {
        let partitions = match selection.partitions_in(admin).await {
            Ok(partitions) => partitions,
            Err(error @ ClientError::Api(_)) => {
                let status = format!("Error: {}", exception(&error));
                columns.row([selection.topic.to_string(), "-".to_owned(), status]);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        for (at, outcome) in admin.delete_committed_offsets(group, &partitions).await? {
            let failed = |error| format!("Error: {}", exception(&ClientError::Api(error)));
            let status = outcome.map_or_else(failed, |()| "Successful".to_owned());
            columns.row([at.topic.to_string(), at.partition.0.to_string(), status]);
        }
    }
    writeln!(stdout, "Request succeeded for deleting offsets from group {group}.\n")?;
    Ok(columns.print(stdout)?)
}
