//! The clock, and points in time and durations as people write and read them.

pub use klamm_cli_records::now;
use klamm_client::duration::{EXAMPLES, millis};
use klamm_client::time;
use klamm_types::Timestamp;

/// Reads a point in time, for an option.
pub fn time(text: &str) -> Result<Timestamp, String> {
    time::read(text, now()).ok_or_else(|| format!("not a point in time; {}", time::ADVICE))
}

/// Reads a duration that must have a unit, in milliseconds.
pub(crate) fn duration_ms(text: &str) -> Result<i64, String> {
    millis(text).ok_or_else(|| format!("not a duration; write {EXAMPLES}"))
}

/// A timestamp for people, in UTC; a hyphen for none.
pub fn shown(timestamp: Option<Timestamp>) -> String {
    timestamp.map_or_else(|| "-".to_owned(), time::written)
}

/// Formats a duration: the largest unit that fits, to one decimal below ten.
pub(crate) fn duration(millis: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    match units.into_iter().find(|(unit, _)| millis >= *unit) {
        Some((unit, name)) if millis < 10 * unit => {
            let tenths = millis * 10 / unit;
            format!("{}.{} {name}", tenths / 10, tenths % 10)
        }
        Some((unit, name)) => format!("{} {name}", millis / unit),
        None => format!("{millis} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_of_time_are_short() {
        let texts = [0, 999, 1_000, 9_999, 10_000, 90_000, 36_000_000, 200_000_000].map(duration);
        assert_eq!(texts, ["0 ms", "999 ms", "1.0 s", "9.9 s", "10 s", "1.5 min", "10 h", "2.3 d"]);
    }
}
