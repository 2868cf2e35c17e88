//! Words an error for a person: one sentence with the cause, and one with the fix.
//!
//! The `Display` of an error joins the text of each layer that has passed it on. Logs and the commands with Kafka's
//! names print that chain. Here only the innermost error counts, together with the object that it is about.

use std::io::{self, ErrorKind};

use klamm_cli_records::EncodeError;
use klamm_client::{ApiError, ClientError, NodeAddress, ProduceError};
use klamm_config::Table;
use klamm_protocol::{ErrorCode, FrameError};
use klamm_registry::client::RequestError;

use super::hints;
use crate::dev_clusters;

/// What a broker puts before a message that already says it.
const REDUNDANT_PREFIXES: [&str; 2] = ["invalid setting: ", "invalid topic name: "];
/// What a registry puts before the reasons why a schema is incompatible.
const DETAILS: &str = ", details: [";
/// The first bytes of a TLS alert: its content type and the major version.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Explanation {
    pub(crate) cause: String,
    pub(crate) fix: String,
}

impl Explanation {
    pub(super) fn new(cause: impl AsRef<str>, fix: impl Into<String>) -> Self {
        Self { cause: without_error_numbers(cause.as_ref().trim_end_matches('.')), fix: fix.into() }
    }

    /// Puts `subject` before the cause, unless the cause begins with it.
    pub(super) fn about(self, subject: &str) -> Self {
        let plain = |text: &str| text.replace('/', " ").replace('\'', "") + " ";
        if plain(&self.cause).starts_with(&plain(subject)) {
            return self;
        }
        Self { cause: format!("{subject}: {}", self.cause), ..self }
    }

    pub(crate) fn for_client(error: &ClientError) -> Self {
        match error {
            ClientError::NoBroker { last } => match &**last {
                ClientError::Connect { endpoint, source }
                    if source.kind() == ErrorKind::ConnectionRefused =>
                {
                    Self::for_no_broker(endpoint)
                }
                ClientError::Disconnected { endpoint, .. } if !last.is_tls_failure() => Self::new(
                    format!("{endpoint} has closed the connection without a response"),
                    "check that this port is for clients, and give its security.protocol and login in --command-config",
                ),
                last => Self::for_client(last),
            },
            ClientError::Connect { endpoint, source } if !error.is_tls_failure() => {
                Self::for_connection(endpoint, source)
            }
            ClientError::Frame { endpoint, source: FrameError::TooLong { len, .. } } => {
                Self::for_other_protocol(endpoint, *len)
            }
            ClientError::Api(error) => Self::for_api("", error),
            error => Self::new(error.to_string(), hints::for_client(error)),
        }
    }

    pub(crate) fn for_no_broker(endpoint: &NodeAddress) -> Self {
        let fix = dev_clusters::hint(endpoint).unwrap_or_else(|| hints::START_A_BROKER.to_owned());
        Self::new(format!("no broker listens at {endpoint}"), fix)
    }

    fn for_connection(endpoint: &NodeAddress, source: &io::Error) -> Self {
        // The standard library has no stable kind for a failed look-up.
        if source.to_string().starts_with("failed to lookup address") {
            let fix = "check the name in --bootstrap-server, and in the brokers' advertised.listeners";
            return Self::new(format!("the host {} is unknown", endpoint.host), fix);
        }
        if source.kind() == ErrorKind::UnexpectedEof {
            let fix = "if this port has no TLS, correct security.protocol in --command-config";
            return Self::new(format!("{endpoint} has closed the connection during the TLS handshake"), fix);
        }
        let fix = "check that a broker runs there, and that this machine can reach the address";
        Self::new(format!("cannot connect to {endpoint}: {source}"), fix)
    }

