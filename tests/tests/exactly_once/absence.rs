//! Replicas of a compacted topic that are away for much longer than `delete.retention.ms`, and then lead.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use klamm_client::{Admin, ConsumedRecord, Isolation, NewTopic};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::requests::admin_page;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload::read_logs;
use klamm_types::{BrokerId, SplitMix64, TopicPartition};

use super::{PATIENCE, three};

const TOPIC: &str = "accounts";
/// The key that is overwritten to keep the cleaner busy.
const FILLER: &str = "filler";
const KEYS: usize = 6;
/// A partition remembers five batches of a producer, and keeps the markers of their transactions.
const LATER_TRANSACTIONS: usize = 6;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_away_serves_no_deleted_or_aborted_records() {
    run(1, 1).await;
}

#[ignore = "takes minutes"]
#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_away_in_turn_while_their_topic_is_compacted() {
    run(2, 4).await;
}

#[ignore = "takes half a minute"]
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_restored_from_before_a_removed_tombstone_serves_no_deleted_record() {
    let mut history = History::start(3).await;
    for _ in 0..3 {
        history.transaction(1, true).await;
    }
    let data = history.cluster.home(1).join("data");
    let last_week = history.cluster.path().join("last-week");
    history.cluster.node(1).terminate(PATIENCE).await.unwrap();
    assert!(Command::new("cp").arg("-a").arg(&data).arg(&last_week).status().unwrap().success());
    history.cluster.node(1).restart().unwrap();
    history.cluster.wait_ready().await.unwrap();
    history.delete_older_keys().await;
    for leader in [3, 2] {
        history.check_leader(BrokerId(leader)).await;
        history.until_tombstones_are_gone().await;
    }
    history.cluster.node(1).terminate(PATIENCE).await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&last_week, &data).unwrap();
    history.cluster.node(1).restart().unwrap();
    history.cluster.wait_ready().await.unwrap();
    let node = history.cluster.node(1);
    let found = wait_for("the old log is found", PATIENCE, async || {
        if node.log_end(usize::MAX).contains("that this log never had") {
            Ok(())
        } else {
            Err(node.log_end(10))
        }
    });
    found.await.unwrap();
    history.check_leader(BrokerId(1)).await;
}

async fn run(seed: u64, absences: usize) {
    let mut history = History::start(seed).await;
    for _ in 0..absences {
        // The replica sees values, and transactions of both generations that are still open.
        for producer in 0..history.producers.len() {
            history.transaction(producer, true).await;
        }
        let open = [history.begin(0).await, history.begin(1).await];
        let absent = 1 + u16::try_from(history.chance.index(3)).unwrap();
        history.cluster.node(absent).kill().unwrap();
        for (producer, writes) in open.into_iter().enumerate() {
            history.end(producer, writes, false).await;
        }
        for _ in 0..LATER_TRANSACTIONS {
            for producer in 0..history.producers.len() {
                history.transaction(producer, true).await;
            }
        }
        history.delete_older_keys().await;
        // One pass starts the retention time, and the next could remove the tombstones and markers.
        for _ in 0..3 {
            history.until_next_pass().await;
        }
        history.until_held_back_by(absent).await;
        history.cluster.node(absent).restart().unwrap();
        history.cluster.wait_ready().await.unwrap();
        for leader in history.chance.shuffled(vec![1, 2, 3]) {
            history.check_leader(BrokerId(leader)).await;
        }
        history.until_tombstones_are_gone().await;
    }
}

/// The keys and values of a transaction.
type Writes = Vec<(String, Option<String>)>;

struct History {
    cluster: Cluster,
    at: TopicPartition,
    chance: SplitMix64,
    producers: Vec<TransactionalProducer>,
    /// The committed value of each key.
    table: BTreeMap<String, String>,
    aborted: Vec<String>,
    /// The number of the last value.
    count: usize,
}

