//! Reads the committed records of a topic as they appear.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{Cluster as Client, ConsumedRecord, Consumer, ConsumerOptions, Isolation, Position};
use klamm_tests::cluster::Cluster;
use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::PATIENCE;

/// A reader of a whole topic, from its beginning.
pub(crate) struct Committed {
    consumer: Consumer,
    /// All records so far: those of a partition in the order of their offsets.
    pub(crate) records: Vec<ConsumedRecord>,
}

impl Committed {
    pub(crate) fn of(cluster: &Cluster, topic: &str, partitions: i32) -> Self {
        Self::read_by(&cluster.client(), topic, partitions)
    }

    pub(crate) fn read_by(client: &Client, topic: &str, partitions: i32) -> Self {
        let options = ConsumerOptions { isolation: Isolation::ReadCommitted, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(client, options);
        for partition in 0..partitions {
            let at = TopicPartition::new(TopicName::new(topic).unwrap(), PartitionId(partition));
            consumer.assign(at, Position::Beginning);
        }
        Self { consumer, records: Vec::new() }
    }

    /// Reads until there are this many records.
    pub(crate) async fn read_until(&mut self, count: usize) {
        let deadline = Instant::now() + PATIENCE;
        while self.records.len() < count {
            let read = self.records.len();
            assert!(
                Instant::now() < deadline,
                "{read} of {count} records were committed within {PATIENCE:?}"
            );
            self.poll().await;
        }
    }

    /// Reads the records that arrive within a moment.
    pub(crate) async fn poll(&mut self) {
        self.records.extend(self.consumer.poll(Duration::from_millis(200)).await.unwrap());
    }

    /// The key and the value of each record, as texts.
    pub(crate) fn texts(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let text = |bytes: &Option<bytes::Bytes>| {
            String::from_utf8(bytes.as_deref().unwrap_or_default().to_vec()).unwrap()
        };
        self.records.iter().map(move |record| (text(&record.key), text(&record.value)))
    }
}

/// The ends up to which a topic is to be read.
type Ends = BTreeMap<TopicPartition, Offset>;

/// Reads a topic while it is written: what was visible once must not be taken back.
pub(crate) struct Follower {
    ends: oneshot::Sender<Ends>,
    reading: JoinHandle<Vec<ConsumedRecord>>,
}

impl Follower {
    pub(crate) fn start(mut committed: Committed) -> Self {
        let (ends, mut known_ends) = oneshot::channel::<Ends>();
        let reading = tokio::spawn(async move {
            let mut ends = None;
            loop {
                match committed.consumer.poll(Duration::from_millis(100)).await {
                    Ok(records) => committed.records.extend(records),
                    // A partition may be without a leader for longer than the consumer tries.
                    Err(error) => eprintln!("the follower: {error}"),
                }
                ends = ends.or_else(|| known_ends.try_recv().ok());
                let is_read = |(at, end): (&TopicPartition, &Offset)| {
                    committed.consumer.position(at).is_some_and(|position| position >= *end)
                };
                if ends.as_ref().is_some_and(|ends| ends.iter().all(is_read)) {
                    return committed.records;
                }
            }
        });
        Self { ends, reading }
    }

    /// All records up to these ends.
    pub(crate) async fn read_to(self, ends: Ends) -> Vec<ConsumedRecord> {
        self.ends.send(ends).unwrap();
        tokio::time::timeout(PATIENCE, self.reading).await.expect("the follower reads to the end").unwrap()
    }
}
