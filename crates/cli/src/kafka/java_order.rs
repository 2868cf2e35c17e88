//! The iteration order of strings in Java's `HashMap`.
//!
//! Kafka's tools print settings in this order, and scripts compare their output.

/// Sorts `items` in the iteration order of a map with `names` entries.
pub(super) fn sort<T>(items: &mut [T], names: usize, name: impl Fn(&T) -> &str) {
    // The table doubles when it is three quarters full.
    let mut size = 16;
    while names > size / 4 * 3 {
        size *= 2;
    }
    items.sort_by_key(|item| {
        let hash = hash(name(item));
        (hash ^ (hash >> 16)) as usize & (size - 1)
    });
}

/// `String.hashCode`.
fn hash(text: &str) -> u32 {
    text.encode_utf16().fold(0, |hash: u32, unit| hash.wrapping_mul(31).wrapping_add(unit.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Printed by `java.util.HashMap`.
    #[test]
    fn settings_stand_as_in_a_map() {
        assert_eq!(
            hash("retention.ms"),
            "retention.ms"
                .bytes()
                .fold(0_i32, |h, b| h.wrapping_mul(31).wrapping_add(b.into()))
                .cast_unsigned()
        );
        let mut names = ["cleanup.policy", "compression.type", "min.insync.replicas", "retention.ms"];
        sort(&mut names, 33, |name| name);
        assert_eq!(names, ["compression.type", "min.insync.replicas", "cleanup.policy", "retention.ms"]);
    }
}
