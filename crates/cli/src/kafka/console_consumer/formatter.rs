//! How `kafka-console-consumer.sh` prints a record.

use std::io::{self, Write};

use klamm_client::ConsumedRecord;
use klamm_record::TimestampType;

use crate::kafka::properties::value;

/// The fields to print, in the order of Kafka's default formatter.
#[derive(Debug)]
pub(super) struct Formatter {
    timestamp: bool,
    partition: bool,
    offset: bool,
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

    /// Bytes of the wrong length for the number are printed unchanged.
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

impl Formatter {
    pub(super) fn new(
        properties: &[(String, String)],
        key_class: &Option<String>,
        value_class: &Option<String>,
    ) -> Self {
        let is = |name, otherwise: bool| {
            value(properties, name).map_or(otherwise, |text| text.trim().eq_ignore_ascii_case("true"))
        };
        let or = |name, otherwise: &str| value(properties, name).unwrap_or(otherwise).to_owned();
        let class =
            |name, option: &Option<String>| Kind::of_class(value(properties, name).or(option.as_deref()));
        Self {
            timestamp: is("print.timestamp", false),
            partition: is("print.partition", false),
            offset: is("print.offset", false),
            epoch: is("print.epoch", false),
            headers: is("print.headers", false),
            key: is("print.key", false),
            value: is("print.value", true),
            separator: or("key.separator", "\t"),
            line_separator: or("line.separator", "\n"),
            headers_separator: or("headers.separator", ","),
            null: or("null.literal", "null"),
            key_kind: class("key.deserializer", key_class),
            value_kind: class("value.deserializer", value_class),
        }
    }

    pub(super) fn print(&self, out: &mut impl Write, record: &ConsumedRecord) -> io::Result<()> {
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
    use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicName, TopicPartition};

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
        Formatter::new(&properties, &None, &None).print(&mut out, &record).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_record_is_printed_as_properties_say() {
        assert_eq!(printed(&[], Some(b"v")), "v\n");
        assert_eq!(printed(&[], None), "null\n");
        let all = ["timestamp", "partition", "offset", "epoch", "headers", "key"]
            .map(|name| format!("print.{name}"));
        let all: Vec<_> = all.iter().map(|name| (name.as_str(), "true")).collect();
        let expected = "CreateTime:3\tPartition:1\tOffset:2\tEpoch:NOT_PRESENT\th:1\tnull\tv\n";
        assert_eq!(printed(&all, Some(b"v")), expected);
        let long = [("value.deserializer", "org.apache.kafka.common.serialization.LongDeserializer")];
        assert_eq!(printed(&long, Some(&5_i64.to_be_bytes())), "5\n");
        assert_eq!(printed(&long, Some(b"odd")), "odd\n");
    }
}
