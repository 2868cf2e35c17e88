//! Runs one program as a careful application would: it repeats a call that may be repeated, aborts a transaction that
//! has failed, and replaces a client that cannot go on.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write as _};
use std::rc::Rc;
use std::time::Duration;

use klamm_client::{Admin, ClientError, CommittedOffset, Isolation, NewTopic, OffsetSpec};
use klamm_protocol::ErrorCode;
use klamm_tests::{setup, workload};
use klamm_types::{PartitionId, TopicName, TopicPartition};
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::twins::driver::{Driver, Event, Failure};
use crate::twins::ledger::{Harm, Harms, Ledger, Logs, Outcome, Partition, Stored, is_about_rebalance};
use crate::twins::program::{ACTS, Client, DELETED_TOPIC, Oddity, Program, Step};

/// A step that takes longer hangs. No fault lasts nearly as long.
pub(crate) const PATIENCE: Duration = Duration::from_secs(75);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The timeout of records and transactions, for an impatient program and for the others.
const SHORT_EXPIRY: Duration = Duration::from_secs(3);
const LONG_EXPIRY: Duration = Duration::from_secs(300);

const BATCH_BYTES_MAX: usize = 100_000;
const YEAR_2100: i64 = 4_102_444_800_000;

pub(crate) struct Application {
    /// The name of its group and its transactional id, and the beginning of its topics' names.
    name: String,
    program: Program,
    driver: Rc<Driver>,
    events: UnboundedReceiver<Event>,
    admin: Admin,
    ledger: Ledger,
    partition_counts: [i32; 2],
    subscription: &'static [usize],
    transaction_start: Option<Instant>,
    start: Instant,
    /// Everything that happened, for the reader of a failure.
    trace: String,
}

impl Application {
    pub(crate) fn new(name: String, program: Program, driver: Rc<Driver>, admin: Admin) -> Self {
        Self {
            events: driver.events_of(&name),
            ledger: Ledger::new(program.lasting_topics(), program.is_impatient),
            partition_counts: [2, 1],
            subscription: &[0, 1],
            transaction_start: None,
            start: Instant::now(),
            trace: format!("{program:?}\n"),
            name,
            program,
            driver,
            admin,
        }
    }

    /// Begins each act once `begun` exceeds its number, and counts the finished ones in `done`. Returns the harms and
    /// the trace.
    pub(crate) async fn run(
        mut self,
        mut begun: watch::Receiver<usize>,
        done: watch::Sender<usize>,
    ) -> (Harms, String) {
        let mut run = async || {
            self.within_patience("the start", Self::open).await?;
            for (act, steps) in self.program.acts.clone().into_iter().enumerate() {
                begun.wait_for(|begun| *begun > act).await.unwrap();
                self.log(format_args!("act {act}"));
                for step in steps {
                    self.within_patience(step, async |this| this.step(step).await).await?;
                }
                done.send_replace(act + 1);
            }
            begun.wait_for(|begun| *begun > ACTS).await.unwrap();
            self.within_patience("the last records", Self::finish_writing).await?;
            self.within_patience("reading to the end", Self::finish_reading).await
        };
        Box::pin(run()).await;
        (self.ledger.harms, self.trace)
    }

    async fn within_patience(&mut self, what: impl Debug, work: impl AsyncFnOnce(&mut Self)) -> Option<()> {
        self.log(&what);
        let ended = timeout_at(Instant::now() + PATIENCE, Box::pin(work(self))).await.ok();
        if ended.is_none() {
            self.ledger.on_hung(format!("{what:?}"));
        }
        ended
    }

    fn log(&mut self, what: impl Debug) {
        writeln!(self.trace, "{:7.3} {what:?}", self.start.elapsed().as_secs_f64()).unwrap();
    }

    async fn open(&mut self) {
        self.create(0).await;
        self.create(1).await;
        self.open_producer().await;
        self.open_consumer().await;
    }

