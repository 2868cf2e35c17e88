//! A compacted topic that is written in transactions during the faults. After each fault every replica leads in turn, and
//! must serve the committed value of each key to `read_committed` consumers, and no aborted one.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Admin, Cluster as Client, ConsumedRecord, Isolation, NewTopic, OffsetSpec};
use klamm_tests::cluster::{ClusterSpec, wait_for};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload::read_logs;
use klamm_types::{BrokerId, Offset, SplitMix64, TopicPartition};
use tokio::time::{Instant, sleep};

use super::rig::PATIENCE;

const TOPIC: &str = "accounts";
/// `delete.retention.ms`.
const RETENTION: Duration = Duration::from_secs(2);
/// The time between two transactions.
const PAUSE: Duration = Duration::from_millis(50);
/// The beginning of the few keys that are overwritten all the time.
const HOT: &str = "hot";
/// A producer deletes keys that it wrote once while it has more than this many.
const COLD_KEYS: usize = 20;

pub(crate) fn partition() -> TopicPartition {
    TopicPartition::parse_dir_name(&format!("{TOPIC}-0")).unwrap()
}

pub(crate) fn with_settings(spec: ClusterSpec) -> ClusterSpec {
    spec.with("log.cleaner.backoff.ms", "500").with("transaction.state.log.num.partitions", "3")
}

/// A producer with keys of its own, so that the order of its commits is the order of their values.
struct Writer {
    producer: TransactionalProducer,
    /// The keys and values of its open transaction.
    open: Vec<(String, Option<String>)>,
}

pub(crate) struct Accounts {
    client: Client,
    chance: SplitMix64,
    /// One for each transaction protocol.
    writers: Vec<Writer>,
    /// The committed value of each key.
    table: BTreeMap<String, String>,
    aborted: BTreeSet<String>,
    transactions: usize,
    comparisons: usize,
}

impl Accounts {
    pub(crate) async fn create(client: Client, seed: u64) -> Self {
        let retention = RETENTION.as_millis().to_string();
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "1000"),
            ("delete.retention.ms", retention.as_str()),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(TOPIC) };
        Admin::new(client.clone()).create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
        let mut writers = Vec::new();
        for generation in [Generation::Older, Generation::Newer] {
            let id = format!("{generation:?}");
            let producer = TransactionalProducer::start(client.clone(), &id, generation).await.unwrap();
            writers.push(Writer { producer, open: Vec::new() });
        }
        Self {
            client,
            chance: SplitMix64::new(seed),
            writers,
            table: BTreeMap::new(),
            aborted: BTreeSet::new(),
            transactions: 0,
            comparisons: 0,
        }
    }

    /// Writes transactions, of which at least one is open at any time, and finally ends them all.
    pub(crate) async fn write_until(&mut self, is_over: &Cell<bool>) {
        while !is_over.get() {
            let writer = self.transactions % self.writers.len();
            self.end(writer).await;
            self.begin(writer).await;
            sleep(PAUSE).await;
        }
        for writer in 0..self.writers.len() {
            self.end(writer).await;
        }
    }

    /// Overwrites a hot key, and writes a new key or deletes an older one. Nothing hides a missed deletion later.
    async fn begin(&mut self, writer: usize) {
        self.transactions += 1;
        let number = self.transactions;
        let prefix = format!("cold {writer} ");
        let cold: Vec<_> = self.table.keys().filter(|key| key.starts_with(&prefix)).collect();
        let second = if cold.len() > COLD_KEYS {
            (cold[self.chance.index(cold.len())].clone(), None)
        } else {
            (format!("{prefix}{number}"), Some(format!("second of {number}")))
        };
        let first = (format!("{HOT} {writer} {}", self.chance.index(2)), Some(format!("first of {number}")));
        let Writer { producer, open } = &mut self.writers[writer];
        for (key, value) in [first, second] {
            producer.send(&partition(), &key, value.as_deref()).await.unwrap();
            open.push((key, value));
        }
    }

    /// Commits the open transaction, or aborts one in three.
    async fn end(&mut self, writer: usize) {
        let Writer { producer, open } = &mut self.writers[writer];
        if open.is_empty() {
            return;
        }
        let is_committed = self.chance.index(3) > 0;
        producer.end(is_committed).await.unwrap();
        for (key, value) in open.drain(..) {
            match value {
                Some(value) if is_committed => _ = self.table.insert(key, value),
                None if is_committed => _ = self.table.remove(&key),
                value => self.aborted.extend(value),
            }
        }
    }

    /// Lets each replica lead, and compares what it serves with the committed transactions.
    pub(crate) async fn compare_leaders(&mut self) {
        let admin = Admin::new(self.client.clone());
        for leader in self.chance.shuffled(vec![1, 2, 3]).into_iter().map(BrokerId) {
            wait_for("the election", PATIENCE, async || elect(&admin, leader).await).await.unwrap();
            let what = format!("broker {leader} serves the committed values");
            wait_for(&what, PATIENCE, async || self.compare(leader).await).await.unwrap();
            self.comparisons += 1;
        }
    }

    /// Panics if the leader serves something wrong. An error means that the comparison must be repeated.
    async fn compare(&self, leader: BrokerId) -> Result<(), String> {
        let end = self.end_offset(Isolation::ReadUncommitted).await?;
        let stable = self.end_offset(Isolation::ReadCommitted).await?;
        if stable < end {
            return Err(format!("a transaction is open at {stable} of {end}"));
        }
        let begun = Instant::now();
        let mut table = BTreeMap::new();
        for record in read(&self.client, Isolation::ReadCommitted).await? {
            let key = text(record.key.as_ref().unwrap());
            match record.value.as_ref().map(text) {
                Some(value) => {
                    assert!(!self.aborted.contains(&value), "broker {leader} serves the aborted {value}");
                    table.insert(key, value);
                }
                None => _ = table.remove(&key),
            }
        }
        // As in Kafka, a consumer that takes longer may miss a tombstone.
        if table != self.table && begun.elapsed() > RETENTION {
            return Err(format!("a slow read has found {table:?}, not {:?}", self.table));
        }
        assert_eq!(table, self.table, "broker {leader}");
        Ok(())
    }

    async fn end_offset(&self, isolation: Isolation) -> Result<Offset, String> {
        let ends = self.client.offsets(&[(partition(), OffsetSpec::Latest)], isolation).await;
        let (_, end) = ends.into_iter().next().unwrap();
        Ok(end.map_err(|error| error.to_string())?.offset.unwrap_or(Offset::ZERO))
    }
}

