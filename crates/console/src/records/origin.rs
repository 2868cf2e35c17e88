//! Recognises a dead letter by its headers, and finds the record that it stands for.

use klamm_client::replay::RecordAddress;
use klamm_schema::Header;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

/// The most characters that are shown of a name or a cause.
const TEXT_CHARS_MAX: usize = 300;

/// The headers with which a program marks its dead letters.
struct Convention {
    writer: &'static str,
    /// What precedes `topic`, `partition` and `offset` in the names of the headers.
    prefix: &'static str,
    /// Whether the partition and the offset are big-endian integers instead of digits.
    is_binary: bool,
    /// The header that names the group or the connector which gave up.
    reader: Option<&'static str>,
    cause: &'static str,
}

/// The names come from Connect's `DeadLetterQueueReporter`, from `ExceptionHandlerUtils` of Streams, and from
/// Spring's `DeadLetterPublishingRecoverer`, its retry topics and Spring Cloud Stream's Kafka binder.
const CONVENTIONS: [Convention; 6] = [
    Convention {
        writer: "share group",
        prefix: "__dlq.errors.",
        is_binary: false,
        reader: Some("__dlq.errors.group"),
        cause: "__dlq.errors.message",
    },
    Convention {
        writer: "Kafka Connect",
        prefix: "__connect.errors.",
        is_binary: false,
        reader: Some("__connect.errors.connector.name"),
        cause: "__connect.errors.exception.message",
    },
    Convention {
        writer: "Kafka Streams",
        prefix: "__streams.errors.",
        is_binary: false,
        reader: None,
        cause: "__streams.errors.message",
    },
    Convention {
        writer: "Spring",
        prefix: "kafka_dlt-original-",
        is_binary: true,
        reader: Some("kafka_dlt-original-consumer-group"),
        cause: "kafka_dlt-exception-message",
    },
    Convention {
        writer: "Spring",
        prefix: "kafka_original-",
        is_binary: true,
        reader: Some("kafka_dlt-original-consumer-group"),
        cause: "kafka_exception-message",
    },
    Convention {
        writer: "Spring Cloud Stream",
        prefix: "x-original-",
        is_binary: true,
        reader: None,
        cause: "x-exception-message",
    },
];

/// What a dead letter says about its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) record: RecordAddress,
    pub(crate) writer: &'static str,
    pub(crate) reader: Option<String>,
    pub(crate) cause: Option<String>,
}

impl Origin {
    /// Reads the headers of a dead letter. A letter that has failed again gets new headers behind its old
    /// ones, so the last ones apply.
    pub(crate) fn of(headers: &[Header]) -> Option<Self> {
        let convention = headers.iter().rev().find_map(|(name, _)| {
            let prefix = name.strip_suffix(b"topic")?;
            CONVENTIONS.iter().find(|convention| convention.prefix.as_bytes() == prefix)
        })?;
        let last = |name: &str| headers.iter().rfind(|(key, _)| key == name.as_bytes())?.1.as_deref();
        let place = |name: &str| last(&format!("{}{name}", convention.prefix));
        let number = |name: &str| -> Option<i64> {
            let bytes = place(name)?;
            let binary = super::decode::integer(bytes).filter(|_| convention.is_binary);
            binary.or_else(|| str::from_utf8(bytes).ok()?.parse().ok()).filter(|number| *number >= 0)
        };
        let text =
            |name: &str| Some(String::from_utf8_lossy(last(name)?).chars().take(TEXT_CHARS_MAX).collect());
        let topic = TopicName::new(str::from_utf8(place("topic")?).ok()?).ok()?;
        let partition = TopicPartition::new(topic, PartitionId(number("partition")?.try_into().ok()?));
        Some(Self {
            record: RecordAddress { partition, offset: Offset(number("offset")?) },
            writer: convention.writer,
            reader: convention.reader.and_then(text),
            cause: text(convention.cause),
        })
    }

    /// The page of the record. The letters of topic names need no encoding.
    pub(crate) fn link(&self) -> String {
        let RecordAddress { partition, offset } = &self.record;
        format!("/topics/{}/record?p={}&o={offset}", partition.topic, partition.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::fixtures::record;

    fn origin(marks: &[(&str, [&[u8]; 3])]) -> Option<Origin> {
        let headers = marks.iter().flat_map(|(prefix, values)| {
            ["topic", "partition", "offset"].map(|name| format!("{prefix}{name}")).into_iter().zip(*values)
        });
        let headers: Vec<_> = headers.collect();
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        Origin::of(&record(None, None, &headers).headers)
    }

    #[test]
    fn each_convention_names_its_record() {
        let digits: [&[u8]; 3] = [b"jobs", b"1000", b"12345678"];
        let binary: [&[u8]; 3] = [b"jobs", &1_000_i32.to_be_bytes(), &12_345_678_i64.to_be_bytes()];
        for mark in [
            ("__dlq.errors.", digits),
            ("__connect.errors.", digits),
            ("__streams.errors.", digits),
            ("kafka_dlt-original-", binary),
            ("kafka_original-", binary),
            ("x-original-", binary),
        ] {
            assert_eq!(
                origin(&[mark]).unwrap().link(),
                "/topics/jobs/record?p=1000&o=12345678",
                "{}",
                mark.0
            );
        }
    }

    #[test]
    fn the_last_failure_counts_and_a_damaged_mark_is_no_link() {
        let first = ("__connect.errors.", [&b"jobs"[..], b"0", b"1"]);
        let second = origin(&[first, ("__dlq.errors.", [b"retries", b"2", b"3"])]).unwrap();
        assert_eq!((second.record.to_string().as_str(), second.writer), ("retries-2:3", "share group"));
        // Streams writes -1 for a failure outside of a record, such as in a punctuation.
        for values in [[&b"jobs"[..], b"-1", b"-1"], [b"../x?", b"0", b"1"], [b"jobs", b"0", b"many"]] {
            assert_eq!(origin(&[("__streams.errors.", values)]), None);
        }
    }
}