    async fn step(&mut self, step: Step) {
        match step {
            Step::Send { topic, key, count, oddity } => self.send(topic, key, count, oddity).await,
            Step::Flush => self.produce("flush", json!({})).await,
            Step::Purge { way, topic } => {
                let is_of_topic = ["producing", "client"].contains(&way);
                self.ledger.on_cancelled(is_of_topic.then_some(topic));
                if is_of_topic {
                    self.ledger.on_sequences_forgotten(topic);
                }
                self.produce("purge", json!({"way": way, "topic": self.topic(topic)})).await;
            }
            Step::CommitTransaction { has_offsets } => self.commit_transaction(has_offsets).await,
            Step::AbortTransaction => self.abort_transaction().await,
            Step::ReopenProducer { is_abrupt } => self.reopen_producer(is_abrupt).await,
            Step::Poll => self.poll().await,
            Step::CommitOffsets => self.commit_offsets().await,
            Step::Seek { choice } => {
                let Some((at, offset)) = self.ledger.earlier_read(choice) else { return };
                self.ledger.on_sought(at, offset);
                self.call("seek", self.place(at, offset)).await;
            }
            Step::Pause { topic, partition } => {
                _ = self.call("pause", self.place((topic, partition), 0)).await;
            }
            Step::Resume => _ = self.call("resume", json!({})).await,
            Step::Subscribe(topics) => {
                self.subscription = topics;
                self.call("subscribe", self.consumer_settings()).await;
            }
            Step::Rebalance => {
                self.ledger.on_left();
                self.call("rebalance", self.consumer_settings()).await;
            }
            Step::ReopenConsumer => self.reopen_consumer().await,
            Step::Grow { topic } => {
                self.ledger.growths[topic] += 1;
                self.grow(topic).await;
            }
            Step::Recreate => self.recreate().await,
            Step::Wait { ms } => sleep(Duration::from_millis(ms)).await,
        }
    }

    /// The clients that have lived through the faults must still work.
    async fn finish_writing(&mut self) {
        self.commit_transaction(false).await;
        for topic in 0..2 {
            self.send(topic, 0, 1, Oddity::None).await;
        }
        self.commit_transaction(false).await;
        self.produce("flush", json!({})).await;
    }

    async fn finish_reading(&mut self) {
        let logs = self.until_answered(async |this| this.logs().await).await;
        let offsets =
            self.until_answered(async |this| CommittedOffset::stable(&this.admin, &this.name).await).await;
        let offsets = offsets.iter().map(|(at, committed)| (partition_of(at), committed.offset.0)).collect();
        // A consumer that hangs must not hide what is wrong with the logs.
        self.ledger.check(&logs, &offsets);
        self.step(Step::Subscribe(&[0, 1])).await;
        let lasting = logs.iter().filter(|(at, _)| self.program.lasting_topics().contains(&at.0));
        let lasts: Vec<_> = lasting.filter_map(|(at, log)| Some((at, log.keys().next_back()?))).collect();
        for (at, last) in lasts {
            while self.ledger.progress().get(at) <= Some(last) {
                self.call("resume", json!({})).await;
                self.poll().await;
            }
        }
        self.ledger.check(&logs, &offsets);
        self.call("close_producer", json!({"wait_ms": 0})).await;
        self.call("close_consumer", json!({})).await;
    }

    /// Makes a call once, and passes the events that come before its return to the ledger.
    async fn attempt(&mut self, call: &str, mut fields: Value, timeout_ms: u64) -> Option<Failure> {
        self.log(format_args!("  {call} {fields}"));
        fields["program"] = json!(self.name);
        fields["call"] = json!(call);
        fields["timeout_ms"] = json!(timeout_ms);
        self.driver.send(&fields).await;
        loop {
            let event = self.events.recv().await.expect("the driver runs");
            self.log(format_args!("    {event:?}"));
            if self.transaction_start.is_some_and(|start| start.elapsed() >= self.expiry()) {
                self.ledger.on_transaction_expired();
            }
            match event {
                Event::Returned { error } => return error,
                Event::Delivered { number, error: Some(error), .. } => {
                    self.ledger.on_record_failed(number, &error);
                }
                Event::Delivered { number, partition, offset, error: None } => {
                    self.ledger.on_acknowledged(number, partition, offset);
                }
                Event::Assigned { topic, partition } => {
                    self.ledger.on_assigned((number_of(&topic), partition));
                }
                Event::Read { number, topic, partition, offset } => {
                    self.ledger.on_read((number_of(&topic), partition), offset, number);
                }
            }
        }
    }

    /// Makes a call until it succeeds, or fails for good. Returns whether it has succeeded.
    async fn call(&mut self, call: &str, fields: Value) -> bool {
        let mut timeout_ms = if self.program.is_hasty { 5 } else { 10_000 };
        while let Some(failure) = self.attempt(call, fields.clone(), timeout_ms).await {
            if call == "commit_offsets" && is_about_rebalance(&failure) {
                Box::pin(self.poll()).await;
            } else if call == "flush" && failure.is_retriable && self.ledger.has_failed_record {
                // librdkafka sends nothing more of a transaction that has failed. The next send or commit says why.
                break;
            } else if !failure.is_retriable || call == "send" {
                self.ledger.on_call_failed(call, &failure);
                return false;
            }
            timeout_ms = 10_000;
            sleep(RETRY_PAUSE).await;
        }
        true
    }

    fn topic(&self, number: usize) -> String {
        format!("{}-{number}", self.name)
    }

    fn place(&self, (topic, partition): Partition, offset: i64) -> Value {
        json!({"topic": self.topic(topic), "partition": partition, "offset": offset})
    }

