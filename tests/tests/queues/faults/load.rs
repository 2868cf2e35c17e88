//! The producers and the members, which write the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{Cluster as Client, Connection, OwnedRecord, Producer, ProducerOptions};
use klamm_protocol::ErrorCode;
use klamm_tests::setup;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{PartitionId, SplitMix64, TopicName, TopicPartition};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::history::{Acknowledgement, Delivery, History, LOCK_MS, Outcome, Produced, Span, UnseenFetch};
use super::{GROUP, PARTITIONS, TOPIC};
use crate::queues::session::{Acquired, Member, Session, Verdict};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What the tasks share.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) history: Mutex<History>,
    /// The fetches whose deliveries are not in the history, by a random number.
    pub(super) unseen: Mutex<BTreeMap<u64, UnseenFetch>>,
    /// For each partition, when the last fetch was sent that led to a confirmed accept.
    pub(super) progress: Mutex<BTreeMap<i32, i64>>,
    /// The next member that has records holds them until their locks have expired.
    pub(super) pauses_member: AtomicBool,
    /// The next member that has records disconnects without a word, and is replaced by a new one.
    pub(super) kills_member: AtomicBool,
}

fn partition(index: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new(TOPIC).unwrap(), PartitionId(index))
}

/// Writes about 100 records a second, each of which says what members should do with it. A fifth have a due time.
pub(super) async fn produce(client: Client, index: i32, observed: Arc<Observed>, stop: CancellationToken) {
    let producer = Producer::new(client, ProducerOptions::default());
    let mut random = SplitMix64::new(index.unsigned_abs().into());
    let at = partition(index);
    let mut number = 0;
    while !stop.is_cancelled() {
        let mut pending = Vec::new();
        for _ in 0..5 {
            number += 1;
            let plan =
                ["reject", "poison", "ignore-once", "release-once", "release-once"].get(random.index(30));
            let value = Bytes::from(format!("{} {index}-{number}", plan.unwrap_or(&"accept")));
            let due = random.one_in(5).then(|| setup::now().0 + random.below(1_500).cast_signed());
            let mut record = OwnedRecord::of_value(setup::now(), value.clone());
            record.headers.extend(due.map(|due| ("klamm-deliver-at".into(), Some(due.to_string().into()))));
            let sent = record.timestamp.0;
            pending.push((producer.send(&at, record).await.unwrap(), Produced { value, sent, due }));
        }
        for (delivery, produced) in pending {
            let offset =
                delivery.wait().await.unwrap().offset.expect("the producer has few batches in flight");
            observed.history.lock().entry((index, offset.0)).or_default().produced = Some(produced);
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Writes records in transactions, and aborts all of them.
pub(super) async fn abort_transactions(client: Client, stop: CancellationToken) {
    let mut producer = TransactionalProducer::start(client, "aborter", Generation::Newer).await.unwrap();
    for index in (0..PARTITIONS).cycle().take_while(|_| !stop.is_cancelled()) {
        producer.send(&partition(index), "key", Some("accept aborted")).await.unwrap();
        producer.end(false).await.unwrap();
        sleep(Duration::from_millis(200)).await;
    }
}

/// `None` lets the lock expire.
fn verdict(record: &Acquired) -> Option<Verdict> {
    let Some(value) = &record.value else { return Some(Verdict::Gap) };
    match (value.split(|byte| *byte == b' ').next().unwrap(), record.count) {
        (b"reject", _) => Some(Verdict::Reject),
        (b"poison", _) | (b"release-once", 1) => Some(Verdict::Release),
        (b"ignore-once", 1) => None,
        _ => Some(Verdict::Accept),
    }
}

/// Why a session has ended.
enum Ending {
    Failed,
    Killed,
}

/// A member, and those that replace it.
pub(super) struct Worker {
    client: Client,
    observed: Arc<Observed>,
    random: SplitMix64,
    member: Member,
    last_heartbeat: Instant,
}

impl Worker {
    pub(super) fn new(client: Client, observed: Arc<Observed>, seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let member = Member::new(GROUP, &format!("{:x}", random.next_u64()), TOPIC);
        Self { client, observed, random, member, last_heartbeat: Instant::now() - HEARTBEAT_INTERVAL }
    }

    /// Never completes.
    pub(super) async fn run(mut self) {
        loop {
            match self.run_session().await {
                Ok(()) => {}
                Err(Ending::Failed) => sleep(RETRY_PAUSE).await,
                Err(Ending::Killed) => self = Self::new(self.client, self.observed, self.random.next_u64()),
            }
        }
    }

    async fn heartbeat_if_due(&mut self) {
        if self.last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
            // A member goes on with its assignment while it has no coordinator.
            let _ = self.member.heartbeat(&self.client).await;
            self.last_heartbeat = Instant::now();
        }
    }

    /// Works for a while on the assigned partitions that one broker leads. The session has a connection of its own.
    async fn run_session(&mut self) -> Result<(), Ending> {
        self.heartbeat_if_due().await;
        let at = partition(self.random.pick(&self.member.assigned).ok_or(Ending::Failed)?);
        self.client.mark_stale(&at);
        let leader = self.client.leader(&at).await.map_err(|_| Ending::Failed)?;
        let topic = self.client.topic(TOPIC).await.map_err(|_| Ending::Failed)?;
        let led = topic.partitions.iter().filter(|view| view.leader == Some(leader.broker));
        let partitions =
            led.map(|view| view.partition.0).filter(|index| self.member.assigned.contains(index));
        let partitions = partitions.collect();
        let connection = Connection::open(leader.connection.endpoint().clone(), self.client.options()).await;
        let mut session =
            self.member.session(connection.map_err(|_| Ending::Failed)?, leader.topic_id, partitions);
        // Most sessions outlast a lock, so that locks expire.
        let longest = Duration::from_millis((3 * LOCK_MS).unsigned_abs());
        let end = Instant::now() + self.random.duration_below(longest);
        while Instant::now() < end {
            self.work(&mut session).await?;
            self.heartbeat_if_due().await;
        }
        session.close().await.map_err(|_| Ending::Failed)
    }

    async fn work(&mut self, session: &mut Session) -> Result<(), Ending> {
        let sent = setup::now().0;
        let id = self.random.next_u64();
        let partitions = session.partitions.clone();
        let unseen = |received| UnseenFetch { partitions: partitions.clone(), span: Span { sent, received } };
        self.observed.unseen.lock().insert(id, unseen(i64::MAX));
        let records = session.fetch(self.random.pick(&[3, 20, 200]).unwrap()).await;
        let fetch = Span { sent, received: setup::now().0 };
        let result = match records {
            Ok(records) if records.is_empty() => Ok(()),
            Ok(records) => self.process(session, fetch, records).await,
            Err(_) => Err(Ending::Failed),
        };
        if session.has_lost_response {
            self.observed.unseen.lock().insert(id, unseen(fetch.received));
        } else {
            self.observed.unseen.lock().remove(&id);
        }
        result
    }

    /// Acknowledges the records of a fetch, and adds their deliveries to the history.
    async fn process(
        &self,
        session: &mut Session,
        fetch: Span,
        records: Vec<Acquired>,
    ) -> Result<(), Ending> {
        let is_killed = self.observed.kills_member.swap(false, Ordering::Relaxed);
        if self.observed.pauses_member.swap(false, Ordering::Relaxed) {
            sleep(Duration::from_millis((2 * LOCK_MS).unsigned_abs())).await;
        }
        let decided =
            records.iter().filter(|_| !is_killed).filter_map(|record| Some((record.place, verdict(record)?)));
        let verdicts: BTreeMap<_, _> = decided.collect();
        let sent = setup::now().0;
        let codes =
            if verdicts.is_empty() { Ok(BTreeMap::new()) } else { session.acknowledge(&verdicts).await };
        let span = Span { sent, received: setup::now().0 };
        for Acquired { place, count, value } in records {
            let Some(value) = value else { continue };
            let outcome = match codes.as_ref().ok().and_then(|codes| codes.get(&place.0)) {
                Some(ErrorCode::None) => Outcome::Succeeded,
                Some(ErrorCode::InvalidRecordState | ErrorCode::InvalidRequest) => Outcome::Refused,
                _ => Outcome::Unknown,
            };
            let acknowledgement =
                verdicts.get(&place).map(|&verdict| Acknowledgement { verdict, span, outcome });
            let delivery = Delivery { value, count, span: fetch, acknowledgement };
            if delivery.confirmed().is_some_and(|confirmed| confirmed.verdict == Verdict::Accept) {
                self.observed.progress.lock().insert(place.0, fetch.sent);
            }
            self.observed.history.lock().entry(place).or_default().deliveries.push(delivery);
        }
        if is_killed { Err(Ending::Killed) } else { codes.map(drop).map_err(|_| Ending::Failed) }
    }
}
