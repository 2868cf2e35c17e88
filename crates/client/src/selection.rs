//! A topic or some of its partitions, as people name them for a change.

use klamm_types::{PartitionId, TopicName, TopicPartition};

use crate::admin::Admin;
use crate::error::ClientError;

/// A topic, or some of its partitions: `orders` or `orders:0,2`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicSelection {
    pub topic: TopicName,
    /// All partitions if there are none.
    pub partitions: Vec<PartitionId>,
}

impl std::str::FromStr for TopicSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (topic, numbers) = text.split_once(':').unwrap_or((text, ""));
        let topic = TopicName::new(topic).map_err(|error| error.to_string())?;
        let number = |number: &str| {
            let parsed = number.parse().ok().filter(|number| *number >= 0);
            parsed.map(PartitionId).ok_or_else(|| format!("`{number}` is no partition; write TOPIC:0,1,2"))
        };
        let numbers = numbers.split(',').filter(|_| text.contains(':')).map(number);
        Ok(Self { topic, partitions: numbers.collect::<Result<_, _>>()? })
    }
}

impl TopicSelection {
    /// The selected partitions. The topic must exist.
    pub async fn partitions_in(&self, admin: &Admin) -> Result<Vec<TopicPartition>, ClientError> {
        let view = admin.cluster().topic(self.topic.as_str()).await?;
        let numbers = match self.partitions.as_slice() {
            [] => view.partitions.iter().map(|partition| partition.partition).collect(),
            chosen => chosen.to_vec(),
        };
        Ok(numbers.into_iter().map(|number| TopicPartition::new(self.topic.clone(), number)).collect())
    }

    pub fn has(&self, at: &TopicPartition) -> bool {
        self.topic == at.topic && (self.partitions.is_empty() || self.partitions.contains(&at.partition))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_is_a_topic_or_some_of_its_partitions() {
        let read = |text: &str| text.parse::<TopicSelection>();
        let at = |partition| TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(partition));
        let all = read("orders").unwrap();
        assert!(all.has(&at(0)) && all.has(&at(7)));
        let some = read("orders:0,2").unwrap();
        assert!(some.has(&at(0)) && !some.has(&at(1)) && some.has(&at(2)));
        for wrong in ["", "orders:", "orders:x", "orders:-1", "orders:1,,2", "a b"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
