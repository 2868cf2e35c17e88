//! Reads one partition up to a fixed end, in order or at chosen offsets.

use std::collections::VecDeque;
use std::time::Duration;

use klamm_types::{Offset, TopicPartition};

use crate::cluster::Cluster;
use crate::consumer::{ConsumedRecord, Consumer, ConsumerOptions, Position, Reset};
use crate::error::ClientError;
use crate::offsets::{Isolation, OffsetSpec};

/// How long one poll takes if the last offsets before the end have no records.
const POLL: Duration = Duration::from_millis(50);
/// The size of a fetch. It is small, because a replay may need only one record of each.
const FETCH_BYTES: i32 = 256 << 10;

pub(super) struct Reader {
    cluster: Cluster,
    consumer: Consumer,
    partition: TopicPartition,
    isolation: Isolation,
    end: Offset,
    /// `fetched` has all records from this offset to the position of the consumer.
    next: Offset,
    fetched: VecDeque<ConsumedRecord>,
}

/// The high watermark of a partition.
pub(super) async fn end_offset(cluster: &Cluster, partition: &TopicPartition) -> Result<Offset, ClientError> {
    visible_end(cluster, partition, Isolation::ReadUncommitted).await
}

async fn visible_end(
    cluster: &Cluster,
    partition: &TopicPartition,
    isolation: Isolation,
) -> Result<Offset, ClientError> {
    let queries = [(partition.clone(), OffsetSpec::Latest)];
    let found = cluster.offsets(&queries, isolation).await.remove(partition).transpose()?;
    found
        .and_then(|found| found.offset)
        .ok_or_else(|| ClientError::UnknownPartition { partition: partition.clone() })
}

impl Reader {
    /// Creates a reader of the records from `start` on that the partition has now.
    pub(super) async fn open(
        cluster: &Cluster,
        partition: &TopicPartition,
        start: Offset,
    ) -> Result<Self, ClientError> {
        Self::with_isolation(cluster, partition, start, Isolation::ReadUncommitted).await
    }

    /// Like [`Self::open`], for the records that a consumer with this isolation gets.
    pub(super) async fn with_isolation(
        cluster: &Cluster,
        partition: &TopicPartition,
        start: Offset,
        isolation: Isolation,
    ) -> Result<Self, ClientError> {
        let options = ConsumerOptions {
            isolation,
            reset: Reset::Earliest,
            wait_max: POLL,
            partition_bytes_max: FETCH_BYTES,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(cluster, options);
        consumer.assign(partition.clone(), Position::Offset(start));
        Ok(Self {
            end: visible_end(cluster, partition, isolation).await?,
            isolation,
            cluster: cluster.clone(),
            consumer,
            partition: partition.clone(),
            next: start,
            fetched: VecDeque::new(),
        })
    }

    pub(super) fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// Moves the end to that which the partition has now.
    pub(super) async fn extend(&mut self) -> Result<(), ClientError> {
        self.end = visible_end(&self.cluster, &self.partition, self.isolation).await?;
        Ok(())
    }

    /// Returns the next record, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<ConsumedRecord>, ClientError> {
        self.fill().await?;
        let record = self.fetched.pop_front_if(|record| record.offset < self.end);
        self.next = record.as_ref().map_or(self.next, |record| record.offset.next());
        Ok(record)
    }

    /// Returns the record at `offset`, or `None` if the partition does not have it.
    pub(super) async fn get(&mut self, offset: Offset) -> Result<Option<ConsumedRecord>, ClientError> {
        if offset >= self.end {
            return Ok(None);
        }
        let is_fetched = self.consumer.position(&self.partition).is_some_and(|position| offset <= position);
        if offset < self.next || !is_fetched {
            self.consumer.assign(self.partition.clone(), Position::Offset(offset));
            self.fetched.clear();
        }
        while self.fetched.pop_front_if(|record| record.offset < offset).is_some() {}
        self.next = offset;
        self.fill().await?;
        Ok(self.fetched.front().filter(|record| record.offset == offset).cloned())
    }

    /// Fetches until there is a record or the end is reached. Fails if the partition stays unavailable.
    async fn fill(&mut self) -> Result<(), ClientError> {
        let patience = self.cluster.options().operation_timeout;
        while self.fetched.is_empty()
            && self.consumer.position(&self.partition).is_none_or(|next| next < self.end)
        {
            self.fetched.extend(self.consumer.poll(POLL).await?);
            if let Some((_, stall)) =
                self.consumer.stalls().find(|(_, stall)| stall.since.elapsed() > patience)
            {
                return Err(stall.last.clone());
            }
        }
        Ok(())
    }
}
