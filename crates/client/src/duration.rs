//! Durations in options, for the command line and the console.

use std::fmt::Display;
use std::ops::RangeInclusive;

pub use klamm_config::duration_millis as millis;

/// How to write what [`millis`] reads.
pub const EXAMPLES: &str = "90s, 15m, 1h30m, 7d or PT1H30M";

const SECOND: i64 = 1_000;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_is_seconds() {
        let parse = seconds(1..=u16::MAX);
        assert_eq!([parse("120"), parse("2m"), parse("PT2M")], [Ok(120), Ok(120), Ok(120)]);
        for (wrong, reason) in [("0", "from 1"), ("1d", "to 65535"), ("1500ms", "whole"), ("soon", "15m")] {
            assert!(parse(wrong).unwrap_err().contains(reason), "{wrong}");
        }
    }
}
