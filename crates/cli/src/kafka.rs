//! Replacements for Kafka's command-line tools, with the same names, options and output.
//!
//! Scripts and health checks that were written for Apache Kafka continue to work without Java. Options that
//! only affect Java are accepted, with a warning if they stand for a property of the client.

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use klamm_client::ClientError;

use crate::exit::{Exit, Failure};

mod api_versions;
mod auto_create;
mod cluster;
mod configs;
mod connect;
mod console_consumer;
mod console_producer;
mod consumer_groups;
mod exceptions;
mod get_offsets;
mod java_order;
mod patterns;
mod properties;
mod topics;

/// One of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KafkaTool {
    /// `kafka-topics.sh`.
    Topics,
    /// `kafka-configs.sh`.
    Configs,
    /// `kafka-console-producer.sh`.
    ConsoleProducer,
    /// `kafka-console-consumer.sh`.
    ConsoleConsumer,
    /// `kafka-consumer-groups.sh`.
    ConsumerGroups,
    /// `kafka-get-offsets.sh`.
    GetOffsets,
    /// `kafka-broker-api-versions.sh`.
    BrokerApiVersions,
    /// `kafka-cluster.sh`.
    Cluster,
}

impl KafkaTool {
    /// The tool of this name, with or without `.sh`.
    pub fn of_program(name: &str) -> Option<Self> {
        Some(match name.strip_suffix(".sh").unwrap_or(name) {
            "kafka-topics" => Self::Topics,
            "kafka-configs" => Self::Configs,
            "kafka-console-producer" => Self::ConsoleProducer,
            "kafka-console-consumer" => Self::ConsoleConsumer,
            "kafka-consumer-groups" => Self::ConsumerGroups,
            "kafka-get-offsets" => Self::GetOffsets,
            "kafka-broker-api-versions" => Self::BrokerApiVersions,
            "kafka-cluster" => Self::Cluster,
            _ => return None,
        })
    }

    /// Runs it with the arguments after the program's name.
    pub fn run(self, arguments: &[OsString]) -> ExitCode {
        let mut stdout = io::BufWriter::new(io::stdout().lock());
        let ended = match self {
            _ if arguments.iter().any(|argument| argument == "--version" || argument == "-version") => {
                version(&mut stdout)
            }
            Self::Topics => topics::run(arguments, &mut stdout),
            Self::Configs => configs::run(arguments, &mut stdout),
            Self::ConsoleProducer => console_producer::run(arguments, &mut stdout),
            Self::ConsoleConsumer => console_consumer::run(arguments, &mut stdout),
            Self::ConsumerGroups => consumer_groups::run(arguments, &mut stdout),
            Self::GetOffsets => get_offsets::run(arguments, &mut stdout),
            Self::Cluster => cluster::run(arguments, &mut stdout),
            Self::BrokerApiVersions => api_versions::run(arguments, &mut stdout),
        };
        let flushed = stdout.flush();
        match ended
            .and_then(|code| flushed.map(|()| code).map_err(|error| Ended::from(Failure::Output(error))))
        {
            Ok(code) => code.into(),
            Err(ended) => ended.exit(),
        }
    }
}

/// Prints the version. Scripts read the first word, so that is the version of the Kafka tools that these
/// replace.
fn version(stdout: &mut impl Write) -> Result<Exit, Ended> {
    writeln!(stdout, "4.4.0 (Klamm {})", env!("CARGO_PKG_VERSION"))?;
    Ok(Exit::Done)
}

/// Why a tool stops.
#[derive(Debug)]
enum Ended {
    /// The arguments are invalid, or ask for help.
    Usage(clap::Error),
    /// Another reason, with the messages that Kafka's tool prints to stdout and stderr.
    Message { out: String, err: String },
    /// The reader of stdout has closed it.
    BrokenPipe,
}

impl Ended {
    /// An error message on standard error.
    fn err(text: impl Into<String>) -> Self {
        Self::Message { out: String::new(), err: text.into() }
    }

    /// An error message on standard output, as some of Kafka's tools print it.
    fn out(text: impl Into<String>) -> Self {
        Self::Message { out: text.into(), err: String::new() }
    }

