//! A small application beside a [crowd](crate::crowd): it writes a few records a second, reads them, and times both.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{
    ClientOptions, Cluster as Client, Consumer, ConsumerOptions, NodeAddress, OwnedRecord, Position,
    ProduceError, Producer, ProducerOptions,
};
use klamm_types::TopicPartition;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use crate::setup;
use crate::workload::{self, Fate, Ledger};

/// The time between two records of a partition.
const PERIOD: Duration = Duration::from_millis(200);

struct Timed {
    due: Instant,
    fate: Fate,
    read: Option<Instant>,
}

impl Timed {
    fn acknowledged(&self) -> Option<Instant> {
        if let Fate::Acknowledged { at, .. } = self.fate { Some(at) } else { None }
    }
}

/// The records of one partition, by their numbers.
type Records = Arc<Mutex<Vec<Timed>>>;

/// A producer and a consumer for each partition. They end when this is dropped.
pub struct QuietClients {
    records: BTreeMap<TopicPartition, Records>,
    tasks: JoinSet<()>,
}

/// A client with the timeouts and pauses of Kafka's Java client, which a slow node does not make give up.
pub fn patient_client(bootstrap: Vec<NodeAddress>, client_id: &str) -> Client {
    let options = ClientOptions {
        client_id: client_id.to_owned(),
        connect_timeout: Duration::from_secs(10),
        request_timeout: Duration::from_secs(30),
        metadata_timeout: Duration::from_secs(30),
        operation_timeout: Duration::from_secs(60),
        retry_backoff: Duration::from_millis(100),
        retry_backoff_max: Duration::from_secs(1),
        ..ClientOptions::default()
    };
    Client::new(bootstrap, options)
}

impl QuietClients {
    /// The partitions must be empty.
    pub fn start(bootstrap: Vec<NodeAddress>, partitions: &[TopicPartition]) -> Self {
        let client = patient_client(bootstrap, "quiet");
        let producer = Producer::new(client.clone(), ProducerOptions::default());
        let mut quiet = Self { records: BTreeMap::new(), tasks: JoinSet::new() };
        for at in partitions {
            let records = quiet.records.entry(at.clone()).or_default();
            let mut consumer = Consumer::new(&client.apart(), ConsumerOptions::default());
            consumer.assign(at.clone(), Position::Beginning);
            quiet.tasks.spawn(write(producer.clone(), at.clone(), Arc::clone(records)));
            quiet.tasks.spawn(read(consumer, Arc::clone(records)));
        }
        quiet
    }

    /// Whether each partition has a record that was due after `since`, and was acknowledged and read within `limit`.
    pub fn were_served(&self, since: Instant, limit: Duration) -> bool {
        let was_served = |record: &Timed| {
            [record.acknowledged(), record.read]
                .iter()
                .all(|at| at.is_some_and(|at| at - record.due <= limit))
        };
        self.records.values().all(|records| {
            records.lock().iter().rev().take_while(|record| record.due > since).any(was_served)
        })
    }

    /// For the records that were due in `period`, the sorted times until they were acknowledged, and until they were
    /// read. A record that still waits, or has failed, counts with the time until now.
    pub fn latencies(&self, period: &Range<Instant>) -> [Vec<Duration>; 2] {
        let now = Instant::now();
        let ends: [fn(&Timed) -> Option<Instant>; 2] = [Timed::acknowledged, |record| record.read];
        ends.map(|end| {
            let mut times = Vec::new();
            for records in self.records.values() {
                let records = records.lock();
                let due = records.iter().filter(|record| period.contains(&record.due));
                times.extend(due.map(|record| end(record).unwrap_or(now) - record.due));
            }
            times.sort();
            times
        })
    }

    /// Ends the clients, and returns what [`workload::verify`] needs.
    pub async fn stop(&mut self) -> Ledger {
        self.tasks.shutdown().await;
        let fates = |records: &Records| records.lock().iter().map(|record| record.fate.clone()).collect();
        self.records.iter().map(|(at, records)| (at.clone(), fates(records))).collect()
    }
}

async fn write(producer: Producer, at: TopicPartition, records: Records) {
    let mut ticks = interval(PERIOD);
    let mut deliveries = JoinSet::new();
    for number in 0..usize::MAX {
        let due = ticks.tick().await;
        records.lock().push(Timed { due, fate: Fate::Unknown(ProduceError::Closed), read: None });
        let record = OwnedRecord::of_value(setup::now(), (number as u64).to_be_bytes().to_vec().into());
        let Ok(delivery) = producer.send(&at, record).await else { continue };
        let records = Arc::clone(&records);
        deliveries.spawn(async move {
            let fate = Fate::of(delivery).await;
            records.lock()[number].fate = fate;
        });
    }
}

async fn read(mut consumer: Consumer, records: Records) {
    loop {
        let Ok(polled) = consumer.poll(Duration::from_secs(60)).await else {
            // The error shows in the latencies.
            sleep(PERIOD).await;
            continue;
        };
        for record in polled {
            if let Some(timed) = records.lock().get_mut(workload::number_of(&record) as usize) {
                timed.read.get_or_insert_with(Instant::now);
            }
        }
    }
}