    /// `len` is the first four bytes of a response, which the client has taken for a length.
    fn for_other_protocol(endpoint: &NodeAddress, len: usize) -> Self {
        let first_bytes = u32::try_from(len).unwrap_or(0).to_be_bytes();
        if first_bytes.starts_with(&TLS_ALERT) {
            let fix = "give --command-config a file with security.protocol=SSL or SASL_SSL";
            return Self::new(format!("{endpoint} requires TLS"), fix);
        }
        let found = if &first_bytes == b"HTTP" {
            "is a web server, not a broker"
        } else {
            "does not respond as a broker"
        };
        Self::new(format!("{endpoint} {found}"), "give --bootstrap-server a broker's port, such as 9092")
    }

    /// Kafka's name of the error comes last, since only a search or a script needs it. `subject` may be empty.
    pub(super) fn for_api(subject: &str, error: &ApiError) -> Self {
        let text = error.text().trim_end_matches('.');
        let text = REDUNDANT_PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(text);
        let hint = hints::for_error_code(subject, error.code);
        let topic = subject.strip_prefix("topic").and_then(|rest| rest.strip_prefix([' ', '/']));
        let explained = match (error.code, topic) {
            (ErrorCode::UnknownTopicOrPartition, Some(topic)) if !names_partition(error) => {
                Self::new(format!("topic {topic} does not exist"), hint)
            }
            (ErrorCode::IllegalSaslState, _) => Self::new("this port takes no login", hint),
            (ErrorCode::InvalidConfig, _) => Self::for_setting(subject, text, hint),
            _ => Self::new(with_small_initial(text), hint),
        };
        let Self { cause, fix } = if subject.is_empty() { explained } else { explained.about(subject) };
        Self { cause: format!("{cause} ({})", error.code), fix }
    }

    /// A broker's message has the valid values of a setting, and our tables have its right name.
    fn for_setting(subject: &str, text: &str, hint: &str) -> Self {
        if let Some((cause, valid)) = text.split_once(": it must be ") {
            let limits = if subject.starts_with("group") { limits_of_group_setting(cause) } else { None };
            return Self::new(cause, format!("it must be {valid}{}", limits.unwrap_or_default()));
        }
        let meant = text.strip_prefix("unknown setting ").and_then(|name| meant_setting(subject, name));
        Self::new(with_small_initial(text), meant.unwrap_or_else(|| hint.to_owned()))
    }

    pub(super) fn for_produce(place: &str, error: &ProduceError) -> Self {
        let (partition, explained) = match error {
            ProduceError::Rejected { partition, error } => (partition, Self::for_api("", error)),
            ProduceError::Client { partition, error } => (partition, Self::for_client(error)),
            ProduceError::TimedOut { partition, last } => {
                let cause = format!("not delivered in time: {}", Self::for_client(last).cause);
                (partition, Self::new(cause, hints::for_produce(error)))
            }
            ProduceError::Behind { .. } | ProduceError::Build { .. } | ProduceError::Closed => {
                return Self::new(error.to_string(), hints::for_produce(error)).about(place);
            }
        };
        explained.about(&format!("{place} for {partition}"))
    }

    pub(super) fn for_encoding(error: &EncodeError) -> Self {
        if let EncodeError::Mismatch { place, part, reason } = error
            && let Some((_, flaw)) = reason.to_string().split_once("not JSON: ")
        {
            let fix = r#"write it as JSON, with double quotes, as in '{"item": "tea"}'"#;
            return Self::new(format!("the {part} of {place} is not JSON: {flaw}"), fix);
        }
        Self::new(error.to_string(), hints::for_encode(error))
    }

    pub(super) fn for_registry(error: &RequestError) -> Self {
        let cause = match error {
            RequestError::Rejected { status: 401, message, .. } if message.starts_with("Unauthorized") => {
                "the schema registry needs a valid login (Unauthorized)".to_owned()
            }
            // The reasons get a line of their own, as in `klamm schema check`.
            RequestError::Rejected { status: 409, message, .. } if message.contains(DETAILS) => {
                with_small_initial(message.trim_end_matches(']')).replacen(DETAILS, ":\n  ", 1)
            }
            RequestError::Rejected { status: 404 | 409 | 422, code: 1.., message } => {
                with_small_initial(message)
            }
            // The HTTP library puts the kind of an error before its text.
            error => error.to_string().replace(": io: ", ": "),
        };
        Self::new(cause, hints::for_registry(error))
    }
}

