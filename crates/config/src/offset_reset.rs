//! The values of `share.auto.offset.reset`.

use std::time::Duration;

/// Where a share group starts to read a partition for which it has no state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

impl OffsetReset {
    /// Reads `latest`, `earliest` or `by_duration:PnDTnHnMn.nS`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ => duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// `PnDTnHnMn.nS`: every part may be missing, one must be there, and none is negative.
fn duration(text: &str) -> Option<Duration> {
    const DAYS: &[(char, u32)] = &[('D', 86_400)];
    const TIME: &[(char, u32)] = &[('H', 3_600), ('M', 60), ('S', 1)];
    let rest = text.strip_prefix('P')?;
    match rest.split_once('T') {
        None => sum(rest, DAYS),
        Some(("", time)) => sum(time, TIME),
        Some((days, time)) => Some(sum(days, DAYS)?.saturating_add(sum(time, TIME)?)),
    }
}

/// Adds up at least one number. Each has a unit, in the order of `units`, which lists their seconds.
fn sum(mut text: &str, units: &[(char, u32)]) -> Option<Duration> {
    let mut total: Option<Duration> = None;
    for &(unit, seconds) in units {
        let Some((number, rest)) = text.split_once(unit) else { continue };
        if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            return None;
        }
        let part = match unit {
            'S' => Duration::try_from_secs_f64(number.parse().ok()?).unwrap_or(Duration::MAX),
            _ => Duration::from_secs(seconds.into()) * number.parse::<u32>().ok()?,
        };
        total = Some(total.unwrap_or_default().saturating_add(part));
        text = rest;
    }
    total.filter(|_| text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_iso_8601() {
        let parse = |duration: &str| OffsetReset::parse(&format!("by_duration:{duration}"));
        for (text, millis) in [
            ("P1D", 86_400_000),
            ("PT1H", 3_600_000),
            ("PT5M", 300_000),
            ("PT0.5S", 500),
            ("P1DT2H3M4.5S", 93_784_500),
            ("PT1H30S", 3_630_000),
        ] {
            assert_eq!(parse(text), Some(OffsetReset::ByDuration(Duration::from_millis(millis))), "{text}");
        }
        for bad in ["", "P", "PT", "1D", "P1H", "PT1D", "PT1S1M", "PTS", "PT1", "P-1D", "PT1.5H", "P1DT"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
        assert_eq!(OffsetReset::parse("latest"), Some(OffsetReset::Latest));
        assert_eq!(OffsetReset::parse("earliest"), Some(OffsetReset::Earliest));
        assert_eq!(OffsetReset::parse("none"), None);
    }
}
