//! Writes the values of settings as people say them, and the explanations that brokers and plug-ins send.

use std::sync::LazyLock;

use klamm_client::duration::millis;
use klamm_client::units::{is_size, plain_value, time_unit};
use regex::Regex;

use crate::failure::Failure;
use crate::html::text::{bytes, count};

/// The units of time, with their milliseconds.
const TIME_UNITS: [(&str, u64); 5] =
    [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000), ("second", 1_000), ("millisecond", 1)];
const SIZE_UNITS: [(&str, u64); 4] = [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];

/// The value in words, such as `7 days` or `no limit`, if the name tells its unit. The words are exact, since
/// pages show them in place of the number.
pub(crate) fn meaning(name: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    let is_count_limit = name.contains("max") && number == i64::from(i32::MAX) && time_unit(name).is_none();
    let is_retention = name.contains("retention.") && !name.contains("delete.");
    match number {
        i64::MAX => return Some("no limit".to_owned()),
        _ if is_count_limit && !is_size(name) => return Some("no limit".to_owned()),
        -1 if is_retention => return Some("no limit".to_owned()),
        -2 if is_retention && name.contains("local.") => {
            return Some(format!("as {}", name.replace("local.", "")));
        }
        _ => {}
    }
    let number = u64::try_from(number).ok().filter(|number| *number > 0)?;
    if name.ends_with("bytes.per.second") || name.ends_with("throttled.rate") {
        return Some(format!("{} a second", size(number)));
    }
    match time_unit(name) {
        Some((_, unit)) => duration(number.checked_mul(unit)?),
        None => is_size(name).then(|| size(number)),
    }
}

/// The value for a sentence: `7 days (604800000)`, or the value alone.
pub(crate) fn in_words(name: &str, value: &str) -> String {
    meaning(name, value).map_or_else(|| value.to_owned(), |words| format!("{words} ({value})"))
}

/// The value to set for what the user has typed: `7d` or `1 GiB` becomes a number in the setting's unit.
pub(crate) fn typed_value(name: &str, typed: &str) -> Result<String, Failure> {
    let value = plain_value(name, typed);
    if time_unit(name).is_none() || !value.contains(char::is_alphabetic) {
        return Ok(value);
    }
    let problem = match millis(typed) {
        Some(_) => format!("{typed} is no whole number in the unit of {name}"),
        None => format!("write {name} as a number, or as a duration in ms, s, m, h or d, such as 7d"),
    };
    Err(Failure::form("Value", problem))
}

fn duration(millis: u64) -> Option<String> {
    let (unit, length) = TIME_UNITS.into_iter().find(|(_, length)| millis.is_multiple_of(*length))?;
    let number = millis / length;
    Some(format!("{} {unit}{}", count(number), if number == 1 { "" } else { "s" }))
}

fn size(number: u64) -> String {
    match SIZE_UNITS.into_iter().find(|(_, length)| number.is_multiple_of(*length)) {
        Some((unit, length)) => format!("{} {unit}", count(number / length)),
        None if number == 1 => "1 byte".to_owned(),
        None if number < 1024 => format!("{number} bytes"),
        None => format!("{} bytes, about {}", count(number), bytes(number)),
    }
}

/// An explanation as plain text. Apache Kafka and the plug-ins of Connect write theirs in HTML. Only its usual
/// tags are removed, because angle brackets also mark placeholders such as `<topic>`.
pub(crate) fn explanation(documentation: &str) -> String {
    static TAGS: LazyLock<Result<Regex, regex::Error>> = LazyLock::new(|| {
        Regex::new(r"(?i)</?(?:(?:a|b|code|em|i|strong)|(br|li|ol|p|pre|ul))(?:\s[^<>]*)?/?>")
    });
    let Ok(tags) = &*TAGS else { return documentation.to_owned() };
    let text = tags.replace_all(documentation, |tag: &regex::Captures<'_>| tag.get(1).map_or("", |_| " "));
    let text = text.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_said_exactly() {
        for (name, value, words) in [
            ("retention.ms", "604800000", Some("7 days")),
            ("retention.ms", "90000", Some("90 seconds")),
            ("retention.ms", "604800001", Some("604,800,001 milliseconds")),
            ("log.retention.hours", "168", Some("7 days")),
            ("flush.messages", "9223372036854775807", Some("no limit")),
            ("max.connections", "2147483647", Some("no limit")),
            ("retention.bytes", "-1", Some("no limit")),
            ("log.local.retention.ms", "-2", Some("as log.retention.ms")),
            ("segment.bytes", "1073741824", Some("1 GiB")),
            ("max.message.bytes", "1048588", Some("1,048,588 bytes, about 1.0 MiB")),
            ("leader.replication.throttled.rate", "10485760", Some("10 MiB a second")),
            ("group.coordinator.append.linger.ms", "-1", None),
            ("log.roll.hours", "9223372036854775806", None),
            ("retention.ms", "0", None),
            ("num.partitions", "1024", None),
            ("retention.ms", "soon", None),
        ] {
            assert_eq!(meaning(name, value).as_deref(), words, "{name}={value}");
        }
        assert_eq!(in_words("segment.ms", "3600000"), "1 hour (3600000)");
    }

    #[test]
    fn durations_are_typed_with_their_units() {
        for (name, typed, value) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "7 days", "604800000"),
            ("segment.ms", "1h30m", "5400000"),
            ("log.retention.hours", "7d", "168"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "5000", "5000"),
            ("retention.bytes", "7m", "7m"),
        ] {
            assert_eq!(typed_value(name, typed).unwrap(), value, "{name}={typed}");
        }
        assert!(typed_value("log.retention.hours", "90m").is_err());
        assert!(typed_value("retention.ms", "6M").unwrap_err().to_string().contains("ms, s, m, h or d"));
    }

    #[test]
    fn an_explanation_loses_its_tags_and_keeps_its_placeholders() {
        let html = "Use <code>a &lt; b</code>:<ul><li>see <a href=\"#x\">this</a></li></ul><p><topic>-value";
        assert_eq!(explanation(html), "Use a < b: see this <topic>-value");
    }
}
