//! Translates Redpanda's topic configs to Kafka's names and values, following
//! <https://docs.redpanda.com/current/reference/topic-properties>.

pub(super) const PREFIX: &str = "redpanda.";
/// The prefixes of the configs that have no counterpart.
const OWN: [&str; 5] = [
    PREFIX,
    "retention.local.target.",
    "initial.retention.local.target.",
    "flush.bytes",
    "replication.factor",
];
/// Stands for "never". Compaction writes `delete.retention.ms` into the timestamps of batches, where the largest
/// integer would overflow in clients that count nanoseconds.
const CENTURY_MS: &str = "3153600000000";
const STRATEGY_PACKAGE: &str = "io.confluent.kafka.serializers.subject.";

pub(super) fn is_own(name: &str) -> bool {
    OWN.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns `None` for a config that is turned off, and so left to the default. `is_redpanda` decides only about the
/// values that Kafka accepts too, with another meaning.
pub(super) fn translate(name: &str, value: &str, is_redpanda: bool) -> Option<(String, String)> {
    let is_negative = value.starts_with('-');
    let strategy = || format!("{STRATEGY_PACKAGE}{}", value.trim_start_matches(STRATEGY_PACKAGE));
    let (name, value) = match (name, value) {
        ("delete.retention.ms" | "segment.ms", _) if is_negative => (name, CENTURY_MS.to_owned()),
        ("retention.ms" | "retention.bytes", _) if is_redpanda && (is_negative || value == "0") => {
            (name, "-1".to_owned())
        }
        ("min.cleanable.dirty.ratio", _) if is_negative => return None,
        ("cleanup.policy", "none") => (name, String::new()),
        ("compression.type", "none") => (name, "producer".to_owned()),
        ("write.caching", "disabled") => (name, "false".to_owned()),
        ("redpanda.key.schema.id.validation", _) => ("confluent.key.schema.validation", value.to_owned()),
        ("redpanda.value.schema.id.validation", _) => ("confluent.value.schema.validation", value.to_owned()),
        ("redpanda.key.subject.name.strategy", _) => ("confluent.key.subject.name.strategy", strategy()),
        ("redpanda.value.subject.name.strategy", _) => ("confluent.value.subject.name.strategy", strategy()),
        _ => (name, value.to_owned()),
    };
    Some((name.to_owned(), value))
}

#[cfg(test)]
mod tests {
    use klamm_config::check_topic;

    use super::*;

    #[test]
    fn translated_values_are_valid_and_keep_as_much_as_the_source() {
        for (name, value, expected) in [
            ("delete.retention.ms", "-1", CENTURY_MS),
            ("delete.retention.ms", "0", "0"),
            ("segment.ms", "-1", CENTURY_MS),
            ("retention.ms", "0", "-1"),
            ("retention.ms", "-5", "-1"),
            ("cleanup.policy", "none", ""),
            ("compression.type", "none", "producer"),
            ("write.caching", "disabled", "false"),
            ("redpanda.value.schema.id.validation", "true", "true"),
            ("redpanda.key.subject.name.strategy", "RecordNameStrategy", "RecordNameStrategy"),
        ] {
            let (name, value) = translate(name, value, true).unwrap();
            assert_eq!(value.trim_start_matches(STRATEGY_PACKAGE), expected, "{name}");
            assert!(check_topic(&name, &value).is_ok() && !is_own(&name), "{name}={value}");
        }
        assert_eq!(translate("retention.ms", "0", false).unwrap().1, "0");
        assert_eq!(translate("min.cleanable.dirty.ratio", "-1", true), None);
    }
}
