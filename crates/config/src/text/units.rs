//! Recognises a number that was written with a unit, which settings do not accept, and suggests the right
//! value.

/// The unit given by the last word of a setting's name, and its size in the smallest unit.
const OF_TIME: [(&str, &str, u64); 6] = [
    ("ms", "milliseconds", 1),
    ("millis", "milliseconds", 1),
    ("secs", "seconds", 1_000),
    ("seconds", "seconds", 1_000),
    ("minutes", "minutes", 60_000),
    ("hours", "hours", 3_600_000),
];

/// How people write units, in milliseconds.
const TIMES: [(&str, u64); 8] = [
    ("ms milli millis millisecond milliseconds", 1),
    ("s sec secs second seconds", 1_000),
    ("m min mins minute minutes", 60_000),
    ("h hr hrs hour hours", 3_600_000),
    ("d day days", 86_400_000),
    ("w week weeks", 604_800_000),
    ("mo month months", 2_592_000_000),
    ("y yr year years", 31_536_000_000),
];

/// How people write units, in bytes.
const SIZES: [(&str, u64); 5] = [
    ("b byte bytes", 1),
    ("k kb kib", 1 << 10),
    ("m mb mib", 1 << 20),
    ("g gb gib", 1 << 30),
    ("t tb tib", 1 << 40),
];

/// If `text` is a number with a unit, returns the end of the error message "it must be at least 1, ...". That
/// names the unit of the setting `name`, and gives the number in this unit.
pub(crate) fn without_unit(name: &str, text: &str) -> Option<String> {
    let text = text.trim();
    let (number, unit) = text.split_at_checked(text.find(|c: char| !c.is_ascii_digit())?)?;
    let (number, unit) = (number.parse::<u64>().ok()?, unit.trim().to_ascii_lowercase());
    let is_written = |known: &str| known.split(' ').any(|known| known == unit);
    let find = |units: &[(&str, u64)]| units.iter().find(|(known, _)| is_written(known)).map(|(_, n)| *n);
    let word = name.rsplit('.').find(|word| !matches!(*word, "max" | "min" | "second" | "per"))?;
    let (unit, factor) = match OF_TIME.iter().find(|(last, ..)| *last == word) {
        Some((_, unit, each)) => {
            let millis = number.checked_mul(find(&TIMES)?)?;
            (*unit, if millis % each == 0 { Some(millis / each) } else { None })
        }
        None if word == "bytes" || name.ends_with("buffer.size") => {
            ("bytes", number.checked_mul(find(&SIZES)?))
        }
        None => return None,
    };
    let example = factor.map(|number| format!(": {number}")).unwrap_or_default();
    Some(format!("in {unit} and without a unit{example}"))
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
            ("log.retention.ms", "1GB", None),
            ("log.retention.ms", "12", None),
            ("num.partitions", "3x", None),
            ("log.retention.ms", "99999999999999999999d", None),
        ] {
            assert_eq!(without_unit(name, text).as_deref(), said, "{name}={text}");
        }
    }
}
