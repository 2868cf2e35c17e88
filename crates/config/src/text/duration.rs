//! Durations as people type them, for the command line, the console and settings.

use jiff::{Span, SpanRelativeTo};

/// Reads `7d`, `1.5h`, `3 h 10 min` or ISO 8601's `P1DT2H`, as whole milliseconds. A bare number is no duration, and
/// neither are months and years, whose lengths vary.
pub fn duration_millis(text: &str) -> Option<i64> {
    // Otherwise `1,200s` would be 1.2 seconds, and the time of day `12:00:00` twelve hours.
    if text.contains([',', ':']) {
        return None;
    }
    let span: Span = text.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    if duration.is_negative() || duration.subsec_nanos() % 1_000_000 != 0 {
        return None;
    }
    duration.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_in_every_form() {
        for text in ["90m", "+90m", "1h30m", "1.5h", " 1 hour 30 min ", "5400000ms", "PT90M", "P0DT5400S"] {
            assert_eq!(duration_millis(text), Some(5_400_000), "{text}");
        }
        assert_eq!(duration_millis("P1DT2H3M4S"), Some(93_784_000));
        assert_eq!(duration_millis("1w"), Some(604_800_000));
    }

    #[test]
    fn what_is_ambiguous_or_malformed_is_no_duration() {
        for text in ["6M", "6mo", "P6M", "1y", "1,200s", "12:00:00", "1", "1h30", "-5m", "5m ago", "1us"] {
            assert_eq!(duration_millis(text), None, "{text}");
        }
        for text in ["", "m", "999999999999d", "P", "PT", "P1DT", "PT1X", "PT1M1H", "PT1H1H", "P1H", "PTM"] {
            assert_eq!(duration_millis(text), None, "{text}");
        }
    }
}
