//! Replacements for Kafka's command-line tools, with the same names, options and output.
//!
//! Scripts and health checks that were written for Apache Kafka continue to work without Java. Options that
//! only affect Java are accepted and ignored.

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use klamm_client::ClientError;

use crate::exit::{Exit, Failure};

mod api_versions;
mod auto_create;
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
}

impl KafkaTool {
    /// The tool of this name, with or without `.sh`.
    #[must_use]
    pub fn of_program(name: &str) -> Option<Self> {
        Some(match name.strip_suffix(".sh").unwrap_or(name) {
            "kafka-topics" => Self::Topics,
            "kafka-configs" => Self::Configs,
            "kafka-console-producer" => Self::ConsoleProducer,
            "kafka-console-consumer" => Self::ConsoleConsumer,
            "kafka-consumer-groups" => Self::ConsumerGroups,
            "kafka-get-offsets" => Self::GetOffsets,
            "kafka-broker-api-versions" => Self::BrokerApiVersions,
            _ => return None,
        })
    }

    /// Runs it with the arguments after the program's name.
    #[must_use]
    pub fn run(self, arguments: &[OsString]) -> ExitCode {
        let mut stdout = io::BufWriter::new(io::stdout().lock());
        let ended = match self {
            _ if arguments.iter().any(|argument| argument == "--version") => version(&mut stdout),
            Self::Topics => topics::run(arguments, &mut stdout),
            Self::Configs => configs::run(arguments, &mut stdout),
            Self::ConsoleProducer => console_producer::run(arguments, &mut stdout),
            Self::ConsoleConsumer => console_consumer::run(arguments, &mut stdout),
            Self::ConsumerGroups => consumer_groups::run(arguments, &mut stdout),
            Self::GetOffsets => get_offsets::run(arguments, &mut stdout),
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

/// Scripts read the first word, so it is the version of the tools that these replace.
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
    let name = P::command().get_name().to_owned();
    P::try_parse_from([OsString::from(name)].iter().chain(arguments)).map_err(Ended::Usage)
}

#[cfg(test)]
mod tests {
    use super::*;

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
