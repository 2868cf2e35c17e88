//! The coordinator runtime on real partitions, with a shard that keeps pairs of keys and values.

#![allow(clippy::unwrap_used, reason = "what fails here fails the test")]

#[path = "../../broker/tests/broker/cluster/mod.rs"]
#[allow(dead_code, reason = "these tests use only a part of the broker's harness")]
mod cluster;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::{Cluster, ZERO, options, topic, until};
use futures_util::FutureExt as _;
use klamm_broker::partition::{Acks, AppendOrigin};
use klamm_broker_coordinators::{
    CoordinatorConfig, CoordinatorError, CoordinatorRuntime, PendingReply, TransactionEnd,
};
use klamm_coordinator::{
    Context, Effects, MalformedRecord, RecordPosition, RequestId, Shard, Timers, TopicChanges,
};
use klamm_log::Cleaner;
use klamm_log::fs::{MemoryFs, Operation};
use klamm_types::{CoordinatorEpoch, Offset, ProducerId, Timestamp};

const PATIENCE: Duration = Duration::from_secs(20);
const PRODUCER: (ProducerId, i16) = (ProducerId(77), 3);
/// A key of one test, which needs to know when a loading shard has read it.
const LOST: &str = "lost";
static LOST_WAS_READ: AtomicBool = AtomicBool::new(false);

#[derive(Clone, Debug, Default)]
struct Pairs {
    values: BTreeMap<String, String>,
    /// Values of transactions that are open.
    undecided: Vec<(ProducerId, Record)>,
    /// Requests that wait for a key.
    waiting: BTreeMap<String, Vec<RequestId>>,
    timers: Timers<String>,
    loads: usize,
    topics: Vec<String>,
}

type Record = (String, Option<String>);

#[derive(Clone, Debug)]
enum Request {
    Put(String, String),
    PutInTransaction(String, String),
    /// Answered with the value as soon as there is one.
    Await(String),
    /// Deletes the key after this many milliseconds.
    DeleteAfter(String, i64),
    Panic,
}

impl Pairs {
    fn write(&mut self, context: &Context, effects: &mut Effects<Record, Option<String>>, record: Record) {
        let offset = context.next_offset.plus(i64::try_from(effects.records.len()).unwrap());
        self.replay(RecordPosition { offset, producer: effects.producer }, &record);
        effects.records.push(record);
    }
}

impl Shard for Pairs {
    type Request = Request;
    type Query = String;
    type Response = Option<String>;
    type Record = Record;

    fn on_request(
        &mut self,
        context: &Context,
        id: RequestId,
        request: Request,
        effects: &mut Effects<Record, Option<String>>,
    ) {
        match request {
            Request::Put(key, value) => {
                self.write(context, effects, (key.clone(), Some(value.clone())));
                for waiting in self.waiting.remove(&key).unwrap_or_default() {
                    effects.responses.push((waiting, Some(value.clone())));
                }
                effects.responses.push((id, Some(value)));
            }
            Request::PutInTransaction(key, value) => {
                effects.producer = Some(PRODUCER);
                self.write(context, effects, (key, Some(value)));
                effects.responses.push((id, None));
            }
            Request::Await(key) => match self.values.get(&key) {
                Some(value) => effects.responses.push((id, Some(value.clone()))),
                None => self.waiting.entry(key).or_default().push(id),
            },
            Request::DeleteAfter(key, millis) => {
                self.timers.set(key, context.now.plus_millis(millis));
                effects.responses.push((id, None));
            }
            Request::Panic => panic!("as asked for"),
        }
    }

    fn query(&self, _: &Context, key: String) -> Option<String> {
        match &*key {
            "loads" => Some(self.loads.to_string()),
            "topics" => Some(self.topics.join(",")),
            key => self.values.get(key).cloned(),
        }
    }

    fn on_tick(&mut self, context: &Context, effects: &mut Effects<Record, Option<String>>) {
        while let Some(key) = self.timers.take_due(context.now) {
            self.write(context, effects, (key, None));
        }
    }

