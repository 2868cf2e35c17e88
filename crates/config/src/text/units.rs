//! Recognises a number that was written with a unit, which settings do not accept, and suggests the right
//! value.

use super::duration::duration_millis;

/// The unit given by the last word of a setting's name, and its size in the smallest unit.
const OF_TIME: [(&str, &str, i64); 6] = [
    ("ms", "milliseconds", 1),
    ("millis", "milliseconds", 1),
    ("secs", "seconds", 1_000),
    ("seconds", "seconds", 1_000),
    ("minutes", "minutes", 60_000),
    ("hours", "hours", 3_600_000),
];

/// How people write units, in bytes.
const SIZES: [(&str, i64); 5] = [
    ("b byte bytes", 1),
    ("k kb kib", 1 << 10),
    ("m mb mib", 1 << 20),
    ("g gb gib", 1 << 30),
    ("t tb tib", 1 << 40),
];

/// If `text` is a number with a unit, returns the end of the error message "it must be at least 1, ...". That
/// names the unit of the setting `name`, and gives the number in this unit if there is no doubt about it.
pub(crate) fn without_unit(name: &str, text: &str) -> Option<String> {
    let text = text.trim();
    if !text.starts_with(|c: char| c.is_ascii_digit()) || !text.ends_with(char::is_alphabetic) {
        return None;
    }
    let word = name.rsplit('.').find(|word| !matches!(*word, "max" | "min" | "second" | "per"))?;
    let (unit, number) = match OF_TIME.iter().find(|(last, ..)| *last == word) {
        Some((_, unit, each)) => {
            let millis = duration_millis(text).filter(|millis| millis % each == 0);
            (*unit, millis.map(|millis| millis / each))
        }
        None if word == "bytes" || name.ends_with("buffer.size") => ("bytes", size_in_bytes(text)),
        None => return None,
    };
    let example = number.map(|number| format!(": {number}")).unwrap_or_default();
    Some(format!("in {unit} and without a unit{example}"))
}

fn size_in_bytes(text: &str) -> Option<i64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
    let is_unit = |known: &str| known.eq_ignore_ascii_case(unit.trim());
    let (_, bytes) = SIZES.iter().find(|(names, _)| names.split(' ').any(is_unit))?;
    number.parse::<i64>().ok()?.checked_mul(*bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_counted_in_that_of_the_setting() {
        for (name, text, said) in [
            ("log.retention.ms", "7d", Some("in milliseconds and without a unit: 604800000")),
            ("log.retention.hours", "7 days", Some("in hours and without a unit: 168")),
            ("log.retention.hours", "90min", Some("in hours and without a unit")),
            ("log.segment.bytes", "1GB", Some("in bytes and without a unit: 1073741824")),
            ("log.cleaner.dedupe.buffer.size", "128 MiB", Some("in bytes and without a unit: 134217728")),
            ("quota.window.size.seconds", "1m", Some("in seconds and without a unit: 60")),
            ("message.max.bytes", "10MB", Some("in bytes and without a unit: 10485760")),
            (
                "replica.alter.log.dirs.io.max.bytes.per.second",
                "1k",
                Some("in bytes and without a unit: 1024"),
            ),
            ("log.retention.ms", "soon", None),
            ("log.retention.ms", "1h30m", Some("in milliseconds and without a unit: 5400000")),
            ("log.retention.ms", "6M", Some("in milliseconds and without a unit")),
            ("log.retention.ms", "1GB", Some("in milliseconds and without a unit")),
            ("log.retention.ms", "12", None),
            ("num.partitions", "3x", None),
            ("log.segment.bytes", "99999999999999999999k", Some("in bytes and without a unit")),
        ] {
            assert_eq!(without_unit(name, text).as_deref(), said, "{name}={text}");
        }
    }
}