/// The hint for a misspelt setting of `subject`, such as `topic orders`, if a known name is close to it.
pub(super) fn meant_setting(subject: &str, name: &str) -> Option<String> {
    let table = match subject.split([' ', '/']).next()? {
        "topic" => Table::Topic,
        "group" => Table::Group,
        "client-metrics" => Table::ClientMetrics,
        _ => Table::Server,
    };
    table.nearest(name).filter(|meant| *meant != name).map(|meant| format!("did you mean {meant}?"))
}

/// Names the brokers' settings that limit the group's setting in `cause`, as the end of a hint.
fn limits_of_group_setting(cause: &str) -> Option<String> {
    cause.split([' ', '=']).find_map(|word| {
        let (kind, rest) = word.split_once('.')?;
        let min = Table::Server.find(&format!("group.{kind}.min.{rest}"))?.name;
        let max = Table::Server.find(&format!("group.{kind}.max.{rest}"))?.name;
        Some(format!("; the brokers' settings {min} and {max} limit it"))
    })
}

/// Whether the broker says that a partition is missing, so that its topic may exist.
fn names_partition(error: &ApiError) -> bool {
    error.message.as_ref().is_some_and(|text| text.contains("partition") && !text.contains("topic-partition"))
}

/// Kafka's messages are sentences of their own. A name in capitals stays as it is.
fn with_small_initial(text: &str) -> String {
    let mut letters = text.chars();
    match (letters.next(), letters.clone().next()) {
        (Some(first), Some(second)) if second.is_lowercase() => first.to_lowercase().chain(letters).collect(),
        _ => text.to_owned(),
    }
}

/// Removes each ` (os error 2)`, which only repeats the words before it.
pub fn without_error_numbers(text: &str) -> String {
    let mut parts = text.split(" (os error ");
    let first = parts.next().unwrap_or_default();
    let others = parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest));
    [first].into_iter().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn cause(subject: &str, code: ErrorCode, message: &str) -> String {
        Explanation::for_api(subject, &ApiError { code, message: Some(message.to_owned()) }).cause
    }

    #[test]
    fn a_subject_is_named_once() {
        let missing = ErrorCode::GroupIdNotFound;
        assert_eq!(cause("group g", missing, "Group g not found."), "group g not found (GROUP_ID_NOT_FOUND)");
        assert_eq!(
            cause("group g", missing, "Group go is gone"),
            "group g: group go is gone (GROUP_ID_NOT_FOUND)"
        );
        let unknown = ErrorCode::UnknownTopicOrPartition;
        assert!(
            cause("topic/t", unknown, "the topic does not exist").starts_with("topic t does not exist (")
        );
        assert!(
            cause("topic t", unknown, "the partition does not exist").starts_with("topic t: the partition")
        );
    }

    #[test]
    fn only_the_innermost_error_of_a_connection_is_shown() {
        let endpoint = NodeAddress::new("host", 1);
        let failed = |source| ClientError::NoBroker {
            last: Box::new(ClientError::Connect { endpoint: endpoint.clone(), source: Arc::new(source) }),
        };
        for (source, expected) in [
            (ErrorKind::ConnectionRefused.into(), "no broker listens at host:1"),
            (io::Error::other("failed to lookup address information: x"), "the host host is unknown"),
            (io::Error::other("No route (os error 113)"), "cannot connect to host:1: No route"),
            (ErrorKind::UnexpectedEof.into(), "host:1 has closed the connection during the TLS handshake"),
        ] {
            assert_eq!(Explanation::for_client(&failed(source)).cause, expected);
        }
        assert_eq!(Explanation::for_other_protocol(&endpoint, 0x1503_0300).cause, "host:1 requires TLS");
    }
}
