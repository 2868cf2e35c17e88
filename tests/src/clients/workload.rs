//! Writers that record acknowledgements, and the check that all acknowledged records are in the log.
//!
//! Each partition has one writer, which numbers its records and sends them in order, many at a time. A correct log
//! then has strictly ascending numbers, and every acknowledged number at its acknowledged offset.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    Cluster, ConsumedRecord, Consumer, ConsumerOptions, Delivery, Isolation, OffsetSpec, OwnedRecord,
    Position, ProduceError, Producer, ProducerOptions,
};
use klamm_types::{Offset, Timestamp, TopicPartition};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::HarnessError;

/// How many records of one partition may await their acknowledgement.
const UNACKNOWLEDGED_MAX: usize = 64;
/// How many bytes a record's number has.
const NUMBER_LEN: usize = 8;
/// How long reading all logs may take.
const READ_TIME_MAX: Duration = Duration::from_secs(120);
/// The maximum number of findings to print.
const FINDINGS_MAX: usize = 8;

/// The result of one record.
#[derive(Clone, Debug)]
pub enum Fate {
    Acknowledged {
        /// The offset, if the broker reported it.
        offset: Option<Offset>,
        at: Instant,
    },
    /// It was rejected, so it must not be in the log.
    Rejected(ProduceError),
    /// It may be in the log or not.
    Unknown(ProduceError),
}

impl Fate {
    pub(super) async fn of(delivery: Delivery) -> Self {
        match delivery.wait().await {
            Ok(delivered) => Self::Acknowledged { offset: delivered.offset, at: Instant::now() },
            Err(error) if error.is_definite() => Self::Rejected(error),
            Err(error) => Self::Unknown(error),
        }
    }
}

/// The fates of all records of each partition; a record's number is its place in the list.
pub type Ledger = BTreeMap<TopicPartition, Vec<Fate>>;

/// Writers at work.
pub struct Writers {
    stop: CancellationToken,
    tasks: Vec<(TopicPartition, JoinHandle<Vec<Fate>>)>,
}

impl Writers {
    /// Starts a writer for each partition, which pauses between two records for `pause`, and otherwise writes as fast as
    /// it may.
    pub fn start(
        cluster: &Cluster,
        options: &ProducerOptions,
        partitions: &[TopicPartition],
        pause: Duration,
    ) -> Self {
        Self::with_values_of(NUMBER_LEN, cluster, options, partitions, pause)
    }

    /// Like [`start`](Self::start), with values of at least this size in bytes.
    pub fn with_values_of(
        len: usize,
        cluster: &Cluster,
        options: &ProducerOptions,
        partitions: &[TopicPartition],
        pause: Duration,
    ) -> Self {
        let padding = vec![0; len.saturating_sub(NUMBER_LEN)];
        let producer = Producer::new(cluster.clone(), options.clone());
        let stop = CancellationToken::new();
        let tasks = partitions.iter().map(|at| {
            let writer = Writer {
                producer: producer.clone(),
                at: at.clone(),
                padding: padding.clone(),
                stop: stop.clone(),
                pause,
            };
            (at.clone(), tokio::spawn(writer.run()))
        });
        let tasks = tasks.collect();
        Self { stop, tasks }
    }

    /// Waits for the results of all sent records, and returns them.
    ///
    /// # Panics
    /// If a writer did.
    pub async fn stop(self) -> Ledger {
        self.stop.cancel();
        let mut ledger = Ledger::new();
        for (at, task) in self.tasks {
            let fates = task.await.unwrap_or_else(|error| panic!("the writer of {at}: {error}"));
            ledger.insert(at, fates);
        }
        ledger
    }
}

struct Writer {
    producer: Producer,
    at: TopicPartition,
    /// The bytes after the number.
    padding: Vec<u8>,
    stop: CancellationToken,
    pause: Duration,
}

impl Writer {
    async fn run(self) -> Vec<Fate> {
        let (sent, mut under_way) = mpsc::channel::<Delivery>(UNACKNOWLEDGED_MAX);
        let fates = tokio::spawn(async move {
            let mut fates = Vec::new();
            while let Some(delivery) = under_way.recv().await {
                fates.push(Fate::of(delivery).await);
            }
            fates
        });
        for number in 0_u64.. {
            if self.stop.is_cancelled() {
                break;
            }
            // The number is the time, too: a test needs no clock.
            let timestamp = Timestamp(1_700_000_000_000 + number.cast_signed());
            let value = [&number.to_be_bytes(), &self.padding[..]].concat();
            let record = OwnedRecord::of_value(timestamp, Bytes::from(value));
            let Ok(delivery) = self.producer.send(&self.at, record).await else { break };
            if sent.send(delivery).await.is_err() {
                break;
            }
            if !self.pause.is_zero() {
                sleep(self.pause).await;
            }
        }
        drop(sent);
        fates.await.unwrap_or_else(|error| panic!("the reader of fates of {}: {error}", self.at))
    }
}

