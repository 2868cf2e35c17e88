//! Points in time as people type them. The command line and the console read all of theirs here.

use std::ops::Range;

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::fmt::temporal::Pieces;
use klamm_types::Timestamp;

use crate::duration;

/// How to write what [`read`] reads.
pub const ADVICE: &str = "write a time as 2026-05-01, 2026-05-01T12:00 or 2026-05-01T14:00+02:00, how long ago as \
                          15m, 2h or 3d, or milliseconds since 1970 after an @";

/// The timestamps from 1973 to 2286. Other numbers are more likely a year, a date, or a time in another unit.
const BARE_MILLIS: Range<i64> = 100_000_000_000..10_000_000_000_000;
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Reads an ISO 8601 date or time (by default in UTC), a duration before `now`, `now`, or milliseconds since 1970.
pub fn read(text: &str, now: Timestamp) -> Option<Timestamp> {
    let text = text.trim();
    if text == "now" {
        return Some(now);
    }
    if let Some(millis) = text.strip_prefix('@') {
        return millis.parse().ok().map(Timestamp);
    }
    if let Ok(millis) = text.parse() {
        return BARE_MILLIS.contains(&millis).then_some(Timestamp(millis));
    }
    match duration::millis(text) {
        Some(ago) => now.0.checked_sub(ago).map(Timestamp),
        None => read_iso(text),
    }
}

fn read_iso(text: &str) -> Option<Timestamp> {
    // Git and many logs put a space before the offset.
    let text = text.replace(" +", "+").replace(" -", "-");
    let pieces = Pieces::parse(&text).ok()?;
    let offset_seconds = match pieces.to_numeric_offset() {
        Some(offset) => offset.seconds(),
        // A zone's name, such as [Europe/Berlin], is not looked up.
        None if pieces.time_zone_annotation().is_some() => return None,
        None => 0,
    };
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let millis = i64::try_from(local.duration_since(EPOCH).as_millis()).ok()?;
    Some(Timestamp(millis - 1_000 * i64::from(offset_seconds)))
}

/// The date and time in UTC, if its year has at most four digits.
pub fn in_utc(at: Timestamp) -> Option<DateTime> {
    EPOCH.checked_add(SignedDuration::from_millis(at.0)).ok()
}

/// A time as `2026-05-01T12:00:00.000Z`, or in milliseconds if it is out of range. [`read`] reads both.
pub fn written(at: Timestamp) -> String {
    in_utc(at).map_or_else(|| format!("@{}", at.0), |time| format!("{time:.3}Z"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_700_000_000_000);

    #[test]
    fn times_are_read_as_people_and_kafkas_tools_write_them() {
        for (text, millis) in [
            ("2023-11-14T22:13:20Z", 1_700_000_000_000),
            ("2023-11-14T22:13:20.250", 1_700_000_000_250),
            ("2023-11-14T23:13:20.5+01:00", 1_700_000_000_500),
            ("2023-11-14T16:43:20.5-0530", 1_700_000_000_500),
            ("2023-11-15T00:13:20+02", 1_700_000_000_000),
            ("2023-11-14 16:43:20 -05:30", 1_700_000_000_000),
            (" 2023-11-14 22:13:20 ", 1_700_000_000_000),
            ("2023-11-14 22:13Z", 1_699_999_980_000),
            ("2023-11-14T22:13", 1_699_999_980_000),
            ("2023-11-14", 1_699_920_000_000),
            ("1969-12-31", -86_400_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
            ("1700000000001", 1_700_000_000_001),
            ("@15", 15),
            ("@-1", -1),
            ("now", 1_700_000_000_000),
            ("15m", 1_699_999_100_000),
            ("1h30m", 1_699_994_600_000),
            ("36500d", -1_453_600_000_000),
        ] {
            assert_eq!(read(text, NOW), Some(Timestamp(millis)), "{text}");
        }
    }

    #[test]
    fn what_could_mean_another_time_is_refused() {
        let dates = ["27-01-08", "27-01-08T10:00:00Z", "08-01-27 10:00", "08.01.2027", "01/08/2027"];
        let numbers = ["15", "-5", "2027", "20270108", "1700000000", "1700000000000000"];
        let partial = ["12:00", "12:00:00", "6M", "1h30", "-5m", "2027-01-08T10:00[Europe/Berlin]"];
        let invalid = ["", "noon", "é", "@", "2023-13-01", "2025-02-29T00:00", "2026-12-18T24:00:00"];
        for text in [&dates[..], &numbers, &partial, &invalid].concat() {
            assert_eq!(read(text, NOW), None, "{text}");
        }
    }

    #[test]
    fn what_is_written_is_read_as_the_same_time() {
        assert_eq!(written(NOW), "2023-11-14T22:13:20.000Z");
        for at in [1_234_567_890_123, 0, -1, -100_000_000_000_000, i64::MIN, i64::MAX].map(Timestamp) {
            assert_eq!(read(&written(at), NOW), Some(at));
        }
    }
}
