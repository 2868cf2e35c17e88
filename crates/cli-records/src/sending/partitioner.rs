//! Chooses the partition of each record that names none.

use klamm_client::partition_of_key;
use klamm_types::{PartitionId, TopicName, TopicPartition};

use crate::process::now;

/// Records without a key go to one partition until this many bytes were sent, so that they form large batches.
const BYTES_EACH: usize = 16 << 10;

/// Chooses partitions as Kafka's producers do.
#[derive(Debug)]
pub(super) struct Partitioner {
    topic: TopicName,
    partitions: usize,
    current: usize,
    bytes: usize,
}

impl Partitioner {
    pub(super) fn new(topic: TopicName, partitions: usize) -> Self {
        // Successive runs should not all begin with the same partition.
        let current = usize::try_from(now().0).unwrap_or(0) % partitions.max(1);
        Self { topic, partitions, current, bytes: 0 }
    }

    /// The partition of a record with this key, or of the next `size` bytes without one.
    pub(super) fn choose(&mut self, key: Option<&[u8]>, size: usize) -> TopicPartition {
        let partition = match key {
            Some(key) => partition_of_key(key, self.partitions),
            None => {
                if self.bytes >= BYTES_EACH {
                    self.current = (self.current + 1) % self.partitions.max(1);
                    self.bytes = 0;
                }
                self.bytes += size;
                self.current
            }
        };
        self.at(i32::try_from(partition).unwrap_or(i32::MAX))
    }

    pub(super) fn at(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), PartitionId(partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_without_a_key_fill_one_partition_after_the_other() {
        let mut partitioner = Partitioner::new(TopicName::new("t").unwrap(), 3);
        let first = partitioner.choose(None, BYTES_EACH);
        let second = partitioner.choose(None, 1);
        assert_eq!((first.partition.0 + 1) % 3, second.partition.0);
        assert_eq!(partitioner.choose(None, 1), second);
        assert_eq!(partitioner.choose(Some(b"k"), 1), partitioner.choose(Some(b"k"), BYTES_EACH));
    }
}