/// The result of comparing the records with the logs.
#[derive(Clone, Debug, Default)]
pub struct Verification {
    /// How many records were acknowledged.
    pub acknowledged: usize,
    /// The number of rejected records.
    pub rejected: usize,
    /// How many have an unknown fate.
    pub unknown: usize,
    /// How many records the logs hold.
    pub read: usize,
    /// The first few problems; empty for a correct log.
    pub findings: Vec<String>,
    /// How many things are wrong.
    pub finding_count: usize,
}

impl Verification {
    /// Counts a problem, and keeps its description if it is one of the first.
    pub fn find(&mut self, finding: impl FnOnce() -> String) {
        self.finding_count += 1;
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding());
        }
    }

    /// Checks the log of one writer, given as offsets and numbers: the numbers must ascend, and each acknowledged
    /// number must be there, at its offset if the broker reported one.
    pub fn check_acknowledged(
        &mut self,
        writer: impl Display,
        acknowledged: impl Iterator<Item = (u64, Option<Offset>)>,
        log: &[(Offset, u64)],
    ) {
        self.read += log.len();
        for pair in log.windows(2) {
            let [(before, first), (after, second)] = pair else { continue };
            if first >= second {
                self.find(|| {
                    format!("{writer}: number {second} at {after} comes after number {first} at {before}")
                });
            }
        }
        let places: HashMap<u64, Offset> = log.iter().map(|(offset, number)| (*number, *offset)).collect();
        for (number, offset) in acknowledged {
            self.acknowledged += 1;
            let record =
                || format!("{writer}: number {number}, acknowledged at {}", offset.map_or(-1, |at| at.0));
            match places.get(&number) {
                None => self.find(|| format!("{}, is lost", record())),
                Some(found) if offset.is_some_and(|offset| offset != *found) => {
                    self.find(|| format!("{}, is at {found}", record()));
                }
                Some(_) => {}
            }
        }
    }

    /// Checks that a writer's log has no number beyond the count of records that the writer has sent.
    pub fn check_sent(&mut self, writer: impl Display, sent: u64, log: &[(Offset, u64)]) {
        if let Some((offset, number)) = log.iter().find(|(_, number)| *number >= sent) {
            self.find(|| format!("{writer}: number {number} at {offset} was never sent"));
        }
    }

    /// Compares the fates of one partition's records with the records of its log, in order of offsets.
    fn check(&mut self, at: &TopicPartition, fates: &[Fate], log: &[(Offset, u64)]) {
        let mut acknowledged = Vec::new();
        let mut rejected = HashMap::new();
        for (number, fate) in (0_u64..).zip(fates) {
            match fate {
                Fate::Acknowledged { offset, .. } => acknowledged.push((number, *offset)),
                Fate::Rejected(error) => drop(rejected.insert(number, error)),
                Fate::Unknown(_) => self.unknown += 1,
            }
        }
        self.check_acknowledged(at, acknowledged.into_iter(), log);
        self.check_sent(at, fates.len() as u64, log);
        self.rejected += rejected.len();
        for (offset, number) in log {
            if let Some(error) = rejected.get(number) {
                self.find(|| format!("{at}: number {number}, refused ({error}), is at {offset}"));
            }
        }
    }
}

/// Reads all partitions of `ledger` from the beginning, and compares.
pub async fn verify(cluster: &Cluster, ledger: &Ledger) -> Result<Verification, HarnessError> {
    let mut verification = Verification::default();
    for (at, log) in read_all(cluster, ledger.keys().cloned()).await? {
        let numbered = log.iter().map(|record| (record.offset, number_of(record)));
        let fates = ledger.get(&at).map(Vec::as_slice).unwrap_or_default();
        verification.check(&at, fates, &numbered.collect::<Vec<_>>());
    }
    Ok(verification)
}

/// Fails the test unless [`verify`] finds no problem and some record was acknowledged.
pub async fn assert_nothing_lost(cluster: &Cluster, ledger: &Ledger) -> Verification {
    let found = verify(cluster, ledger).await.unwrap_or_else(|error| panic!("{error}"));
    assert!(found.finding_count == 0 && found.acknowledged > 0, "{found:#?}");
    found
}

