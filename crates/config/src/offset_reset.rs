//! The values of `share.auto.offset.reset`.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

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

/// Stored values must suit Kafka and every broker of the cluster, so jiff's other forms are refused.
fn duration(text: &str) -> Option<Duration> {
    let is_known = |c: char| c.is_ascii_digit() || "PDTHMS".contains(c) || (c == '.' && text.ends_with('S'));
    if !text.starts_with('P') || !text.chars().all(is_known) {
        return None;
    }
    text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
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
