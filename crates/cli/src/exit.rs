//! Exit codes and error messages of commands.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

use klamm_cli_records::dump::DumpError;
use klamm_cli_records::{EncodeError, LineError, ReadError, SendError};
use klamm_client::{ApiError, ClientError, ProduceError};
use klamm_log::inspect::InspectError;
use klamm_perf::PerfError;
use klamm_protocol::ErrorCode;
use klamm_record::BuildError;
use klamm_registry::client::{DiscoveryError, ImportError, LISTENER_SETTING, RequestError};
use klamm_schema::RecordPlace;
use klamm_security::settings::FileError;
use klamm_types::{TopicName, TopicPartition};

use crate::output::say;

mod explanation;
mod hints;

pub(crate) use explanation::Explanation;
use explanation::meant_setting;
pub use explanation::without_error_numbers;

/// The exit codes of all commands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Exit {
    /// 0: done, and nothing is wrong.
    Done,
    /// 1: the cluster rejected the request, damage was found, or a file could not be read.
    Failed,
    /// 2: the command line is invalid.
    Usage,
    /// 3: no broker or schema registry answered.
    Unreachable,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        match exit {
            Exit::Done => Self::SUCCESS,
            Exit::Failed => Self::from(1),
            Exit::Usage => Self::from(2),
            Exit::Unreachable => Self::from(3),
        }
    }
}

