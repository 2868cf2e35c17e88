//! Maps a key to a partition of a coordinator's topic.

use crate::PartitionId;

/// The partition of `key` in a topic with `partitions` partitions, as Kafka's brokers and clients compute it.
/// `None` if there are no partitions.
pub fn partition_for_key(key: &str, partitions: usize) -> Option<PartitionId> {
    let partitions = i32::try_from(partitions).ok().filter(|count| *count > 0)?;
    // Java: Math.abs(Integer.MIN_VALUE) is negative, for which Kafka takes 0.
    let hash = java_hash(key).checked_abs().unwrap_or(0);
    Some(PartitionId(hash % partitions))
}

/// `String.hashCode` of Java.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_partitions_that_java_gives_them() {
        assert_eq!(java_hash(""), 0);
        assert_eq!(java_hash("hello"), 99_162_322);
        assert_eq!(java_hash("Größe"), 69_209_585);
        assert_eq!(java_hash("😀"), 1_772_899, "each half of the surrogate pair counts");
        assert_eq!(java_hash("polygenelubricants"), i32::MIN);
        assert_eq!(partition_for_key("hello", 50), Some(PartitionId(22)));
        assert_eq!(partition_for_key("polygenelubricants", 50), Some(PartitionId(0)));
        assert_eq!(partition_for_key("hello", 0), None);
    }
}
