//! Where the records come from: explicit partitions, or a group's assignment.

use std::time::Duration;

use klamm_client::{ClientError, ConsumedRecord, Consumer, GroupConsumer};

use crate::kafka::patterns::Pattern;
use crate::new_partitions::NewPartitions;

pub(super) enum Reader {
    /// The partition of `--partition`.
    Partition(Consumer),
    /// All partitions of one topic, or of those that match a pattern.
    Topics(Consumer, Box<NewPartitions>, Option<Pattern>),
    Group(Box<GroupConsumer>),
}

impl Reader {
    pub(super) async fn poll(&mut self, limit: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        match self {
            Self::Partition(consumer) => consumer.poll(limit).await,
            Self::Topics(consumer, added, pattern) => {
                added
                    .assign(consumer, |name| pattern.as_ref().is_none_or(|pattern| pattern.matches(name)))
                    .await;
                consumer.poll(limit).await
            }
            Self::Group(member) => member.poll(limit).await,
        }
    }

    /// A record was printed.
    pub(super) fn printed(&mut self, record: &ConsumedRecord) {
        if let Self::Group(member) = self {
            member.processed(record);
        }
    }

    /// Commits what was printed, and leaves the group.
    pub(super) async fn close(self) -> Result<(), ClientError> {
        match self {
            Self::Partition(_) | Self::Topics(..) => Ok(()),
            Self::Group(member) => member.close().await,
        }
    }
}