    fn places(&self, offsets: &BTreeMap<Partition, i64>) -> Value {
        json!({"offsets": offsets.iter().map(|(at, offset)| self.place(*at, *offset)).collect::<Vec<_>>()})
    }

    fn expiry(&self) -> Duration {
        if self.program.is_impatient { SHORT_EXPIRY } else { LONG_EXPIRY }
    }
}

/// The producer.
impl Application {
    async fn open_producer(&mut self) {
        let Program { is_transactional, linger_ms, codec, .. } = self.program;
        let settings = json!({
            "is_transactional": is_transactional,
            "linger_ms": linger_ms,
            "codec": codec,
            "expiry_ms": self.expiry().as_millis(),
        });
        loop {
            assert!(self.call("open_producer", settings.clone()).await, "{}", self.trace);
            if !is_transactional || self.call("init", json!({})).await {
                return;
            }
            self.call("close_producer", json!({"wait_ms": 0})).await;
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn reopen_producer(&mut self, is_abrupt: bool) {
        if is_abrupt || self.transaction_start.is_some() {
            self.ledger.on_cancelled(None);
        }
        let wait = match self.transaction_start {
            _ if is_abrupt => Duration::ZERO,
            // If the transaction has failed, its records never leave librdkafka.
            Some(_) => SHORT_EXPIRY,
            None => LONG_EXPIRY,
        };
        self.call("close_producer", json!({"wait_ms": wait.as_millis()})).await;
        self.transaction_start = None;
        self.ledger.on_producer_closed();
        self.open_producer().await;
    }

    /// Makes a call of the producer, and recovers if it fails.
    async fn produce(&mut self, call: &str, fields: Value) {
        if self.call(call, fields).await {
            return;
        }
        match self.transaction_start {
            Some(_) => self.abort_transaction().await,
            None => self.reopen_producer(true).await,
        }
    }

    async fn send(&mut self, topic: usize, key: u64, count: usize, oddity: Oddity) {
        if self.program.is_transactional && self.transaction_start.is_none() {
            while !self.call("begin", json!({})).await {
                self.reopen_producer(true).await;
            }
            self.transaction_start = Some(Instant::now());
            self.ledger.on_transaction_begun();
        }
        let (padding, timestamp) = match oddity {
            Oddity::None => (10, None),
            Oddity::TooLarge => (BATCH_BYTES_MAX, None),
            Oddity::Timestamp(timestamp) => (10, Some(timestamp)),
            Oddity::Future => (10, Some(YEAR_2100)),
        };
        let first = self.ledger.on_sent(
            (topic, key),
            count,
            timestamp,
            matches!(oddity, Oddity::TooLarge | Oddity::Future),
        );
        let records = json!({
            "topic": self.topic(topic),
            "key": key.to_string(),
            "first": first,
            "count": count,
            "padding": padding,
            "timestamp": timestamp,
        });
        self.produce("send", records).await;
    }

    async fn commit_transaction(&mut self, has_offsets: bool) {
        if self.transaction_start.is_none() {
            return;
        }
        let offsets = if has_offsets { self.ledger.progress() } else { BTreeMap::new() };
        if !offsets.is_empty() && !self.call("send_offsets", self.places(&offsets)).await {
            return self.abort_transaction().await;
        }
        self.ledger.set_outcome(Outcome::Unknown);
        self.ledger.on_commit_attempted(&offsets);
        if !self.call("commit", json!({})).await {
            return self.abort_transaction().await;
        }
        self.ledger.set_outcome(Outcome::Committed);
        self.ledger.on_committed(offsets);
        self.transaction_start = None;
        self.ledger.on_transaction_ended();
    }

    async fn abort_transaction(&mut self) {
        if self.transaction_start.is_none() {
            return;
        }
        self.ledger.on_cancelled(None);
        if !self.call("abort", json!({})).await {
            return self.reopen_producer(true).await;
        }
        self.transaction_start = None;
        self.ledger.on_transaction_ended();
    }
}

/// The consumer.
impl Application {
    fn consumer_settings(&self) -> Value {
        let topics: Vec<_> = self.subscription.iter().map(|topic| self.topic(*topic)).collect();
        json!({"protocol": self.program.protocol, "topics": topics})
    }

    async fn open_consumer(&mut self) {
        self.ledger.on_consumer_opened();
        assert!(self.call("open_consumer", self.consumer_settings()).await, "{}", self.trace);
    }

    async fn reopen_consumer(&mut self) {
        // A closed consumer takes no second attempt.
        if let Some(failure) = self.attempt("close_consumer", json!({}), 0).await {
            self.ledger.on_call_failed("close_consumer", &failure);
        }
        self.open_consumer().await;
    }

    async fn poll(&mut self) {
        let Some(failure) = self.attempt("poll", json!({"wait_ms": 200}), 0).await else { return };
        if failure.is_retriable || is_about_rebalance(&failure) || self.ledger.is_about_deletion(&failure) {
            return sleep(RETRY_PAUSE).await;
        }
        self.ledger.on_call_failed("poll", &failure);
        self.reopen_consumer().await;
    }

    async fn commit_offsets(&mut self) {
        let offsets = self.ledger.progress();
        self.ledger.on_commit_attempted(&offsets);
        if !offsets.is_empty() && self.call("commit_offsets", self.places(&offsets)).await {
            self.ledger.on_committed(offsets);
        }
    }
}

/// The topics, which Klamm's own client administers and reads on both systems.
impl Application {
    async fn until_answered<T, E: Debug>(&mut self, request: impl AsyncFn(&Self) -> Result<T, E>) -> T {
        loop {
            match request(self).await {
                Ok(answer) => return answer,
                Err(error) => self.log(error),
            }
            sleep(3 * RETRY_PAUSE).await;
        }
    }

    /// Repeats a change until it succeeds, or until the error `done` shows that an earlier attempt has.
    async fn change(&mut self, done: ErrorCode, request: impl AsyncFn(&Admin) -> Result<(), ClientError>) {
        while let Err(error) = request(&self.admin).await {
            self.log(&error);
            match error {
                ClientError::Api(error) if error.code == done => return,
                ClientError::Api(error) if !error.is_retryable() => {
                    self.ledger.note(Harm::Refused(error.code.to_string()), error.to_string());
                }
                _ => {}
            }
            sleep(3 * RETRY_PAUSE).await;
        }
    }

    async fn create(&mut self, topic: usize) {
        let topics = [NewTopic {
            partitions: Some(self.partition_counts[topic]),
            replication_factor: Some(3),
            configs: setup::configs(&[
                ("max.message.bytes", &BATCH_BYTES_MAX.to_string()),
                ("retention.ms", "-1"),
            ]),
            ..NewTopic::named(&self.topic(topic))
        }];
        let create =
            async |admin: &Admin| Ok(admin.create_topics(&topics, false).await?.remove(0).1.map(drop)?);
        self.change(ErrorCode::TopicAlreadyExists, create).await;
    }

    async fn grow(&mut self, topic: usize) {
        self.partition_counts[topic] += 1;
        let name = self.topic(topic);
        let count = self.partition_counts[topic];
        self.change(ErrorCode::InvalidPartitions, async |admin| {
            admin.create_partitions(&name, count, &[]).await
        })
        .await;
    }

    async fn recreate(&mut self) {
        self.ledger.on_deleted(DELETED_TOPIC);
        let names = [self.topic(DELETED_TOPIC)];
        let delete = async |admin: &Admin| Ok(admin.delete_topics(&names).await?.remove(0).1?);
        self.change(ErrorCode::UnknownTopicOrPartition, delete).await;
        self.create(DELETED_TOPIC).await;
        // librdkafka keeps the leader epochs of the deleted topic, and ignores leaders with lower ones. Whether its
        // producer then hangs depends on where the new topic is placed, on both systems.
        if self.program.client == Client::Librdkafka {
            self.reopen_producer(true).await;
        }
    }

    /// Fails while a transaction is open.
    async fn logs(&self) -> Result<Logs, Box<dyn std::error::Error>> {
        let mut queries = Vec::new();
        for (topic, count) in self.partition_counts.into_iter().enumerate() {
            let name = TopicName::new(&self.topic(topic))?;
            let query =
                |partition| (TopicPartition::new(name.clone(), PartitionId(partition)), OffsetSpec::Latest);
            queries.extend((0..count).map(query));
        }
        let client = self.admin.cluster();
        let mut ends = [BTreeMap::new(), BTreeMap::new()];
        for (ends, isolation) in ends.iter_mut().zip([Isolation::ReadUncommitted, Isolation::ReadCommitted]) {
            for (at, end) in client.offsets(&queries, isolation).await {
                ends.insert(at, end?.offset);
            }
        }
        if ends[0] != ends[1] {
            return Err(format!("a transaction is open: {ends:?}").into());
        }
        let partitions = queries.into_iter().map(|(at, _)| at);
        let mut logs = Logs::new();
        for (at, records) in workload::read_logs(client, partitions, Isolation::ReadCommitted).await? {
            let log = logs.entry(partition_of(&at)).or_default();
            for record in records {
                let number = str::from_utf8(&record.value.unwrap_or_default()[..8])?.parse()?;
                log.insert(record.offset.0, Stored { number, timestamp: record.timestamp.0 });
            }
        }
        Ok(logs)
    }
}

fn number_of(topic: &str) -> usize {
    usize::from(topic.ends_with('1'))
}

fn partition_of(at: &TopicPartition) -> Partition {
    (number_of(at.topic.as_str()), at.partition.0)
}