    fn next_wakeup(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    fn on_topics_changed(
        &mut self,
        _: &Context,
        changes: &TopicChanges,
        _: &mut Effects<Record, Option<String>>,
    ) {
        self.topics.extend(changes.changed.iter().map(ToString::to_string));
        self.topics.extend(changes.deleted.iter().map(|(name, _)| format!("-{name}")));
    }

    fn on_loaded(&mut self, _: &Context, _: &mut Effects<Record, Option<String>>) {
        self.loads += 1;
    }

    fn replay(&mut self, position: RecordPosition, (key, value): &Record) {
        if let Some((producer, _)) = position.producer {
            return self.undecided.push((producer, (key.clone(), value.clone())));
        }
        match value {
            Some(value) => self.values.insert(key.clone(), value.clone()),
            None => self.values.remove(key),
        };
    }

    fn replay_end_transaction(&mut self, offset: Offset, producer: ProducerId, committed: bool) {
        let (ended, open) =
            std::mem::take(&mut self.undecided).into_iter().partition(|(id, _)| *id == producer);
        self.undecided = open;
        let ended: Vec<_> = ended;
        for (_, record) in ended.into_iter().filter(|_| committed) {
            self.replay(RecordPosition { offset, producer: None }, &record);
        }
    }

    fn encode((key, value): &Record) -> (Bytes, Option<Bytes>) {
        (key.clone().into(), value.clone().map(Into::into))
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, MalformedRecord> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec());
        let malformed = |_| MalformedRecord { key_type: 0, reason: "no text".to_owned() };
        LOST_WAS_READ.fetch_or(key == LOST.as_bytes(), Ordering::Relaxed);
        if key.starts_with(b"unknown") {
            return Ok(None);
        }
        let value = value.map(text).transpose().map_err(malformed)?;
        Ok(Some((text(key).map_err(malformed)?, value)))
    }
}

/// A coordinator on each broker of a cluster.
struct Coordinators {
    cluster: Cluster,
    runtimes: BTreeMap<i32, CoordinatorRuntime<Pairs>>,
}

impl Coordinators {
    async fn of(ids: &[i32], settings: &[(&str, &str)]) -> Self {
        Self::with_timeout(ids, settings, PATIENCE).await
    }

    async fn with_timeout(ids: &[i32], settings: &[(&str, &str)], append_timeout: Duration) -> Self {
        let mut cluster = Cluster::of(&[]).await;
        // A follower that is cut off or slow stays in sync, and holds back the high watermark.
        cluster.lag_max_ms = 600_000;
        let mut this = Self { cluster, runtimes: BTreeMap::new() };
        for id in ids {
            this.cluster.disks.insert(*id, MemoryFs::new());
            this.cluster.start(*id).await;
            this.attach(*id, append_timeout);
        }
        this.cluster.create_topic(ids, settings).await;
        this
    }

    fn attach(&mut self, id: i32, append_timeout: Duration) {
        let node = &self.cluster.nodes[&id];
        let config = CoordinatorConfig { append_timeout, ..CoordinatorConfig::new(topic()) };
        let runtime = CoordinatorRuntime::new(config, Pairs::default(), node.manager.clone(), node.clock);
        self.runtimes.insert(id, runtime.clone());
        self.cluster.network.observe(id, move |delta, image| runtime.on_metadata(delta, image));
    }

    fn ask(&self, id: i32, request: Request) -> PendingReply<Option<String>> {
        self.runtimes[&id].request("any", request, None)
    }

