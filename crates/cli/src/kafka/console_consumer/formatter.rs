//! Chooses how `kafka-console-consumer.sh` prints records, from `--formatter` and its properties.

use klamm_cli_records::kafka::{Deserializer, Fields, Formatter, RecordKind};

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

pub(super) fn formatter(class: Option<&str>, properties: &[(String, String)]) -> Result<Formatter, Ended> {
    // Until Kafka 4.0 some were inner classes, such as `GroupMetadataManager$OffsetsMessageFormatter`.
    let formatter = match class.and_then(|class| class.rsplit(['.', '$']).next()) {
        None | Some("DefaultMessageFormatter" | "LoggingMessageFormatter") => {
            warn_of_unknown(properties, &PROPERTIES);
            warn_of_unknown_deserializers(properties);
            return Ok(Formatter::Fields(fields(properties)));
        }
        Some("OffsetsMessageFormatter") => Formatter::Coordinator(RecordKind::Offsets),
        Some("GroupMetadataMessageFormatter") => Formatter::Coordinator(RecordKind::GroupMetadata),
        Some("TransactionLogMessageFormatter") => Formatter::Coordinator(RecordKind::TransactionLog),
        Some("NoOpMessageFormatter") => Formatter::Nothing,
        Some(name @ ("ShareGroupMessageFormatter" | "ShareGroupStateMessageFormatter")) => {
            return Err(Ended::err(format!(
                "there is no formatter {name} here; `klamm group describe` shows share groups"
            )));
        }
        Some(name) => {
            return Err(Ended::err(format!("there is no formatter {name} here; --help lists the others")));
        }
    };
    warn_of_unknown(properties, &[]);
    Ok(formatter)
}

fn warn_of_unknown_deserializers(properties: &[(String, String)]) {
    const UNCHANGED: [&str; 3] = [".StringDeserializer", ".ByteArrayDeserializer", ".BytesDeserializer"];
    for name in ["key.deserializer", "value.deserializer"] {
        let class = value(properties, name).unwrap_or_default().trim();
        let is_known = deserializer(Some(class)) != Deserializer::Text
            || UNCHANGED.iter().any(|known| class.ends_with(*known));
        if !class.is_empty() && !is_known {
            crate::kafka::warn(&format!("WARN there is no {name} {class} here; bytes are printed unchanged"));
        }
    }
}

fn deserializer(class: Option<&str>) -> Deserializer {
    match class.and_then(|class| class.rsplit('.').next()) {
        Some("ShortDeserializer") => Deserializer::Short,
        Some("IntegerDeserializer") => Deserializer::Integer,
        Some("LongDeserializer") => Deserializer::Long,
        Some("FloatDeserializer") => Deserializer::Float,
        Some("DoubleDeserializer") => Deserializer::Double,
        _ => Deserializer::Text,
    }
}

fn fields(properties: &[(String, String)]) -> Fields {
    let is = |name, otherwise: bool| {
        value(properties, name).map_or(otherwise, |text| text.trim().eq_ignore_ascii_case("true"))
    };
    let or = |name, otherwise: &str| value(properties, name).unwrap_or(otherwise).to_owned();
    let class = |name| deserializer(value(properties, name).map(str::trim));
    Fields {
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
        key_deserializer: class("key.deserializer"),
        value_deserializer: class("value.deserializer"),
    }
}

#[cfg(test)]
mod tests {
    use klamm_client::ConsumedRecord;
    use klamm_record::TimestampType;
    use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicName, TopicPartition};

    use super::*;

    fn printed(properties: &[(&str, &str)], value: Option<&[u8]>) -> String {
        let own = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let properties: Vec<_> = properties.iter().map(own).collect();
        let record = ConsumedRecord {
            partition: TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(1)),
            offset: Offset(2),
            leader_epoch: LeaderEpoch(0),
            producer_id: klamm_types::ProducerId(-1),
            timestamp: Timestamp(3),
            timestamp_type: TimestampType::CreateTime,
            key: None,
            value: value.map(bytes::Bytes::copy_from_slice),
            headers: vec![("h".into(), Some("1".into()))],
        };
        let mut out = Vec::new();
        let outcome = Formatter::Fields(fields(&properties)).print_all(&mut out, &[record], None);
        String::from_utf8(out).unwrap() + &outcome.err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn each_formatter_of_kafka_exists_or_is_refused_with_the_reason() {
        let refusal =
            |name: &str| match formatter(Some(&format!("org.apache.kafka.{name}MessageFormatter")), &[]) {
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