    fn exit(self) -> ExitCode {
        match self {
            Self::Usage(error) => {
                // If the output is closed, the exit code still shows the result.
                let _ = error.print();
                if error.use_stderr() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
            }
            Self::Message { out, err } => {
                let print = |to: &mut dyn Write, text: &str| {
                    if text.is_empty() { Ok(()) } else { writeln!(to, "{text}") }
                };
                let _ = print(&mut io::stdout(), &out);
                let _ = print(&mut io::stderr(), &err);
                ExitCode::FAILURE
            }
            Self::BrokenPipe => ExitCode::SUCCESS,
        }
    }
}

impl From<Failure> for Ended {
    fn from(failure: Failure) -> Self {
        if failure.is_broken_pipe() { Self::BrokenPipe } else { Self::err(failure.message()) }
    }
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Self {
        Failure::Output(error).into()
    }
}

impl From<ClientError> for Ended {
    fn from(error: ClientError) -> Self {
        Failure::Client(error).into()
    }
}

/// Writes a line to standard error. A closed stream is not an error.
fn warn(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Reads the arguments of a tool.
fn parse<P: Parser>(arguments: &[OsString]) -> Result<P, Ended> {
    let mut command = P::command();
    command.build();
    let all = [OsString::from(command.get_name())].into_iter().chain(with_two_dashes(&command, arguments));
    P::try_parse_from(all).map_err(Ended::Usage)
}

/// Translates what the parser of Kafka's tools (JOpt Simple) also accepts: an option with one dash, such as `-list`,
/// and a value that starts with a dash, such as `--max-messages -1`.
fn with_two_dashes(command: &clap::Command, arguments: &[OsString]) -> Vec<OsString> {
    let mut translated = Vec::new();
    let mut rest = arguments.iter().peekable();
    while let Some(argument) = rest.next() {
        let Some((text, option)) = argument.to_str().and_then(|text| Some((text, option_of(command, text)?)))
        else {
            translated.push(argument.clone());
            continue;
        };
        let mut long = OsString::from(format!("--{}", text.trim_start_matches('-')));
        let needs_value =
            !text.contains('=') && option.get_num_args().is_some_and(|count| count.min_values() > 0);
        let is_value = |next: &&OsString| next.to_str().is_none_or(|next| option_of(command, next).is_none());
        if needs_value && let Some(value) = rest.next_if(is_value) {
            long.push("=");
            long.push(value);
        }
        translated.push(long);
    }
    translated
}

/// The option that an argument names in full, or else the first that it abbreviates.
fn option_of<'a>(command: &'a clap::Command, argument: &str) -> Option<&'a clap::Arg> {
    let name = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-'))?;
    let name = name.split('=').next().filter(|name| name.len() > 1)?;
    let find = |is_it: &dyn Fn(&str) -> bool| {
        command.get_arguments().find(|option| {
            option.get_long().into_iter().chain(option.get_all_aliases().unwrap_or_default()).any(is_it)
        })
    };
    find(&|long| long == name).or_else(|| find(&|long| long.starts_with(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Parser)]
    #[command(infer_long_args = true)]
    struct Sample {
        #[arg(long)]
        list: bool,
        #[arg(long, alias = "whitelist")]
        topic: Option<String>,
        #[arg(long)]
        max_messages: Option<i32>,
    }

    #[test]
    fn options_may_have_one_dash_and_values_may_start_with_one() {
        let read = |line: &str| parse::<Sample>(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        let expected = Sample { list: true, topic: Some("-a".to_owned()), max_messages: Some(-1) };
        for line in ["--list --topic -a --max-messages -1", "-max -1 -whitelist=-a -list"] {
            assert_eq!(read(line).unwrap(), expected, "{line}");
        }
        for line in ["--topic --list", "-lost", "--list -1"] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    #[test]
    fn tools_are_known_with_and_without_their_ending() {
        for name in ["kafka-topics", "kafka-topics.sh"] {
            assert_eq!(KafkaTool::of_program(name), Some(KafkaTool::Topics));
        }
        for name in ["klamm", "kafka-topics.bat", "kafka"] {
            assert_eq!(KafkaTool::of_program(name), None, "{name}");
        }
    }
}