/// All records of the partitions, up to the ends that they have now.
pub async fn read_all(
    cluster: &Cluster,
    partitions: impl Iterator<Item = TopicPartition>,
) -> Result<BTreeMap<TopicPartition, Vec<ConsumedRecord>>, HarnessError> {
    read_logs(cluster, partitions, Isolation::ReadUncommitted).await
}

/// Reads partitions from the beginning to the end that `isolation` shows now.
pub async fn read_logs(
    cluster: &Cluster,
    partitions: impl Iterator<Item = TopicPartition>,
    isolation: Isolation,
) -> Result<BTreeMap<TopicPartition, Vec<ConsumedRecord>>, HarnessError> {
    let mut logs: BTreeMap<TopicPartition, Vec<ConsumedRecord>> =
        partitions.map(|at| (at, Vec::new())).collect();
    let queries: Vec<_> = logs.keys().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    let mut consumer = Consumer::new(cluster, ConsumerOptions { isolation, ..ConsumerOptions::default() });
    let mut ends = BTreeMap::new();
    for (at, end) in cluster.offsets(&queries, isolation).await {
        ends.insert(at.clone(), end?.offset.unwrap_or(Offset::ZERO));
        consumer.assign(at, Position::Beginning);
    }
    let is_read = |consumer: &Consumer| {
        ends.iter().all(|(at, end)| consumer.position(at).is_some_and(|position| position >= *end))
    };
    let deadline = Instant::now() + READ_TIME_MAX;
    while !is_read(&consumer) {
        if Instant::now() >= deadline {
            let behind = ends.iter().map(|(at, end)| format!("{at}: {:?} of {end}", consumer.position(at)));
            return Err(HarnessError::Late {
                what: "all logs are read".to_owned(),
                limit: READ_TIME_MAX,
                last: behind.collect::<Vec<_>>().join(", "),
            });
        }
        for record in consumer.poll(Duration::from_secs(1)).await? {
            logs.entry(record.partition.clone()).or_default().push(record);
        }
    }
    Ok(logs)
}

/// The number that its writer gave a record.
pub fn number_of(record: &ConsumedRecord) -> u64 {
    let value = record.value.as_deref().unwrap_or_default();
    // Not a number of ours: more than was ever sent.
    match value.split_first_chunk() {
        Some((number, padding)) if padding.iter().all(|byte| *byte == 0) => u64::from_be_bytes(*number),
        _ => u64::MAX,
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicName};

    use super::*;

    fn at() -> TopicPartition {
        TopicPartition::new(TopicName::new("t").unwrap(), PartitionId(0))
    }

    fn acknowledged(offset: i64) -> Fate {
        Fate::Acknowledged { offset: Some(Offset(offset)), at: Instant::now() }
    }

    fn check(fates: &[Fate], log: &[(i64, u64)]) -> Vec<String> {
        let log: Vec<_> = log.iter().map(|(offset, number)| (Offset(*offset), *number)).collect();
        let mut verification = Verification::default();
        verification.check(&at(), fates, &log);
        assert_eq!(verification.finding_count, verification.findings.len());
        verification.findings
    }

    fn is_found(findings: &[String], what: &str) -> bool {
        findings.iter().any(|finding| finding.contains(what))
    }

    #[tokio::test]
    async fn a_log_that_keeps_its_promise_is_found_good() {
        let fates = [acknowledged(0), Fate::Unknown(ProduceError::Closed), acknowledged(1), acknowledged(5)];
        assert!(check(&fates, &[(0, 0), (1, 2), (5, 3)]).is_empty());
        assert!(check(&[acknowledged(0), Fate::Unknown(ProduceError::Closed)], &[(0, 0), (1, 1)]).is_empty());
    }

    #[tokio::test]
    async fn each_fault_is_found() {
        let two = [acknowledged(0), acknowledged(1)];
        assert!(is_found(&check(&two, &[(0, 0)]), "is lost"));
        assert!(is_found(&check(&two, &[(0, 0), (1, 1), (2, 1)]), "comes after"));
        assert!(is_found(&check(&two, &[(0, 1), (1, 0)]), "comes after"));
        assert!(is_found(&check(&two, &[(0, 0), (2, 1)]), "is at 2"));
        assert!(is_found(&check(&two, &[(0, 0), (1, 1), (2, 9)]), "never sent"));
        assert!(is_found(&check(&[Fate::Rejected(ProduceError::Closed)], &[(0, 0)]), "refused"));
    }
}
