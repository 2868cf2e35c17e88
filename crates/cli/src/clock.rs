//! The clock, and points in time and durations as people write and read them.

use chrono::{DateTime, NaiveDate, NaiveDateTime, SecondsFormat};
pub use klamm_cli_records::now;
use klamm_client::duration::{EXAMPLES, millis};
use klamm_types::Timestamp;

/// Reads a point in time: `2026-01-31T12:00:00Z`, a prefix of that (in UTC), `@` and milliseconds since 1970,
/// `now`, or how long ago, as `15m`, `1h30m` or `7d`.
pub fn time(text: &str) -> Result<Timestamp, String> {
    read(text.trim(), now()).ok_or_else(|| {
        "no point in time: write 2026-01-31T12:00:00Z, 2026-01-31, 15m (ago) or @MILLISECONDS".to_owned()
    })
}

fn read(text: &str, now: Timestamp) -> Option<Timestamp> {
    if text == "now" {
        return Some(now);
    }
    if let Some(millis) = text.strip_prefix('@') {
        return millis.parse().ok().map(Timestamp);
    }
    if let Some(ago) = millis(text) {
        return now.0.checked_sub(ago).map(Timestamp);
    }
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(Timestamp(time.timestamp_millis()));
    }
    let text = text.replace('T', " ");
    let with_time = ["%Y-%m-%d %H:%M:%S%.f", "%Y-%m-%d %H:%M"]
        .iter()
        .find_map(|form| NaiveDateTime::parse_from_str(&text, form).ok());
    let midnight = || NaiveDate::parse_from_str(&text, "%Y-%m-%d").ok()?.and_hms_opt(0, 0, 0);
    with_time.or_else(midnight).map(|time| Timestamp(time.and_utc().timestamp_millis()))
}

/// Reads a duration that must have a unit, in milliseconds.
pub(crate) fn duration_ms(text: &str) -> Result<i64, String> {
    millis(text).ok_or_else(|| format!("not a duration; write {EXAMPLES}"))
}

/// A timestamp for people, in UTC; a hyphen for none.
pub fn shown(timestamp: Option<Timestamp>) -> String {
    let time = timestamp.and_then(|timestamp| DateTime::from_timestamp_millis(timestamp.0));
    time.map_or_else(|| "-".to_owned(), |time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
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
    fn points_in_time_are_read_as_people_write_them() {
        let now = Timestamp(1_700_000_000_000);
        for (text, millis) in [
            ("@1700000000001", 1_700_000_000_001),
            ("2023-11-14T22:13:20Z", 1_700_000_000_000),
            ("2023-11-14T23:13:20.5+01:00", 1_700_000_000_500),
            ("2023-11-14 22:13:20", 1_700_000_000_000),
            ("2023-11-14T22:13", 1_699_999_980_000),
            ("2023-11-14", 1_699_920_000_000),
            ("@-1", -1),
            ("1969-12-31", -86_400_000),
            ("36500d", -1_453_600_000_000),
            ("now", 1_700_000_000_000),
            ("15m", 1_699_999_100_000),
            ("1h30m", 1_699_994_600_000),
            ("7d", 1_699_395_200_000),
        ] {
            assert_eq!(read(text, now), Some(Timestamp(millis)), "{text}");
        }
        for text in ["", "noon", "m", "-5m", "@", "2023-13-01", "12", "1.5h"] {
            assert_eq!(read(text, now), None, "{text}");
        }
        assert_eq!(shown(Some(now)), "2023-11-14T22:13:20.000Z");
    }

    #[test]
    fn spans_of_time_are_short() {
        let texts = [0, 999, 1_000, 9_999, 10_000, 90_000, 36_000_000, 200_000_000].map(duration);
        assert_eq!(texts, ["0 ms", "999 ms", "1.0 s", "9.9 s", "10 s", "1.5 min", "10 h", "2.3 d"]);
    }
}
