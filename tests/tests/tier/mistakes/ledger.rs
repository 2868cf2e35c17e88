//! The acknowledged records of a topic, as its producer knows them. This is the oracle of the campaign.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Consumer, ConsumerOptions, OwnedRecord, Position, Producer, ProducerOptions};
use klamm_tests::cluster::Cluster;
use klamm_tests::setup;
use klamm_types::{Offset, PartitionId, SplitMix64, TopicName, TopicPartition};
use tokio::time::{Instant, timeout};

const DAY_MS: i64 = 86_400_000;
/// A write or a read that takes longer is given up. That alone is no failure.
const ATTEMPT: Duration = Duration::from_secs(3);

pub(super) struct Ledger {
    pub(super) at: TopicPartition,
    /// Whether the topic keeps everything by the brokers' default, and gets records that are 30 days old.
    /// Otherwise it keeps a week by its own setting, and gets new records.
    pub(super) is_archive: bool,
    /// The records that no request has given up.
    owed: BTreeMap<Offset, Bytes>,
}

impl Ledger {
    pub(super) fn new(topic: &str, is_archive: bool) -> Self {
        let at = TopicPartition::new(TopicName::new(topic).unwrap(), PartitionId(0));
        Self { at, is_archive, owed: BTreeMap::new() }
    }

    /// The offset after the newest record that is owed.
    pub(super) fn end(&self) -> Offset {
        self.owed.keys().next_back().map_or(Offset::ZERO, |last| last.next())
    }

    pub(super) fn give_up_below(&mut self, offset: Offset) {
        self.owed = self.owed.split_off(&offset);
    }

    /// What `klamm tier recover` must bring back as `topic`, once the records below `offset` are deleted.
    pub(super) fn recovered_below(&self, offset: Offset, topic: &str) -> Self {
        let owed = self.owed.range(..offset).map(|(offset, value)| (*offset, value.clone())).collect();
        Self { owed, ..Self::new(topic, self.is_archive) }
    }

    pub(super) fn give_up_oldest(&mut self, count: usize) {
        for _ in 0..count {
            self.owed.pop_first();
        }
    }

    /// Sends three records, each in a batch of its own, and returns how many were acknowledged.
    pub(super) async fn write(&mut self, cluster: &Cluster, random: &mut SplitMix64) -> usize {
        let options = ProducerOptions { delivery_timeout: ATTEMPT, ..ProducerOptions::default() };
        let producer = Producer::new(cluster.client(), options);
        let timestamp = setup::now().plus_millis(if self.is_archive { -30 * DAY_MS } else { 0 });
        for count in 0..3 {
            let value = Bytes::from(format!("{:x}", random.next_u64()));
            let send = async {
                let record = OwnedRecord::of_value(timestamp, value.clone());
                producer.send(&self.at, record).await.ok()?.wait().await.ok()?.offset
            };
            let Ok(Some(offset)) = timeout(ATTEMPT, send).await else { return count };
            let earlier = self.owed.insert(offset, value);
            assert_eq!(earlier, None, "{} has acknowledged two records at {offset}", self.at);
        }
        3
    }

    /// Reads the topic as a new consumer does, and fails unless it gets each record that is owed.
    pub(super) async fn read(&self, cluster: &Cluster) -> Result<(), String> {
        let options = ConsumerOptions { wait_max: Duration::from_millis(100), ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(&cluster.client(), options);
        consumer.assign(self.at.clone(), Position::Beginning);
        let mut missing = self.owed.clone();
        let deadline = Instant::now() + ATTEMPT;
        while !missing.is_empty() && Instant::now() < deadline {
            let Ok(records) = timeout(ATTEMPT, consumer.poll(Duration::from_millis(200))).await else {
                break;
            };
            for record in records.map_err(|error| format!("{}: {error}", self.at))? {
                if missing.get(&record.offset) == record.value.as_ref() {
                    missing.remove(&record.offset);
                }
            }
        }
        let offsets: Vec<_> = missing.keys().map(|offset| offset.0).collect();
        let start = consumer.log_start(&self.at);
        if offsets.is_empty() {
            Ok(())
        } else {
            Err(format!("{} lacks {offsets:?}; it starts at {start:?}", self.at))
        }
    }
}
