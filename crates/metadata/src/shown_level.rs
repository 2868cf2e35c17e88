//! The levels of features as clients, messages and the manual show them.
//!
//! Klamm numbers the levels of `metadata.version` from 1, since its records are unrelated to Kafka's. Kafka's
//! tools print a level as the release that introduced it, and know no level below 7. Clients therefore see
//! shifted levels: our newest level appears as that of Kafka 4.4, and levels in requests are shifted back.

use crate::METADATA_VERSION;

/// Added to a level of `metadata.version`: 1 becomes 27, which Kafka calls 4.1-IV1.
const METADATA_SHIFT: i16 = 26;

/// Levels 6 and 7 have the same records, so both appear as 32. Level 8 is then 33, which Kafka calls 4.4-IV2.
const SHARED_LEVEL: i16 = 7;

/// Converts a level to the one that clients see.
pub fn shown_level(feature: &str, level: u16) -> i16 {
    let level = i16::try_from(level).unwrap_or(i16::MAX);
    let is_shifted = feature == METADATA_VERSION && level > 0;
    let shift = METADATA_SHIFT - i16::from(level >= SHARED_LEVEL);
    if is_shifted { level.saturating_add(shift) } else { level }
}

/// Converts a level from a request. `None` if the feature has no such level, for example if it is one of
/// Kafka's levels of `metadata.version` that is older than any of ours.
pub fn meant_level(feature: &str, level: i16) -> Option<u16> {
    let shift =
        METADATA_SHIFT - i16::from(level >= shown_level(METADATA_VERSION, SHARED_LEVEL.unsigned_abs()));
    let level = u16::try_from(level).ok()?;
    if feature != METADATA_VERSION || level == 0 {
        return Some(level);
    }
    level.checked_sub(shift.unsigned_abs()).filter(|level| *level > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_versions_are_converted_to_kafkas_levels_and_back() {
        for (ours, kafkas) in [(0, 0), (1, 27), (2, 28), (3, 29), (4, 30), (7, 32), (8, 33)] {
            assert_eq!(shown_level(METADATA_VERSION, ours), kafkas);
            assert_eq!(meant_level(METADATA_VERSION, kafkas), Some(ours));
        }
        assert_eq!(meant_level(METADATA_VERSION, 7), None);
        assert_eq!(meant_level(METADATA_VERSION, -1), None);
        assert_eq!((shown_level("other", 2), meant_level("other", 2)), (2, Some(2)));
    }
}