impl fmt::Display for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transactions, comparisons, .. } = self;
        write!(f, "{transactions} transactions; {comparisons} leaders have served the committed values")
    }
}

/// Waits until the cleaner could have removed the tombstones and markers that are written next, had it not to wait for an
/// absent replica. The accounts must be written meanwhile.
pub(crate) async fn outlast_tombstones(client: &Client) {
    // The first passes remove their records and start the retention time.
    for _ in 0..3 {
        until_next_pass(client).await;
    }
    sleep(RETENTION).await;
    until_next_pass(client).await;
}

/// Waits until the leader has compacted everything that is written now.
async fn until_next_pass(client: &Client) {
    let mut newest: Option<Offset> = None;
    let passed = wait_for("a pass of the cleaner", PATIENCE, async || {
        // The cleaner has the lowest priority, so leave the processor to it.
        sleep(Duration::from_millis(250)).await;
        let mut records = read(client, Isolation::ReadUncommitted).await?;
        records.retain(|record| record.key.as_ref().is_some_and(|key| key.starts_with(HOT.as_bytes())));
        let newest = *newest.get_or_insert(records.last().ok_or("nothing is written")?.offset);
        let is_left = records.iter().any(|record| record.offset == newest);
        if is_left { Err(format!("offset {newest} is left")) } else { Ok(()) }
    });
    passed.await.unwrap();
}

async fn read(client: &Client, isolation: Isolation) -> Result<Vec<ConsumedRecord>, String> {
    let logs = read_logs(client, [partition()].into_iter(), isolation).await;
    Ok(logs.map_err(|error| error.to_string())?.into_values().flatten().collect())
}

fn text(bytes: &Bytes) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Succeeds once `leader` leads the accounts, and their replicas and those of the coordinators are all in sync.
async fn elect(admin: &Admin, leader: BrokerId) -> Result<(), String> {
    let text = |error: klamm_client::ClientError| error.to_string();
    let others = [1, 2, 3].map(BrokerId).into_iter().filter(|broker| *broker != leader);
    let order = [leader].into_iter().chain(others).collect();
    admin.reassign(&[(partition(), Some(order))]).await.map_err(text)?;
    admin.elect_leaders(false, Some(&[partition()])).await.map_err(text)?;
    let accounts = admin.wait_for_leaders(TOPIC).await.map_err(text)?.partitions;
    let states = admin.wait_for_leaders("__transaction_state").await.map_err(text)?.partitions;
    let is_whole = accounts.iter().chain(&states).all(|partition| partition.in_sync_replicas.len() == 3);
    if is_whole && accounts[0].leader == Some(leader) {
        return Ok(());
    }
    sleep(PAUSE).await;
    Err(format!("{accounts:?}, {states:?}"))
}
