//! Sizes, and the values of settings that people write with a unit.

use jiff::SignedDuration;

use super::duration::duration_millis;
use crate::OffsetReset;

/// The units of size, from 1024 to the power of 0.
const SIZES: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/// Reads a number of bytes, such as `512`, `20M`, `1GB` or `1 GiB`. All units are powers of 1024.
pub fn size_bytes(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text[number.len()..].to_ascii_uppercase();
    let prefix = unit.strip_suffix("IB").or_else(|| unit.strip_suffix('B')).unwrap_or(&unit);
    let power = ["", "K", "M", "G", "T", "P"].iter().position(|known| *known == prefix)?;
    number.trim().parse::<u64>().ok()?.checked_mul(1 << (10 * power))
}

/// A number of bytes for people, such as `1.5 GiB`. It is rounded down.
pub fn size_text(bytes: u64) -> String {
    let Some(power) = (1..SIZES.len()).rfind(|power| bytes >> (10 * power) > 0) else {
        return format!("{bytes} B");
    };
    let tenths = (u128::from(bytes) * 10) >> (10 * power);
    format!("{}.{} {}", tenths / 10, tenths % 10, SIZES[power])
}

/// The unit of a setting and its milliseconds, if its name ends with a unit of time.
pub fn time_unit(name: &str) -> Option<(&'static str, u64)> {
    match name.rsplit('.').next()? {
        "ms" | "millis" => Some(("milliseconds", 1)),
        "secs" | "seconds" => Some(("seconds", 1_000)),
        "minutes" => Some(("minutes", 60_000)),
        "hours" => Some(("hours", 3_600_000)),
        _ => None,
    }
}

/// Whether a setting counts bytes, or bytes per second.
pub fn is_size(name: &str) -> bool {
    let ends = ["bytes", "buffer.size", "bytes.per.second", "throttled.rate"];
    ends.iter().any(|end| name.ends_with(end)) || name.contains(".bytes.between.")
}

/// Converts `7d` or `1GiB` to the form that the setting `name` has on the wire and on disk. Any other text is
/// returned unchanged, for the setting's own check.
pub fn plain_value(name: &str, text: &str) -> String {
    convert(name, text.trim()).unwrap_or_else(|| text.to_owned())
}

fn convert(name: &str, text: &str) -> Option<String> {
    if let Some((_, unit)) = time_unit(name) {
        let millis = duration_millis(text)?.unsigned_abs();
        return millis.is_multiple_of(unit).then(|| (millis / unit).to_string());
    }
    if name == "share.auto.offset.reset" && OffsetReset::parse(text).is_none() {
        let millis = duration_millis(text.strip_prefix("by_duration:")?)?;
        return Some(format!("by_duration:{}", SignedDuration::from_millis(millis)));
    }
    // Shorter units stay errors: `retention.bytes=6M` may be meant as a time, and would delete records.
    size_bytes(text).filter(|_| is_size(name) && text.ends_with("iB")).map(|bytes| bytes.to_string())
}

/// If `text` is a number with a unit, returns the end of the error message "it must be at least 1, ...". That
/// names the unit of the setting `name`, and gives the number in this unit if it can be read.
pub(crate) fn without_unit(name: &str, text: &str) -> Option<String> {
    let text = text.trim();
    if !text.starts_with(|c: char| c.is_ascii_digit()) || !text.ends_with(char::is_alphabetic) {
        return None;
    }
    let (unit, number) = match time_unit(name) {
        Some((unit, _)) if duration_millis(text).is_none() => {
            return Some(format!(
                "in {unit}; its unit is not known, and months and years must be written in days"
            ));
        }
        Some((unit, _)) => (unit, convert(name, text)),
        None if is_size(name) => ("bytes", size_bytes(text).map(|bytes| bytes.to_string())),
        None => return None,
    };
    let example = number.map(|number| format!(": {number}")).unwrap_or_default();
    // Kafka's tools send the text as it is, so only ours can convert these units.
    let units = if is_size(name) { "; Klamm's files and tools also take KiB, MiB, GiB and TiB" } else { "" };
    Some(format!("in {unit} and without a unit{example}{units}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_gets_its_own_unit() {
        for (name, text, plain) in [
            ("retention.ms", " 7 days ", "604800000"),
            ("log.retention.hours", "7d", "168"),
            ("segment.bytes", "1 GiB", "1073741824"),
            ("leader.replication.throttled.rate", "10MiB", "10485760"),
            ("share.auto.offset.reset", "by_duration:7d", "by_duration:PT168H"),
            ("share.auto.offset.reset", "by_duration:1500ms", "by_duration:PT1.5S"),
        ] {
            assert_eq!(plain_value(name, text), plain, "{name}={text}");
        }
        for (name, text) in [
            ("log.retention.hours", "90m"),
            ("retention.ms", "6M"),
            ("retention.ms", "-1"),
            ("retention.ms", "1GiB"),
            ("retention.bytes", "7m"),
            ("retention.bytes", "1GB"),
            ("broker.rack", "7d"),
            ("share.auto.offset.reset", "by_duration:P7D"),
        ] {
            assert_eq!(plain_value(name, text), text, "{name}");
        }
    }

    #[test]
    fn a_size_has_one_decimal() {
        let texts = [1_023, 20 << 10, (2 << 20) - 1, u64::MAX].map(size_text);
        assert_eq!(texts, ["1023 B", "20.0 KiB", "1.9 MiB", "16383.9 PiB"]);
    }

    #[test]
    fn a_unit_is_counted_in_that_of_the_setting() {
        let unknown = "in milliseconds; its unit is not known, and months and years must be written in days";
        let bytes = |example| {
            format!(
                "in bytes and without a unit{example}; Klamm's files and tools also take KiB, MiB, GiB and TiB"
            )
        };
        for (name, text, said) in [
            ("log.retention.ms", "7d", Some("in milliseconds and without a unit: 604800000")),
            ("log.retention.hours", "7 days", Some("in hours and without a unit: 168")),
            ("log.retention.hours", "90min", Some("in hours and without a unit")),
            ("log.segment.bytes", "1GB", Some(bytes(": 1073741824").as_str())),
            ("log.cleaner.dedupe.buffer.size", "128 MiB", Some(bytes(": 134217728").as_str())),
            ("quota.window.size.seconds", "1m", Some("in seconds and without a unit: 60")),
            ("message.max.bytes", "10MB", Some(bytes(": 10485760").as_str())),
            ("replica.alter.log.dirs.io.max.bytes.per.second", "1k", Some(bytes(": 1024").as_str())),
            ("log.retention.ms", "soon", None),
            ("log.retention.ms", "1h30m", Some("in milliseconds and without a unit: 5400000")),
            ("log.retention.ms", "6M", Some(unknown)),
            ("log.retention.ms", "1GB", Some(unknown)),
            ("log.retention.ms", "12", None),
            ("num.partitions", "3x", None),
            ("log.segment.bytes", "99999999999999999999k", Some(bytes("").as_str())),
        ] {
            assert_eq!(without_unit(name, text).as_deref(), said, "{name}={text}");
        }
    }
}
