//! A producer that behaves as Kafka's do, and the check of what it has left behind.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_coordinator::transaction::{ClientConnection, Producer, ProducerClient, TransactionRequest};
use klamm_protocol::ErrorCode;

use super::Level;
use super::coordinator::ID;
use super::leader::Write;
use super::world::{Message, PARTITIONS, Reply, World};

const TRANSACTIONS: u64 = 25;
const TIMEOUT_MS: i32 = 2_000;
/// How long a producer waits after CONCURRENT_TRANSACTIONS.
const BACKOFF: i64 = 20;

/// What the producer knows of a transaction's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Committed,
    Aborted,
    /// The producer was fenced before it had the response to its commit.
    Unknown,
}

/// A record that was acknowledged or given up: the partition and the value.
type Sent = (usize, u64);

struct Client {
    world: World,
    level: Level,
    producer: Producer,
    sequences: [i32; PARTITIONS],
}

/// Runs a producer under faults, then lets everything come to rest, and checks that each transaction is
/// visible as a whole or not at all.
pub(crate) fn run(world: World) {
    let (seed, level) = (world.seed, world.level);
    let none = Producer { id: klamm_types::ProducerId::NONE, epoch: -1 };
    let mut client = Client { world, level, producer: none, sequences: [0; PARTITIONS] };
    client.init(None);
    let history: Vec<(Outcome, Vec<Sent>)> =
        (0..TRANSACTIONS).map(|number| client.transaction(number)).collect();
    let mut world = client.world;
    world.is_healed = true;
    world.wait(20_000);

    let what = format!("seed {seed}, {level:?}");
    assert!(!world.coordinator.is_busy(), "every-transaction-ends, {what}: a transaction does not end");
    world.coordinator.check_log();
    let mut visible = BTreeSet::new();
    for (at, leader) in world.leaders.iter().enumerate() {
        assert!(leader.is_stable(), "every-transaction-ends, {what}: a transaction hangs in {}", leader.at);
        let values = leader.committed();
        assert!(values.is_sorted(), "{what}: {} is out of order: {values:?}", leader.at);
        for value in values {
            assert!(visible.insert((at, value)), "{what}: {value} is in {} twice", leader.at);
        }
    }
    for (number, (outcome, sent)) in history.iter().enumerate() {
        let seen = sent.iter().filter(|sent| visible.contains(sent)).count();
        let is_whole = match outcome {
            Outcome::Committed => seen == sent.len(),
            Outcome::Aborted => seen == 0,
            Outcome::Unknown => seen == 0 || seen == sent.len(),
        };
        assert!(
            is_whole,
            "transactions-are-atomic, {what}: {seen} of {sent:?} of transaction {number} are visible: {outcome:?}"
        );
    }
}

impl Client {
    /// InitProducerId, until it succeeds.
    fn init(&mut self, mut expected: Option<Producer>) {
        loop {
            let request = |expected| TransactionRequest::InitProducerId {
                id: ID.into(),
                timeout_ms: TIMEOUT_MS,
                expected,
                fresh: None,
                client: Some(Arc::new(ProducerClient {
                    id: ID.to_owned(),
                    address: "192.0.2.1:1".to_owned(),
                })),
            };
            match self.world.call(|call, _| Message::ToCoordinator(call, request(expected))) {
                Reply::Producer(Ok(producer)) => {
                    (self.producer, self.sequences) = (producer, [0; PARTITIONS]);
                    return;
                }
                Reply::Producer(Err(ErrorCode::ConcurrentTransactions)) => self.world.wait(BACKOFF),
                // A new instance has to begin.
                Reply::Producer(Err(ErrorCode::ProducerFenced)) if expected.is_some() => expected = None,
                other => panic!("{other:?}"),
            }
        }
    }

    fn transaction(&mut self, number: u64) -> (Outcome, Vec<Sent>) {
        let mut sent = Vec::new();
        let wants_abort = self.world.chance.percent(20);
        let is_written = self.write(number, &mut sent);
        if self.world.chance.percent(4) {
            // The instance dies, and its requests may still arrive.
            self.world.connection += 1;
            self.init(None);
            return (Outcome::Aborted, sent);
        }
        if self.world.chance.percent(5) {
            self.world.wait(i64::from(TIMEOUT_MS) + 500);
        }
        let commits = is_written && !wants_abort;
        let has_ended = self.end(commits);
        if !has_ended {
            self.init(None);
        } else if !is_written && self.level == Level::Old {
            // The fate of a record is open, so its sequence number cannot be used again (KIP-360).
            self.init(Some(self.producer));
        }
        let outcome = match (commits, has_ended) {
            (true, true) => Outcome::Committed,
            (true, false) => Outcome::Unknown,
            (false, _) => Outcome::Aborted,
        };
        (outcome, sent)
    }

    /// Writes some records. False if the transaction must be aborted.
    fn write(&mut self, number: u64, sent: &mut Vec<Sent>) -> bool {
        for record in 0..1 + self.world.chance.below(4) {
            let at = usize::try_from(self.world.chance.below(2)).unwrap();
            let value = number * Write::VALUES_PER_TRANSACTION + record.unsigned_abs();
            if self.level == Level::Old && !self.add(at) {
                return false;
            }
            let write = Write { producer: self.producer, sequence: self.sequences[at], value };
            if self.world.chance.percent(8) {
                // The producer gives up on the record and aborts, while the request is still on its way.
                self.world.abandon(|call| Message::Produce(call, at, write));
                sent.push((at, value));
                return false;
            }
            loop {
                match self.world.call(|call, _| Message::Produce(call, at, write)) {
                    Reply::Code(ErrorCode::None) => break,
                    Reply::Code(ErrorCode::ConcurrentTransactions) => self.world.wait(BACKOFF),
                    Reply::Code(_) => return false,
                    other @ Reply::Producer(_) => panic!("{other:?}"),
                }
            }
            self.sequences[at] += 1;
            sent.push((at, value));
        }
        true
    }

    /// AddPartitionsToTxn.
    fn add(&mut self, at: usize) -> bool {
        let partitions = BTreeSet::from([self.world.leaders[at].at.clone()]);
        let request = |connection| TransactionRequest::AddPartitions {
            id: ID.into(),
            producer: self.producer,
            partitions: partitions.clone(),
            bumps_epoch: false,
            connection: Some(ClientConnection(connection)),
        };
        loop {
            match self.world.call(|call, connection| Message::ToCoordinator(call, request(connection))) {
                Reply::Code(ErrorCode::None) => return true,
                Reply::Code(ErrorCode::ConcurrentTransactions) => self.world.wait(BACKOFF),
                _ => return false,
            }
        }
    }

    /// EndTxn. False if the producer is fenced.
    fn end(&mut self, committed: bool) -> bool {
        let bumps_epoch = self.level == Level::New;
        let request = |connection| TransactionRequest::End {
            id: ID.into(),
            producer: self.producer,
            committed,
            bumps_epoch,
            fresh: None,
            connection: Some(ClientConnection(connection)),
        };
        loop {
            match self.world.call(|call, connection| Message::ToCoordinator(call, request(connection))) {
                Reply::Producer(Ok(next)) if bumps_epoch => {
                    (self.producer, self.sequences) = (next, [0; PARTITIONS]);
                    return true;
                }
                Reply::Producer(Ok(_)) => return true,
                Reply::Producer(Err(ErrorCode::ConcurrentTransactions)) => self.world.wait(BACKOFF),
                Reply::Producer(Err(_)) => return false,
                other @ Reply::Code(_) => panic!("{other:?}"),
            }
        }
    }
}