/// Why a command stops.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// A file or directory could not be looked at.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// A broker returned an error, or none responded.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The same for the source of a mirror.
    #[error("the source: {0}")]
    Source(ClientError),
    /// The cluster rejected one item of several.
    #[error("{subject}: {error}")]
    Rejected {
        /// The topic, partition or other thing.
        subject: String,
        error: ApiError,
    },
    /// The leader of a partition returned an error.
    #[error("partition {partition}: {error}")]
    Partition { partition: TopicPartition, error: ClientError },
    /// Every other broker has a replica of the partition already.
    #[error("partition {partition} cannot be moved: every other broker has a replica of it")]
    NoPlace { partition: TopicPartition },
    /// A line is no record.
    #[error("line {number} {error}")]
    Line {
        /// Its number, from 1.
        number: u64,
        error: LineError,
    },
    /// A record did not arrive, or may not have.
    #[error("{place}: {error}")]
    Produce { place: Box<RecordPlace>, error: ProduceError },
    /// A key or value does not fit its schema.
    #[error(transparent)]
    Encode(EncodeError),
    /// The schema registry returned an error, or did not respond.
    #[error(transparent)]
    Registry(#[from] RequestError),
    #[error("cannot find the schema registry: {0}")]
    Discovery(#[from] DiscoveryError),
    #[error("the cluster has no schema registry, since no broker has the setting {LISTENER_SETTING}")]
    NoRegistry,
    #[error(transparent)]
    Import(#[from] ImportError),
    /// Standard input cannot be read.
    #[error("cannot read standard input: {0}")]
    Input(#[source] io::Error),
    /// A file of the command line cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
    /// A file with properties cannot be used.
    #[error(transparent)]
    Properties(#[from] FileError),
    /// The file of the contexts cannot be read or written.
    #[error("cannot use the contexts in {}: {source}", path.display())]
    Contexts { path: PathBuf, source: io::Error },
    /// The batch of a measurement cannot be built.
    #[error(transparent)]
    Batch(#[from] BuildError),
    /// The arguments contradict each other, or name something that does not exist.
    #[error("{message}")]
    Usage {
        message: String,
        /// What to do instead.
        hint: &'static str,
    },
    #[error("{resource} has no setting {name}")]
    UnknownSetting { resource: String, name: String },
    #[error("{name} is a group, not a topic")]
    GroupForTopic { name: TopicName },
    /// The cluster cannot do what was asked.
    #[error("{message}")]
    Impossible { message: String, hint: &'static str },
    /// The system has no threads or no event queue for the runtime.
    #[error("cannot start: {0}")]
    Runtime(#[source] io::Error),
    /// The output could not be written.
    #[error("cannot write the output: {0}")]
    Output(#[source] io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<DumpError> for Failure {
    fn from(error: DumpError) -> Self {
        match error {
            DumpError::Inspect(error) => Self::Inspect(error),
            DumpError::Output(error) => Self::Output(error),
        }
    }
}

impl From<PerfError> for Failure {
    fn from(error: PerfError) -> Self {
        match error {
            PerfError::Client(error) => Self::Client(error),
            PerfError::Batch(error) => Self::Batch(error),
            PerfError::Usage { message, hint } => Self::Usage { message: message.to_owned(), hint },
        }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        match error {
            SendError::Input(error) => Self::Input(error),
            SendError::Read(ReadError::Line { number, error }) => Self::Line { number, error },
            SendError::KafkaLine(message) => Self::Usage {
                message: format!("org.apache.kafka.common.KafkaException: {message}"),
                hint: "--reader-property says what a line is",
            },
            SendError::Read(ReadError::Encode(error)) => Self::Encode(error),
            SendError::Topic { topic, error } => Self::of_topic(&topic, error),
            SendError::Produce { place, error } => Self::Produce { place, error },
        }
    }
}

thread_local! {
    /// A command that fails for a thousand records gives their hint once.
    static LAST_HINT: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Prints a line with the cause of an error and a line with its fix, and returns its exit code.
pub(crate) fn complain(failure: &Failure) -> Exit {
    if !failure.is_broken_pipe() {
        let Explanation { cause, fix } = failure.explanation();
        say(&cause);
        if LAST_HINT.replace(fix.clone()) != fix && !fix.is_empty() {
            // If stderr is closed, the exit code still shows the result.
            let _ = writeln!(io::stderr(), "  hint: {fix}");
        }
    }
    failure.exit()
}

impl Failure {
    /// A request about this topic has failed.
    pub(crate) fn of_topic(name: &TopicName, error: ClientError) -> Self {
        match error {
            ClientError::Api(error) => Self::Rejected { subject: format!("topic {name}"), error },
            error => error.into(),
        }
    }

    /// There is no context of this name.
    pub(crate) fn unknown_context(name: &str) -> Self {
        let message = format!("there is no context {name}");
        Self::Usage {
            message,
            hint: "choose one of `klamm context list`, or make it with `klamm context set`",
        }
    }

    /// Whether stdout was closed by its reader, which is not an error.
    pub(crate) fn is_broken_pipe(&self) -> bool {
        matches!(self, Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe)
    }

    pub(crate) fn exit(&self) -> Exit {
        match self {
            _ if self.is_broken_pipe() => Exit::Done,
            Self::Client(error) | Self::Source(error) | Self::Partition { error, .. }
                if error.is_unreachable() =>
            {
                Exit::Unreachable
            }
            Self::Produce { error: ProduceError::TimedOut { last, .. }, .. } if last.is_unreachable() => {
                Exit::Unreachable
            }
            Self::Discovery(DiscoveryError::Settings(error)) if error.is_unreachable() => Exit::Unreachable,
            Self::Registry(error)
            | Self::Import(
                ImportError::Source(error) | ImportError::Target(error) | ImportError::Version { error, .. },
            ) if matches!(error, RequestError::Unreachable { .. }) => Exit::Unreachable,
            Self::Usage { .. }
            | Self::UnknownSetting { .. }
            | Self::GroupForTopic { .. }
            | Self::Client(ClientError::NoBootstrap) => Exit::Usage,
            Self::Output(_)
            | Self::Client(_)
            | Self::Source(_)
            | Self::Rejected { .. }
            | Self::Partition { .. }
            | Self::NoPlace { .. }
            | Self::Impossible { .. }
            | Self::Line { .. }
            | Self::Produce { .. }
            | Self::Encode(_)
            | Self::Registry(_)
            | Self::Discovery(_)
            | Self::NoRegistry
            | Self::Import(_)
            | Self::Input(_)
            | Self::File { .. }
            | Self::Properties(_)
            | Self::Contexts { .. }
            | Self::Batch(_)
            | Self::Runtime(_)
            | Self::Inspect(InspectError::Storage(_) | InspectError::Damaged(_)) => Exit::Failed,
            Self::Inspect(
                InspectError::IsDirectory { .. }
                | InspectError::NotDirectory { .. }
                | InspectError::UnknownKind { .. }
                | InspectError::EmptyDirectory { .. }
                | InspectError::NoLog { .. },
            ) => Exit::Usage,
        }
    }

    pub(crate) fn explanation(&self) -> Explanation {
        match self {
            Self::Client(error) | Self::Discovery(DiscoveryError::Settings(error)) => {
                Explanation::for_client(error)
            }
            Self::Source(error) => {
                Explanation { fix: self.hint().to_owned(), ..Explanation::for_client(error) }
                    .about("the source")
            }
            Self::Rejected { subject, error } => Explanation::for_api(subject, error),
            Self::Partition { partition, error } => {
                Explanation::for_client(error).about(&format!("partition {partition}"))
            }
            Self::Produce { place, error } => Explanation::for_produce(&place.to_string(), error),
            Self::Encode(error) => Explanation::for_encoding(error),
            Self::Registry(error) => Explanation::for_registry(error),
            Self::File { path, source } | Self::Properties(FileError::Read { path, source })
                if source.kind() == io::ErrorKind::NotFound =>
            {
                Explanation::new(format!("{} does not exist", path.display()), "check the path")
            }
            Self::UnknownSetting { resource, name } => {
                let meant = meant_setting(resource, name);
                Explanation::new(self.message(), meant.unwrap_or_else(|| self.hint().to_owned()))
            }
            Self::GroupForTopic { name } => Explanation::new(self.message(), format!("write group/{name}")),
            _ => Explanation::new(self.message(), self.hint()),
        }
    }

    /// The error with all its layers, as the commands with Kafka's names print it.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Inspect(InspectError::Storage(error)) => {
                let path = error.path.display();
                match error.source.kind() {
                    io::ErrorKind::NotFound => format!("{path} does not exist"),
                    io::ErrorKind::PermissionDenied => format!("{path} may not be read: permission denied"),
                    _ => error.to_string(),
                }
            }
            other => other.to_string(),
        }
    }

    /// What to try next.
    fn hint(&self) -> &'static str {
        match self {
            Self::Output(_) => "check that the output can be written, and that its disk is not full",
            Self::Runtime(_) => "check the limits of this user's processes and files",
            Self::Client(error) => hints::for_client(error),
            Self::Source(_) => {
                "check bootstrap.servers, security.protocol and the login in --mirror-config, and that user's ACLs"
            }
            Self::Rejected { subject, error } => hints::for_error_code(subject, error.code),
            Self::Partition { error, .. } => hints::for_client(error),
            Self::Impossible { hint, .. } => hint,
            Self::NoPlace { .. } => "add a broker, or keep fewer replicas (`klamm partition move`)",
            Self::Line { error: LineError::Schema { .. }, .. } => {
                "register the same schema here, encode the JSON anew with --schema or --key-schema, or name the \
                 registry of the topic's readers with --schema-registry; `topic consume --raw` copies ids unchecked"
            }
            Self::Line { .. } => "correct the line, or describe it with --format, --fields and --separator",
            Self::Produce { error, .. } => hints::for_produce(error),
            Self::Encode(error) => hints::for_encode(error),
            Self::Registry(error) => hints::for_registry(error),
            Self::Discovery(_) | Self::NoRegistry => "name a registry with --schema-registry",
            Self::Import(error) => hints::for_import(error),
            Self::Input(_) => "check the file or the command that it comes from",
            Self::File { .. } | Self::Properties(_) => "check the path and what is in the file",
            Self::Contexts { .. } => "correct or remove the file, or name brokers with --bootstrap-server",
            Self::Batch(_) => "choose smaller records or batches",
            Self::Usage { hint, .. } => hint,
            Self::GroupForTopic { .. } => "write group/NAME",
            Self::UnknownSetting { .. } => hints::for_code(ErrorCode::InvalidConfig),
            Self::Inspect(InspectError::Storage(error)) => match error.source.kind() {
                io::ErrorKind::NotFound => "check the path",
                io::ErrorKind::PermissionDenied => "run as the user that the broker runs as",
                io::ErrorKind::FileTooLarge => "no broker writes such a file",
                _ => "check the disk",
            },
            Self::Inspect(InspectError::Damaged(_)) => {
                "`klamm log verify` on its directory explains the corruption"
            }
            Self::Inspect(InspectError::IsDirectory { .. }) => {
                "name files in it, or check all of it with `klamm log verify`"
            }
            Self::Inspect(InspectError::NotDirectory { .. }) => {
                "name the directory of a partition or of all logs, or show the file with `klamm log dump`"
            }
            Self::Inspect(InspectError::UnknownKind { .. }) => {
                "give the file the name it had: *.log, *.index, *.timeindex, *.txnindex, *.snapshot, *.checkpoint, \
                 leader-epoch-checkpoint, partition.metadata, meta.properties and the like"
            }
            Self::Inspect(InspectError::EmptyDirectory { .. } | InspectError::NoLog { .. }) => {
                "name the directory of a partition (as orders-0) or of all logs (log.dirs)"
            }
        }
    }
}