impl History {
    async fn start(seed: u64) -> Self {
        let spec =
            three().with("log.cleaner.backoff.ms", "100").with("auto.leader.rebalance.enable", "false");
        let cluster = Cluster::start(&spec).await.unwrap();
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("delete.retention.ms", "1"),
            ("min.cleanable.dirty.ratio", "0"),
        ];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(TOPIC) };
        cluster.admin().create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
        let mut producers = Vec::new();
        for generation in [Generation::Older, Generation::Newer] {
            let id = format!("{generation:?}");
            producers.push(TransactionalProducer::start(cluster.client(), &id, generation).await.unwrap());
        }
        let at = TopicPartition::parse_dir_name(&format!("{TOPIC}-0")).unwrap();
        Self {
            cluster,
            at,
            chance: SplitMix64::new(seed),
            producers,
            table: BTreeMap::new(),
            aborted: Vec::new(),
            count: 0,
        }
    }

    /// Writes a new key and one of the few that all transactions share.
    async fn begin(&mut self, producer: usize) -> Writes {
        let keys = [format!("once {}", self.count), format!("shared {}", self.chance.index(KEYS))];
        let mut writes = Vec::new();
        for key in keys {
            self.count += 1;
            let value = format!("value {}", self.count);
            self.producers[producer].send(&self.at, &key, Some(&value)).await.unwrap();
            writes.push((key, Some(value)));
        }
        writes
    }

    async fn end(&mut self, producer: usize, writes: Writes, committed: bool) {
        self.producers[producer].end(committed).await.unwrap();
        for (key, value) in writes {
            match value {
                Some(value) if committed => _ = self.table.insert(key, value),
                None if committed => _ = self.table.remove(&key),
                value => self.aborted.extend(value),
            }
        }
    }

    async fn transaction(&mut self, producer: usize, committed: bool) {
        let writes = self.begin(producer).await;
        self.end(producer, writes, committed).await;
    }

    /// Deletes all keys that were written once, except for one.
    async fn delete_older_keys(&mut self) {
        let keys: Vec<_> = self.table.keys().filter(|key| key.starts_with("once")).skip(1).cloned().collect();
        for key in &keys {
            self.producers[1].send(&self.at, key, None).await.unwrap();
        }
        self.end(1, keys.into_iter().map(|key| (key, None)).collect(), true).await;
    }

    /// Overwrites the filler, and returns what the leader has then.
    async fn fill(&mut self) -> Result<Vec<ConsumedRecord>, String> {
        // The cleaner has the lowest priority, so leave the processor to it.
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.producers[1].send(&self.at, FILLER, Some("")).await.unwrap();
        self.producers[1].end(true).await.unwrap();
        self.read(Isolation::ReadUncommitted).await
    }

    async fn read(&self, isolation: Isolation) -> Result<Vec<ConsumedRecord>, String> {
        let logs = read_logs(&self.cluster.client(), [self.at.clone()].into_iter(), isolation).await;
        Ok(logs.map_err(|error| error.to_string())?.into_values().flatten().collect())
    }

    /// Waits until the leader has compacted everything that is written now.
    async fn until_next_pass(&mut self) {
        let mut last = None;
        let passed = wait_for("a pass of the cleaner", PATIENCE, async || {
            let records = self.fill().await?;
            let last = *last.get_or_insert(records.last().unwrap().offset);
            if records.iter().all(|record| record.offset != last) {
                Ok(())
            } else {
                Err(format!("{last} is left"))
            }
        });
        passed.await.unwrap();
    }

    async fn until_held_back_by(&self, absent: u16) {
        let at = self.cluster.admin_endpoint(absent % 3 + 1);
        let sample = format!("klamm_broker_tombstones_held_partitions{{replica=\"{absent}\"}} 1");
        let shown = wait_for(&sample, PATIENCE, async || {
            let page = admin_page(&at, "/metrics").await.map_err(|error| error.to_string())?;
            let samples: Vec<_> = page.lines().filter(|line| line.contains("tombstones_held")).collect();
            if samples.contains(&sample.as_str()) { Ok(()) } else { Err(samples.join("; ")) }
        });
        shown.await.unwrap();
    }

    async fn until_tombstones_are_gone(&mut self) {
        let gone = wait_for("the removal of tombstones", PATIENCE, async || {
            let left = self.fill().await?.iter().filter(|record| record.value.is_none()).count();
            if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
        });
        gone.await.unwrap();
    }

    /// Makes `leader` lead, and compares its committed records with the history.
    async fn check_leader(&self, leader: BrokerId) {
        let admin = self.cluster.admin();
        wait_for("the election", PATIENCE, async || elect(&admin, &self.at, leader).await).await.unwrap();
        let stable = wait_for("the end of all transactions", PATIENCE, async || {
            let written = self.read(Isolation::ReadUncommitted).await?.last().map(|record| record.offset);
            let committed = self.read(Isolation::ReadCommitted).await?;
            let last = committed.last().map(|record| record.offset);
            // Tombstones last for one millisecond here, so a read can miss one if passes of the cleaner overtake it.
            let again = self.read(Isolation::ReadCommitted).await?;
            if again.iter().map(|record| record.offset).ne(committed.iter().map(|record| record.offset)) {
                return Err("the log was compacted during the read".to_owned());
            }
            if last == written { Ok(committed) } else { Err(format!("{last:?} of {written:?}")) }
        });
        let text = |bytes: &bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
        let mut table = BTreeMap::new();
        for record in stable.await.unwrap() {
            let key = text(record.key.as_ref().unwrap());
            match record.value.as_ref().map(text) {
                Some(value) => {
                    assert!(!self.aborted.contains(&value), "broker {leader} serves the aborted {value}");
                    table.insert(key, value);
                }
                None => _ = table.remove(&key),
            }
        }
        table.remove(FILLER);
        assert_eq!(table, self.table, "broker {leader}");
    }
}

async fn elect(admin: &Admin, at: &TopicPartition, leader: BrokerId) -> Result<(), String> {
    let others = [1, 2, 3].map(BrokerId).into_iter().filter(|broker| *broker != leader);
    let order = [leader].into_iter().chain(others).collect();
    admin.reassign(&[(at.clone(), Some(order))]).await.map_err(|error| error.to_string())?;
    admin.elect_leaders(false, Some(std::slice::from_ref(at))).await.map_err(|error| error.to_string())?;
    let view = admin.wait_for_leaders(TOPIC).await.map_err(|error| error.to_string())?;
    let found = &view.partitions[0];
    if found.leader == Some(leader) && found.in_sync_replicas.len() == 3 {
        Ok(())
    } else {
        Err(format!("{found:?}"))
    }
}
