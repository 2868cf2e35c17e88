//! How `kafka-console-consumer.sh` prints a record.

use std::io::{self, Write};

use klamm_client::ConsumedRecord;
use klamm_protocol::DecodeError;
use klamm_record::TimestampType;
use klamm_types::Offset;

use super::coordinator_records::RecordKind;
use crate::kafka::Ended;
use crate::kafka::properties::{value, warn_of_unknown};

/// The properties of the default formatter.
const PROPERTIES: [&str; 14] = [
    "print.timestamp",
    "print.partition",
    "print.offset",
    "print.delivery",
    "print.epoch",
    "print.headers",
    "print.key",
    "print.value",
    "key.separator",
    "line.separator",
    "headers.separator",
    "null.literal",
    "key.deserializer",
    "value.deserializer",
];

/// What `--formatter` selects.
#[derive(Debug)]
pub(super) enum Formatter {
    Fields(Fields),
    Coordinator(RecordKind),
    Nothing,
}

impl Formatter {
    pub(super) fn new(class: Option<&str>, properties: &[(String, String)]) -> Result<Self, Ended> {
        // Until Kafka 4.0 some were inner classes, such as `GroupMetadataManager$OffsetsMessageFormatter`.
        let formatter = match class.and_then(|class| class.rsplit(['.', '$']).next()) {
            None | Some("DefaultMessageFormatter" | "LoggingMessageFormatter") => {
                warn_of_unknown(properties, &PROPERTIES);
                warn_of_unknown_deserializers(properties);
                return Ok(Self::Fields(Fields::new(properties)));
            }
            Some("OffsetsMessageFormatter") => Self::Coordinator(RecordKind::Offsets),
            Some("GroupMetadataMessageFormatter") => Self::Coordinator(RecordKind::GroupMetadata),
            Some("TransactionLogMessageFormatter") => Self::Coordinator(RecordKind::TransactionLog),
            Some("NoOpMessageFormatter") => Self::Nothing,
            Some(name @ ("ShareGroupMessageFormatter" | "ShareGroupStateMessageFormatter")) => {
                return Err(Ended::err(format!(
                    "there is no formatter {name} here; `klamm group describe` shows share groups"
                )));
            }
            Some(name) => {
                return Err(Ended::err(format!(
                    "there is no formatter {name} here; --help lists the others"
                )));
            }
        };
        warn_of_unknown(properties, &[]);
        Ok(formatter)
    }

    /// Kafka's formatters put nothing between two JSON objects. Here each has its line.
    pub(super) fn print(&self, out: &mut impl Write, record: &ConsumedRecord) -> Result<(), PrintError> {
        match (self, &record.key) {
            (Self::Fields(fields), _) => {
                fields.check(record)?;
                fields.print(out, record)?;
            }
            (Self::Coordinator(kind), Some(key)) => {
                let unreadable = |source| PrintError::Unreadable { offset: record.offset, source };
                if let Some(json) = kind.json(key, record.value.as_ref()).map_err(unreadable)? {
                    writeln!(out, "{json}")?;
                }
            }
            (Self::Coordinator(_), None) | (Self::Nothing, _) => {}
        }
        Ok(())
    }
}