    /// Stores a pair, however often that takes.
    async fn put(&self, id: i32, key: &str, value: &str) {
        let started = tokio::time::Instant::now();
        while let Err(error) = self.ask(id, Request::Put(key.to_owned(), value.to_owned())).done().await {
            assert!(started.elapsed() < PATIENCE, "{error}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn get(&self, id: i32, key: &str) -> Result<Option<String>, CoordinatorError> {
        self.runtimes[&id].query("any", key.to_owned()).await
    }

    /// The value of `key` at `id`, once that broker serves.
    async fn value(&self, id: i32, key: &str) -> Option<String> {
        let started = tokio::time::Instant::now();
        loop {
            match self.get(id, key).await {
                Ok(value) => return value,
                Err(error) => assert!(started.elapsed() < PATIENCE, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_stored_is_there_after_an_election_and_after_a_restart() {
    let mut all = Coordinators::of(&[1, 2, 3], &[]).await;
    all.put(1, "a", "1").await;
    all.put(1, "a", "2").await;
    all.put(1, "b", "3").await;
    assert_eq!(all.value(1, "a").await, some("2"));
    assert_eq!(all.get(2, "a").await, Err(CoordinatorError::NotCoordinator));
    all.cluster.elect(2, &[1, 2, 3]).await;
    assert_eq!(all.value(2, "a").await, some("2"));
    until("the old leader resigns", || {
        let role = all.cluster.partition(1).role();
        (!role.is_leader).then_some(())
    })
    .await;
    assert_eq!(all.get(1, "a").await, Err(CoordinatorError::NotCoordinator));
    all.put(2, "a", "4").await;
    // A second leadership of the same broker starts from the log, not from what it remembers.
    all.cluster.elect(1, &[1, 2, 3]).await;
    assert_eq!(all.value(1, "a").await, some("4"));
    assert_eq!(all.value(1, "loads").await, some("1"));
    all.cluster.crash(1).await;
    all.cluster.elect(3, &[2, 3]).await;
    assert_eq!((all.value(3, "a").await, all.value(3, "b").await), (some("4"), some("3")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_waits_until_everything_before_it_is_committed() {
    let all = Coordinators::of(&[1, 2], &[]).await;
    all.put(1, "a", "1").await;
    all.cluster.until_isr(&[1, 2]).await;
    all.cluster.network.cut(2);
    let put = all.ask(1, Request::Put("a".to_owned(), "2".to_owned()));
    // This one stores nothing, and has seen what is not committed.
    let seen = all.ask(1, Request::Await("a".to_owned()));
    assert_eq!(all.value(1, "a").await, some("1"), "queries see what is committed");
    let mut answers = tokio::spawn(async move { (put.done().await, seen.done().await) });
    let early = tokio::time::timeout(Duration::from_millis(100), &mut answers).await;
    assert!(early.is_err(), "{early:?}");
    all.cluster.network.heal(2);
    let (put, seen) = answers.await.unwrap();
    assert_eq!((put, seen), (Ok(some("2")), Ok(some("2"))));
    assert_eq!(all.value(1, "a").await, some("2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_response_rests_on_an_append_that_has_timed_out() {
    let all = Coordinators::with_timeout(&[1, 2], &[], Duration::from_millis(100)).await;
    all.put(1, "a", "1").await;
    all.cluster.until_isr(&[1, 2]).await;
    all.cluster.network.cut(2);
    all.ask(1, Request::Put("a".to_owned(), "2".to_owned())).done().await.unwrap_err();
    // This one stores nothing, like the retry of a request whose change is in the state already.
    let seen = || all.ask(1, Request::Await("a".to_owned())).done();
    seen().await.unwrap_err();
    all.cluster.network.heal(2);
    let started = tokio::time::Instant::now();
    while seen().await != Ok(some("2")) {
        assert!(started.elapsed() < PATIENCE, "the append is never committed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_remains_of_a_refused_append() {
    let all = Coordinators::of(&[1, 2], &[("min.insync.replicas", "2")]).await;
    all.put(1, "a", "1").await;
    let pending = all.ask(1, Request::Await("b".to_owned()));
    // Requests that share an append fail together, so that one must be handled before the refused ones come.
    all.put(1, "a", "1").await;
    // A fenced broker does not come back into the in-sync set.
    all.cluster.fence(2, true).await;
    all.cluster.change(|partition| partition.isr.retain(|member| member.0 == 1)).await;
    let rejected = all.ask(1, Request::Put("a".to_owned(), "2".to_owned())).done().await;
    assert_eq!(rejected, Err(CoordinatorError::NotAvailable));
    let rejected = all.ask(1, Request::Put("b".to_owned(), "2".to_owned())).done().await;
    assert_eq!(rejected, Err(CoordinatorError::NotAvailable));
    assert_eq!(all.value(1, "a").await, some("1"));
    all.cluster.fence(2, false).await;
    all.cluster.until_isr(&[1, 2]).await;
    all.put(1, "b", "3").await;
    assert_eq!(
        pending.done().await,
        Ok(some("3")),
        "it kept waiting, and did not get the result of the rejected append"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn records_beyond_the_topics_limit_fail_alone() {
    let all = Coordinators::of(&[1], &[("max.message.bytes", "1000")]).await;
    all.put(1, "a", "1").await;
    let mut chance = klamm_types::SplitMix64::new(1);
    let incompressible = (0..200).map(|_| chance.next_u64().to_string()).collect();
    let large = all.ask(1, Request::Put("a".to_owned(), incompressible));
    let small = all.ask(1, Request::Put("b".to_owned(), "2".to_owned()));
    assert_eq!(large.done().await, Err(CoordinatorError::Unstorable));
    assert_eq!(small.done().await, Ok(some("2")));
    assert_eq!(all.value(1, "a").await, some("1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_answers_pending_requests() {
    let all = Coordinators::of(&[1, 2], &[]).await;
    all.put(1, "a", "1").await;
    let pending = all.ask(1, Request::Await("b".to_owned()));
    let wrong = all.ask(2, Request::Await("a".to_owned()));
    assert_eq!(wrong.done().await, Err(CoordinatorError::NotCoordinator));
    all.cluster.elect(2, &[1, 2]).await;
    assert_eq!(pending.done().await, Err(CoordinatorError::NotCoordinator));
    let stopped = all.ask(2, Request::Await("c".to_owned()));
    all.value(2, "a").await;
    all.runtimes[&2].stop().await;
    assert_eq!(stopped.done().await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(all.get(2, "a").await, Err(CoordinatorError::NotAvailable));
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_fire_once_and_are_tried_again_after_a_refusal() {
    let all = Coordinators::of(&[1, 2], &[("min.insync.replicas", "2")]).await;
    all.put(1, "a", "1").await;
    all.cluster.fence(2, true).await;
    all.cluster.change(|partition| partition.isr.retain(|member| member.0 == 1)).await;
    let rejected = || all.runtimes[&1].metrics().counts().refused_appends;
    let before = rejected();
    all.ask(1, Request::DeleteAfter("a".to_owned(), 5)).done().await.unwrap();
    until("the timer's record is refused", || (rejected() > before).then_some(())).await;
    assert_eq!(all.value(1, "a").await, some("1"));
    all.cluster.fence(2, false).await;
    let started = tokio::time::Instant::now();
    while all.value(1, "a").await.is_some() {
        assert!(started.elapsed() < PATIENCE);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_of_a_transaction_count_once_it_is_committed() {
    let all = Coordinators::of(&[1, 2], &[]).await;
    all.put(1, "a", "1").await;
    let end = |committed| TransactionEnd {
        producer: PRODUCER,
        coordinator_epoch: CoordinatorEpoch(1),
        committed,
        bumps_epoch: false,
    };
    let put = |key: &str| Request::PutInTransaction(key.to_owned(), "2".to_owned());
    all.ask(1, put("a")).done().await.unwrap();
    assert_eq!(all.value(1, "a").await, some("1"));
    all.runtimes[&1].end_transaction(ZERO, end(false)).done().await.unwrap();
    assert_eq!(all.value(1, "a").await, some("1"));
    all.ask(1, put("b")).done().await.unwrap();
    // The next leader finds the open transaction in the log.
    all.cluster.elect(2, &[1, 2]).await;
    assert_eq!(all.value(2, "b").await, None);
    all.runtimes[&2].end_transaction(ZERO, end(true)).done().await.unwrap();
    assert_eq!(all.value(2, "b").await, some("2"));
    let late = TransactionEnd { coordinator_epoch: CoordinatorEpoch(0), ..end(true) };
    let rejected = all.runtimes[&2].end_transaction(ZERO, late).done().await;
    assert_eq!(rejected, Err(CoordinatorError::TransactionCoordinatorFenced));
    all.put(2, "c", "3").await;
    all.cluster.elect(1, &[1, 2]).await;
    assert_eq!((all.value(1, "a").await, all.value(1, "b").await), (some("1"), some("2")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_panics_restarts() {
    let all = Coordinators::of(&[1], &[]).await;
    all.put(1, "a", "1").await;
    assert_eq!(all.ask(1, Request::Panic).done().await, Err(CoordinatorError::NotCoordinator));
    assert_eq!(all.value(1, "a").await, some("1"));
    assert_eq!(all.runtimes[&1].metrics().counts().failures, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_records_are_skipped_and_malformed_ones_keep_the_shard_from_serving() {
    let all = Coordinators::of(&[1, 2], &[]).await;
    all.put(1, "a", "1").await;
    let partition = all.cluster.partition(1);
    let internal = |records: &[(&[u8], &[u8])]| {
        let mut builder = klamm_record::BatchBuilder::new(klamm_record::Compression::NONE);
        for (key, value) in records {
            builder.append(&klamm_record::NewRecord::new(Timestamp(1), Some(key), Some(value))).unwrap();
        }
        let options =
            klamm_broker::partition::AppendOptions { origin: AppendOrigin::Internal, ..options(Acks::All) };
        partition.append(builder.build().unwrap().into(), &options)
    };
    internal(&[(b"unknown", b"?"), (b"b", b"2")]).done().await.unwrap();
    // The shard notices the foreign records and replays the log.
    all.put(1, "c", "3").await;
    assert_eq!(all.value(1, "b").await, some("2"));
    all.cluster.elect(2, &[1, 2]).await;
    assert_eq!((all.value(2, "unknown").await, all.value(2, "b").await), (None, some("2")));
    all.cluster.elect(1, &[1, 2]).await;
    all.value(1, "b").await;
    internal(&[(b"b", &[0xff, 0xfe])]).done().await.unwrap();
    all.cluster.elect(2, &[1, 2]).await;
    until("the failed load", || (all.runtimes[&2].metrics().counts().failures > 0).then_some(())).await;
    assert_eq!(all.get(2, "a").await, Err(CoordinatorError::Loading));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_log_with_gaps_and_empty_batches_is_loaded() {
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    let all = Coordinators::of(&[1], &[("cleanup.policy", "compact")]).await;
    for (key, value) in [("a", "1"), ("a", "2"), ("b", "3"), ("a", "4")] {
        all.put(1, key, value).await;
    }
    // The first batch stays without its record, since it starts a leader epoch. The second one is removed.
    let node = &all.cluster.nodes[&1];
    let (log, later) = (node.manager.log_dirs().logs().remove(0), node.clock.wall().plus_millis(YEAR_MS));
    log.seal_expired_segment(later).unwrap();
    let cleaned = Cleaner::new(1 << 20, 0.9).clean(&log, later, &mut ()).unwrap().unwrap();
    assert!(cleaned.bytes_after < cleaned.bytes_before, "{cleaned:?}");

    let reads = || all.cluster.disks[&1].calls(Operation::Read);
    let (before, started) = (reads(), tokio::time::Instant::now());
    all.cluster.elect(1, &[1]).await;
    while let Err(error) = all.get(1, "a").await {
        assert!(reads() - before < 200, "every-wait-ends: the load reads the same batches again and again");
        assert!(started.elapsed() < PATIENCE, "{error}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    assert_eq!((all.value(1, "a").await, all.value(1, "b").await), (some("4"), some("3")));
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_hear_of_topics_that_change() {
    let all = Coordinators::of(&[1], &[]).await;
    all.put(1, "a", "1").await;
    let (id, name) = (klamm_types::TopicId([9; 16]), klamm_types::TopicName::new("others").unwrap());
    let created = klamm_metadata::MetadataRecord::TopicCreated { id, name };
    all.cluster.publish(vec![created]).await;
    let deleted = klamm_metadata::MetadataRecord::TopicDeleted { id };
    all.cluster.publish(vec![deleted]).await;
    let started = tokio::time::Instant::now();
    // The shard may have been informed of earlier topics as well.
    while !all.value(1, "topics").await.is_some_and(|topics| topics.ends_with("others,-others")) {
        assert!(started.elapsed() < PATIENCE, "{:?}", all.value(1, "topics").await);
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_spread_over_the_partitions_that_the_topic_has() {
    let all = Coordinators::of(&[1], &[]).await;
    assert_eq!(all.runtimes[&1].partition_of("any"), Ok(ZERO), "only-loaded-leader-answers");
}

/// On one thread, all requests are queued before the shard takes the first.
#[tokio::test]
async fn more_requests_than_fit_into_one_append_are_all_answered() {
    let all = Coordinators::of(&[1], &[]).await;
    all.put(1, "a", "1").await;
    let pending: Vec<_> = (0..2_500).map(|_| all.ask(1, Request::Await("a".to_owned()))).collect();
    for pending in pending {
        assert_eq!(pending.done().await, Ok(some("1")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_truncated_is_neither_confirmed_nor_served() {
    let all = Coordinators::of(&[1, 2], &[]).await;
    all.put(1, "a", "1").await;
    all.cluster.network.cut(2);
    let lost = all.ask(1, Request::Put(LOST.to_owned(), "2".to_owned()));
    until("the append", || (all.cluster.partition(1).bounds().log_end_offset > Offset(1)).then_some(()))
        .await;
    // In its next epoch the broker loads the record, and waits in vain for its commit.
    all.cluster.elect(1, &[1, 2]).await;
    assert_eq!(lost.done().await, Err(CoordinatorError::NotCoordinator), "committed-offsets-stay");
    until("the load", || LOST_WAS_READ.load(Ordering::Relaxed).then_some(())).await;
    all.cluster.elect(2, &[1, 2]).await;
    all.cluster.network.heal(2);
    all.put(2, "b", "3").await;
    all.cluster.elect(1, &[1, 2]).await;
    assert_eq!(
        (all.value(1, LOST).await, all.value(1, "b").await),
        (None, some("3")),
        "transaction-replay-matches"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_is_answered_when_its_records_are_visible() {
    let all = Coordinators::of(&[1, 2], &[]).await;
    all.put(1, "a", "1").await;
    let coordinator_epoch = CoordinatorEpoch(1);
    let end = TransactionEnd { producer: PRODUCER, coordinator_epoch, committed: true, bumps_epoch: false };
    let repeated = all.runtimes[&1].end_transaction(ZERO, end).done().await;
    assert_eq!(repeated, Ok(()), "every-transaction-ends: the partition need not know the producer");
    all.ask(1, Request::PutInTransaction("a".to_owned(), "2".to_owned())).done().await.unwrap();
    all.cluster.network.cut(2);
    let mut ended = Box::pin(all.runtimes[&1].end_transaction(ZERO, end).done());
    assert_eq!(all.value(1, "a").await, some("1"));
    assert_eq!(ended.as_mut().now_or_never(), None, "stable-offsets-are-decided");
    all.cluster.network.heal(2);
    assert_eq!((ended.await, all.value(1, "a").await), (Ok(()), some("2")));
}

/// Writers count up while leaders move and brokers die: an acknowledged value never decreases.
#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_value_goes_back_while_leaders_change() {
    let all = std::sync::Arc::new(Coordinators::of(&[1, 2, 3], &[("min.insync.replicas", "2")]).await);
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let all = all.clone();
            tokio::spawn(async move {
                let key = format!("writer-{writer}");
                let (mut acknowledged, mut sent, mut leader) = (0_u64, 0_u64, 1);
                while acknowledged < 150 {
                    sent += 1;
                    let put = all.ask(leader, Request::Put(key.clone(), sent.to_string()));
                    match put.done().await {
                        Ok(_) => acknowledged = sent,
                        Err(_) => leader = leader % 3 + 1,
                    }
                    if let Ok(value) = all.get(leader, &key).await {
                        let value = value.map_or(0, |value| value.parse().unwrap());
                        assert!((acknowledged..=sent).contains(&value), "{value}: {acknowledged}..={sent}");
                    }
                }
                (key, acknowledged, sent)
            })
        })
        .collect();
    let mover = tokio::spawn({
        let all = all.clone();
        async move {
            for round in 0..i32::MAX {
                all.cluster.until_isr(&[1, 2, 3]).await;
                all.cluster.elect(round % 3 + 1, &[1, 2, 3]).await;
                tokio::time::sleep(Duration::from_millis(40)).await;
            }
        }
    });
    let mut ends = Vec::new();
    for writer in writers {
        ends.push(tokio::time::timeout(Duration::from_secs(60), writer).await.unwrap().unwrap());
    }
    mover.abort();
    let _ = mover.await;
    all.cluster.elect(2, &[1, 2, 3]).await;
    for (key, acknowledged, sent) in ends {
        let value: u64 = all.value(2, &key).await.unwrap().parse().unwrap();
        assert!((acknowledged..=sent).contains(&value), "{key}: {value}, {acknowledged}..={sent}");
    }
}
