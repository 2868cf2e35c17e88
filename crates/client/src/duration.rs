//! Durations as people type them. The command line and the console read all of theirs here.

use std::fmt::Display;
use std::ops::RangeInclusive;

/// How to write what [`millis`] reads.
pub const EXAMPLES: &str = "90s, 15m, 1h30m, 7d or PT1H30M";

const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Reads `7d`, `1h30m`, `3 h 10 min` or ISO 8601's `P1DT2H`. A bare number is no duration.
pub fn millis(text: &str) -> Option<i64> {
    let text = text.trim();
    match text.strip_prefix('P') {
        Some(rest) => iso(rest),
        None => sum(text.strip_prefix('+').unwrap_or(text), |unit| match unit.trim() {
            "ms" | "millisecond" | "milliseconds" => Some(1),
            "s" | "second" | "seconds" => Some(SECOND),
            "m" | "min" | "minute" | "minutes" => Some(MINUTE),
            "h" | "hour" | "hours" => Some(HOUR),
            "d" | "day" | "days" => Some(DAY),
            _ => None,
        }),
    }
}

fn iso(text: &str) -> Option<i64> {
    // Each unit may appear once, and only in this order.
    let part = |text: &str, units: &[(&str, i64)]| {
        let mut units = units.iter();
        sum(text, |unit| units.find(|(name, _)| *name == unit).map(|(_, millis)| *millis))
    };
    let days = |text| part(text, &[("D", DAY)]);
    let clock = |text| part(text, &[("H", HOUR), ("M", MINUTE), ("S", SECOND)]);
    match text.split_once('T') {
        None => days(text),
        Some(("", time)) => clock(time),
        Some((date, time)) => days(date)?.checked_add(clock(time)?),
    }
}

/// Adds up one or more numbers, each followed by its unit.
fn sum(mut text: &str, mut unit_millis: impl FnMut(&str) -> Option<i64>) -> Option<i64> {
    let mut total = 0_i64;
    loop {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let (unit, rest) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        total = total.checked_add(number.parse::<i64>().ok()?.checked_mul(unit_millis(unit)?)?)?;
        if rest.is_empty() {
            return Some(total);
        }
        text = rest;
    }
}

/// Returns the parser for an option that counts in whole seconds. It takes a bare number as seconds.
pub fn seconds<T>(range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone + use<T>
where
    T: TryFrom<i128> + PartialOrd + Display + Clone,
{
    move |text| {
        let seconds = match (text.parse::<i128>(), millis(text)) {
            (Ok(seconds), _) => seconds,
            (_, Some(millis)) if millis % SECOND == 0 => i128::from(millis / SECOND),
            (_, Some(_)) => return Err("not a whole number of seconds".to_owned()),
            (_, None) => return Err(format!("not a duration; write a number of seconds, or {EXAMPLES}")),
        };
        let seconds = T::try_from(seconds).ok().filter(|seconds| range.contains(seconds));
        seconds.ok_or_else(|| format!("must be from {} to {} seconds", range.start(), range.end()))
    }
}

/// The milliseconds in the unit of a setting, if its name ends with a unit of time.
pub fn setting_unit(name: &str) -> Option<u64> {
    let millis = match name.rsplit('.').next()? {
        "ms" => 1,
        "seconds" => SECOND,
        "minutes" => MINUTE,
        "hours" => HOUR,
        _ => return None,
    };
    Some(millis.unsigned_abs())
}

/// Converts a duration such as `7d` to the unit of a setting, if it is a whole number of that unit.
pub fn setting_value(name: &str, text: &str) -> Option<u64> {
    let unit = setting_unit(name)?;
    let millis = millis(text)?.unsigned_abs();
    millis.is_multiple_of(unit).then_some(millis / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_in_every_form() {
        for text in ["90m", "+90m", "1h30m", " 1 hour 30 min ", "5400000ms", "PT90M", "PT1H30M", "P0DT5400S"]
        {
            assert_eq!(millis(text), Some(90 * MINUTE), "{text}");
        }
        assert_eq!(millis("P1DT2H3M4S"), Some(93_784_000));
        for wrong in ["", "1", "m", "-5m", "1.5h", "1h30", "1w", "999999999999d"] {
            assert_eq!(millis(wrong), None, "{wrong}");
        }
        for wrong in ["P", "PT", "P1DT", "PT1X", "PT1M1H", "PT1H1H", "P1H", "PTM"] {
            assert_eq!(millis(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_bare_number_is_seconds() {
        let parse = seconds(1..=u16::MAX);
        assert_eq!([parse("120"), parse("2m"), parse("PT2M")], [Ok(120), Ok(120), Ok(120)]);
        for (wrong, reason) in [("0", "from 1"), ("1d", "to 65535"), ("1500ms", "whole"), ("soon", "15m")] {
            assert!(parse(wrong).unwrap_err().contains(reason), "{wrong}");
        }
    }

    #[test]
    fn a_setting_gets_its_own_unit() {
        assert_eq!(setting_value("retention.ms", "7d"), Some(604_800_000));
        assert_eq!(setting_value("log.retention.hours", "7d"), Some(168));
        for (name, text) in [("log.retention.hours", "90m"), ("retention.bytes", "7m"), ("retention.ms", "7")]
        {
            assert_eq!(setting_value(name, text), None, "{name}={text}");
        }
    }
}