fn warn_of_unknown_deserializers(properties: &[(String, String)]) {
    const UNCHANGED: [&str; 3] = [".StringDeserializer", ".ByteArrayDeserializer", ".BytesDeserializer"];
    for name in ["key.deserializer", "value.deserializer"] {
        let class = value(properties, name).unwrap_or_default().trim();
        let is_known = Kind::of_class(Some(class)) != Kind::Text
            || UNCHANGED.iter().any(|known| class.ends_with(*known));
        if !class.is_empty() && !is_known {
            crate::kafka::warn(&format!("WARN there is no {name} {class} here; bytes are printed unchanged"));
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PrintError {
    #[error("Could not read record at offset {offset} due to: {source}")]
    Unreadable { offset: Offset, source: DecodeError },
    #[error("Could not read record at offset {offset} due to: its {part} has {found} bytes, not {expected}")]
    WrongLength { offset: Offset, part: &'static str, found: usize, expected: usize },
    #[error(transparent)]
    Output(#[from] io::Error),
}

/// The fields to print, in the order of Kafka's default formatter.
#[derive(Debug)]
pub(super) struct Fields {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    separator: String,
    line_separator: String,
    headers_separator: String,
    null: String,
    key_kind: Kind,
    value_kind: Kind,
}

/// How to print bytes, according to the Java deserializer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Text,
    Short,
    Integer,
    Long,
    Float,
    Double,
}

impl Kind {
    fn of_class(class: Option<&str>) -> Self {
        match class.and_then(|class| class.rsplit('.').next()) {
            Some("ShortDeserializer") => Self::Short,
            Some("IntegerDeserializer") => Self::Integer,
            Some("LongDeserializer") => Self::Long,
            Some("FloatDeserializer") => Self::Float,
            Some("DoubleDeserializer") => Self::Double,
            _ => Self::Text,
        }
    }

    /// The length of the number in bytes.
    fn length(self) -> Option<usize> {
        match self {
            Self::Text => None,
            Self::Short => Some(2),
            Self::Integer | Self::Float => Some(4),
            Self::Long | Self::Double => Some(8),
        }
    }

    fn print(self, out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
        let number = match self {
            Self::Text => None,
            Self::Short => bytes.try_into().ok().map(|bytes| i16::from_be_bytes(bytes).to_string()),
            Self::Integer => bytes.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).to_string()),
            Self::Long => bytes.try_into().ok().map(|bytes| i64::from_be_bytes(bytes).to_string()),
            Self::Float => bytes.try_into().ok().map(|bytes| format!("{:?}", f32::from_be_bytes(bytes))),
            Self::Double => bytes.try_into().ok().map(|bytes| format!("{:?}", f64::from_be_bytes(bytes))),
        };
        match number {
            Some(number) => out.write_all(number.as_bytes()),
            None => out.write_all(bytes),
        }
    }
}

impl Fields {
    fn new(properties: &[(String, String)]) -> Self {
        let is = |name, otherwise: bool| {
            value(properties, name).map_or(otherwise, |text| text.trim().eq_ignore_ascii_case("true"))
        };
        let or = |name, otherwise: &str| value(properties, name).unwrap_or(otherwise).to_owned();
        let class = |name| Kind::of_class(value(properties, name).map(str::trim));
        Self {
            timestamp: is("print.timestamp", false),
            partition: is("print.partition", false),
            offset: is("print.offset", false),
            delivery: is("print.delivery", false),
            epoch: is("print.epoch", false),
            headers: is("print.headers", false),
            key: is("print.key", false),
            value: is("print.value", true),
            separator: or("key.separator", "\t"),
            line_separator: or("line.separator", "\n"),
            headers_separator: or("headers.separator", ","),
            null: or("null.literal", "null"),
            key_kind: class("key.deserializer"),
            value_kind: class("value.deserializer"),
        }
    }

    /// As in Kafka, a number of the wrong length is an error. It is found before a part of the line is printed.
    fn check(&self, record: &ConsumedRecord) -> Result<(), PrintError> {
        let key = ("key", record.key.as_ref().filter(|_| self.key), self.key_kind);
        let value = ("value", record.value.as_ref().filter(|_| self.value), self.value_kind);
        for (part, bytes, kind) in [key, value] {
            if let Some((found, expected)) = bytes.map(bytes::Bytes::len).zip(kind.length())
                && found != expected
            {
                return Err(PrintError::WrongLength { offset: record.offset, part, found, expected });
            }
        }
        Ok(())
    }

    fn print(&self, out: &mut impl Write, record: &ConsumedRecord) -> io::Result<()> {
        let mut is_first = true;
        let mut between = |out: &mut dyn Write| {
            let text = if std::mem::take(&mut is_first) { "" } else { &self.separator };
            out.write_all(text.as_bytes())
        };
        if self.timestamp {
            between(out)?;
            let kind = match record.timestamp_type {
                TimestampType::CreateTime => "CreateTime",
                TimestampType::LogAppendTime => "LogAppendTime",
            };
            write!(out, "{kind}:{}", record.timestamp.0)?;
        }
        if self.partition {
            between(out)?;
            write!(out, "Partition:{}", record.partition.partition)?;
        }
        if self.offset {
            between(out)?;
            write!(out, "Offset:{}", record.offset)?;
        }
        if self.delivery {
            between(out)?;
            // Only records of share groups have a delivery count.
            write!(out, "Delivery:NOT_PRESENT")?;
        }
        if self.epoch {
            between(out)?;
            // Kafka's tool does not hand the epoch on to its formatter.
            write!(out, "Epoch:NOT_PRESENT")?;
        }
        if self.headers {
            between(out)?;
            self.print_headers(out, record)?;
        }
        for (is_shown, bytes, kind) in
            [(self.key, &record.key, self.key_kind), (self.value, &record.value, self.value_kind)]
        {
            if is_shown {
                between(out)?;
                match bytes {
                    Some(bytes) => kind.print(out, bytes)?,
                    None => out.write_all(self.null.as_bytes())?,
                }
            }
        }
        out.write_all(self.line_separator.as_bytes())
    }

    fn print_headers(&self, out: &mut impl Write, record: &ConsumedRecord) -> io::Result<()> {
        if record.headers.is_empty() {
            return write!(out, "NO_HEADERS");
        }
        for (at, (name, value)) in record.headers.iter().enumerate() {
            if at > 0 {
                out.write_all(self.headers_separator.as_bytes())?;
            }
            out.write_all(name)?;
            out.write_all(b":")?;
            out.write_all(value.as_deref().unwrap_or(self.null.as_bytes()))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{LeaderEpoch, PartitionId, Timestamp, TopicName, TopicPartition};

    use super::*;

    fn printed(properties: &[(&str, &str)], value: Option<&[u8]>) -> String {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let properties: Vec<_> = properties.iter().map(own).collect();
        let record = ConsumedRecord {
            partition: TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(1)),
            offset: Offset(2),
            leader_epoch: LeaderEpoch(0),
            timestamp: Timestamp(3),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: value.map(bytes::Bytes::copy_from_slice),
            headers: vec![("h".into(), Some("1".into()))],
        };
        let mut out = Vec::new();
        let outcome = Formatter::Fields(Fields::new(&properties)).print(&mut out, &record);
        String::from_utf8(out).unwrap() + &outcome.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn each_formatter_of_kafka_exists_or_is_refused_with_the_reason() {
        let refusal =
            |name: &str| match Formatter::new(Some(&format!("org.apache.kafka.{name}MessageFormatter")), &[])
            {
                Err(Ended::Message { err, .. }) => Some(err),
                _ => None,
            };
        for name in ["Default", "Logging", "NoOp", "Offsets", "GroupMetadata", "TransactionLog"] {
            assert_eq!(refusal(name), None);
        }
        for name in ["ShareGroup", "ShareGroupState"] {
            assert!(refusal(name).unwrap().ends_with("shows share groups"));
        }
        assert!(refusal("ConsumerGroup").unwrap().ends_with("--help lists the others"));
    }

    #[test]
    fn a_record_is_printed_as_properties_say() {
        assert_eq!(printed(&[], Some(b"v")), "v\n");
        assert_eq!(printed(&[], None), "null\n");
        let all = ["timestamp", "partition", "offset", "delivery", "epoch", "headers", "key"]
            .map(|name| format!("print.{name}"));
        let all: Vec<_> = all.iter().map(|name| (name.as_str(), "true")).collect();
        let expected =
            "CreateTime:3\tPartition:1\tOffset:2\tDelivery:NOT_PRESENT\tEpoch:NOT_PRESENT\th:1\tnull\tv\n";
        assert_eq!(printed(&all, Some(b"v")), expected);
        let long = [("value.deserializer", "org.apache.kafka.common.serialization.LongDeserializer")];
        assert_eq!(printed(&long, Some(&5_i64.to_be_bytes())), "5\n");
        assert_eq!(printed(&long, None), "null\n");
        let refusal = "Could not read record at offset 2 due to: its value has 3 bytes, not 8";
        assert_eq!(printed(&long, Some(b"odd")), refusal);
    }
}
