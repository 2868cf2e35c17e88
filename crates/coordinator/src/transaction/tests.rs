//! Tests the transaction coordinator with single requests and with random histories.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::MetadataImage;
use klamm_protocol::ErrorCode::{
    self, ConcurrentTransactions, InvalidProducerIdMapping, InvalidTransactionTimeout, InvalidTxnState,
    ProducerFenced,
};
use klamm_types::{Offset, PartitionId, ProducerId, Timestamp, TopicName, TopicPartition};
use proptest::prelude::*;

use super::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
use super::deferred::WAIT_MS_MAX;
use super::ending::COMPLETION_DELAY_MS;
use super::shard::TransactionEffects;
use super::*;
use crate::{Context, RecordPosition, RequestId, Shard};

mod mirrors;
mod trash;

const ID: &str = "copier";

/// A shard with its log and a clock that the test controls.
struct Bed {
    shard: TransactionShard,
    log: Vec<TransactionRecord>,
    now: i64,
    next_producer: i64,
    /// The connection of the client that sends the next request.
    connection: u64,
    image: Arc<MetadataImage>,
}

impl Bed {
    fn new() -> Self {
        Self {
            shard: TransactionShard::new(TransactionConfig::default()),
            log: Vec::new(),
            now: 1_000,
            next_producer: 1,
            connection: 1,
            image: Arc::new(MetadataImage::empty()),
        }
    }

    /// With a producer that has used this many epochs.
    fn starting_at(epoch: i16) -> Self {
        let mut bed = Self::new();
        bed.init(None).unwrap();
        let mut record = bed.log.last().unwrap().clone();
        record.value.as_mut().unwrap().producer.epoch = epoch;
        bed.shard.replay(RecordPosition { offset: Offset(1), producer: None }, &record);
        bed.log.push(record);
        bed
    }

    fn context(&self) -> Context {
        Context {
            now: Timestamp(self.now),
            wall: Timestamp(1_766_000_000_000 + self.now),
            agreed: Some(Timestamp(1_766_000_000_000 + self.now)),
            random: self.now.unsigned_abs().into(),
            next_offset: Offset(i64::try_from(self.log.len()).unwrap()),
            image: Arc::clone(&self.image),
        }
    }

    fn ask(&mut self, request: TransactionRequest) -> TransactionResponse {
        let mut effects = TransactionEffects::default();
        let context = self.context();
        self.shard.on_request(&context, RequestId(7), request, &mut effects);
        self.log.append(&mut effects.records);
        let mut responses = effects.responses;
        if responses.is_empty() {
            // Only an add waits, and not for long.
            responses = self.wait(WAIT_MS_MAX);
        }
        assert_eq!(responses.len(), 1, "each request has one response");
        assert_eq!(responses[0].0, RequestId(7));
        responses.remove(0).1
    }

    fn init(&mut self, expected: Option<Producer>) -> Result<Producer, ErrorCode> {
        let address = format!("192.0.2.1:{}", self.connection);
        let client = Arc::new(ProducerClient { id: "billing".to_owned(), address });
        let request = |fresh| TransactionRequest::InitProducerId {
            id: ID.into(),
            timeout_ms: 60_000,
            expected,
            fresh,
            client: Some(client.clone()),
        };
        let first = self.ask(request(None));
        let response = if first == TransactionResponse::NeedsProducerId {
            let fresh = self.fresh();
            self.ask(request(Some(fresh)))
        } else {
            first
        };
        producer(response)
    }

    fn fresh(&mut self) -> ProducerId {
        self.next_producer += 1;
        ProducerId(self.next_producer)
    }

    fn add(&mut self, producer: Producer, bumps_epoch: bool) -> ErrorCode {
        let partitions = BTreeSet::from([partition(0), partition(1)]);
        let request = TransactionRequest::AddPartitions {
            id: ID.into(),
            producer,
            partitions,
            bumps_epoch,
            connection: Some(ClientConnection(self.connection)),
        };
        match self.ask(request) {
            TransactionResponse::Done(code) => code,
            other => panic!("{other:?}"),
        }
    }

    fn end(&mut self, who: Producer, committed: bool, bumps_epoch: bool) -> Result<Producer, ErrorCode> {
        let connection = Some(ClientConnection(self.connection));
        let request = |fresh| TransactionRequest::End {
            id: ID.into(),
            producer: who,
            committed,
            bumps_epoch,
            fresh,
            connection,
        };
        let first = self.ask(request(None));
        let response = if first == TransactionResponse::NeedsProducerId {
            let fresh = self.fresh();
            self.ask(request(Some(fresh)))
        } else {
            first
        };
        producer(response)
    }

    fn pending(&self) -> Vec<PendingMarkers> {
        self.shard.pending_markers(&self.image)
    }

    /// Reports all missing markers as written, as the broker does, and waits for the completion.
    fn mark(&mut self) {
        for pending in self.pending() {
            self.ask(report(pending));
        }
        self.wait(COMPLETION_DELAY_MS);
    }

    /// Lets time pass, and returns the responses to pending requests.
    fn wait(&mut self, millis: i64) -> Vec<(RequestId, TransactionResponse)> {
        self.now += millis;
        let mut responses = Vec::new();
        while self.shard.next_wakeup().is_some_and(|at| at.0 <= self.now) {
            let (context, mut effects) = (self.context(), TransactionEffects::default());
            self.shard.on_tick(&context, &mut effects);
            self.log.append(&mut effects.records);
            responses.append(&mut effects.responses);
        }
        responses
    }

    fn state(&self) -> TransactionState {
        self.shard.value(ID).unwrap().state
    }

    /// Replaces the shard by one that is loaded from the log.
    fn fail_over(&mut self) {
        let mut shard = TransactionShard::new(TransactionConfig::default());
        for (offset, record) in self.log.iter().enumerate() {
            let position = RecordPosition { offset: Offset(i64::try_from(offset).unwrap()), producer: None };
            let (key, value) = TransactionShard::encode(record);
            let read = TransactionShard::decode(&key, value.as_deref()).unwrap().unwrap();
            assert_eq!(read, *record);
            shard.replay(position, &read);
        }
        assert_eq!(shard.value(ID), self.shard.value(ID), "the log has the complete state");
        let (context, mut effects) = (self.context(), TransactionEffects::default());
        shard.on_loaded(&context, &mut effects);
        self.log.append(&mut effects.records);
        self.shard = shard;
    }
}

fn producer(response: TransactionResponse) -> Result<Producer, ErrorCode> {
    match response {
        TransactionResponse::Producer(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn report(pending: PendingMarkers) -> TransactionRequest {
    let PendingMarkers { id, producer, started, load_id, postponed_for, partitions, .. } = pending;
    TransactionRequest::MarkersWritten { id, producer, started, load_id, postponed_for, partitions }
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(number))
}

fn with_epoch(producer: Producer, epoch: i16) -> Producer {
    Producer { epoch, ..producer }
}

#[test]
fn a_transaction_is_committed_when_all_markers_are_written() {
    let mut bed = Bed::new();
    let first = bed.init(None).unwrap();
    assert_eq!(first.epoch, 0);
    assert_eq!(bed.add(first, true), ErrorCode::None);
    let next = bed.end(first, true, true).unwrap();
    assert_eq!((next, bed.state()), (with_epoch(first, 1), PrepareCommit));
    assert_eq!(bed.add(next, true), ConcurrentTransactions);
    let pending: Vec<_> = bed.pending();
    assert_eq!((pending[0].producer, pending[0].committed, pending[0].partitions.len()), (next, true, 2));
    let one = BTreeSet::from([partition(0)]);
    bed.ask(report(PendingMarkers { partitions: one, ..pending[0].clone() }));
    bed.wait(COMPLETION_DELAY_MS);
    assert_eq!(bed.state(), PrepareCommit);
    bed.mark();
    assert_eq!(bed.state(), CompleteCommit);
    assert_eq!(bed.add(next, true), ErrorCode::None);
    assert_eq!(bed.state(), Ongoing);
}

/// Clients begin the next transaction as soon as they know the decision about the last one.
#[test]
fn an_add_waits_until_the_previous_transaction_is_complete() {
    let mut bed = Bed::new();
    let first = bed.init(None).unwrap();
    bed.add(first, true);
    let next = bed.end(first, true, true).unwrap();
    let add = |producer| TransactionRequest::AddPartitions {
        id: ID.into(),
        producer,
        partitions: BTreeSet::from([partition(0)]),
        bumps_epoch: true,
        connection: None,
    };
    let mut effects = TransactionEffects::default();
    for (number, producer) in [(1, next), (2, first)] {
        bed.shard.on_request(&bed.context(), RequestId(number), add(producer), &mut effects);
    }
    assert!(effects.responses.is_empty() && effects.records.is_empty());
    let marked = report(bed.pending().remove(0));
    bed.shard.on_request(&bed.context(), RequestId(3), marked, &mut effects);
    let codes = [(1, ErrorCode::None), (2, ProducerFenced), (3, ErrorCode::None)];
    let expected = codes.map(|(number, code)| (RequestId(number), TransactionResponse::Done(code)));
    assert_eq!(effects.responses, expected);
    assert_eq!(bed.state(), Ongoing);
    assert_eq!(bed.wait(WAIT_MS_MAX), [], "nothing waits any more");
}

#[test]
fn the_completion_shares_the_append_of_the_next_add() {
    let mut bed = Bed::new();
    let first = bed.init(None).unwrap();
    bed.add(first, true);
    let next = bed.end(first, true, true).unwrap();
    let records = bed.log.len();
    let pending = bed.pending().remove(0);
    bed.ask(report(pending));
    bed.wait(COMPLETION_DELAY_MS - 1);
    assert_eq!(bed.log.len(), records);
    assert_eq!(bed.add(next, true), ErrorCode::None);
    bed.wait(COMPLETION_DELAY_MS);
    let states = bed.log[records..].iter().map(|record| record.value.as_ref().unwrap().state);
    assert_eq!(states.collect::<Vec<_>>(), [CompleteCommit, Ongoing]);
}

#[test]
fn a_new_coordinator_counts_only_its_own_markers() {
    let mut bed = Bed::new();
    let producer = bed.init(None).unwrap();
    bed.add(producer, false);
    bed.end(producer, true, false).unwrap();
    let earlier = bed.pending().remove(0);
    bed.fail_over();
    bed.ask(report(earlier));
    bed.wait(COMPLETION_DELAY_MS);
    assert_eq!(bed.state(), PrepareCommit);
    bed.mark();
    assert_eq!(bed.state(), CompleteCommit);
}

#[test]
fn a_transaction_is_described_with_its_own_client_after_a_failover() {
    let address = |bed: &Bed| match bed.shard.query(&bed.context(), TransactionQuery::Describe(ID.into())) {
        TransactionResponse::Described(Some(found)) => found.client.unwrap().address.clone(),
        other => panic!("{other:?}"),
    };
    let mut bed = Bed::new();
    let producer = bed.init(None).unwrap();
    bed.add(producer, true);
    bed.fail_over();
    bed.connection = 2;
    assert_eq!(bed.init(None), Err(ConcurrentTransactions));
    assert_eq!(address(&bed), "192.0.2.1:1", "the aborted transaction is the old instance's");
    bed.mark();
    bed.init(None).unwrap();
    assert_eq!(address(&bed), "192.0.2.1:2");
}

/// Older clients keep their epoch, so only the start time distinguishes a transaction from the previous one.
#[test]
fn a_late_report_of_markers_says_nothing_about_the_next_transaction() {
    let mut bed = Bed::new();
    let producer = bed.init(None).unwrap();
    let mut late = None;
    for _ in 0..2 {
        assert_eq!(bed.add(producer, false), ErrorCode::None);
        bed.end(producer, true, false).unwrap();
        let pending = bed.pending().remove(0);
        assert_ne!(late.as_ref().map(|late: &PendingMarkers| late.started), Some(pending.started));
        if late.is_none() {
            late = Some(pending);
            bed.mark();
        }
    }
    bed.ask(report(late.unwrap()));
    bed.wait(COMPLETION_DELAY_MS);
    assert_eq!(bed.state(), PrepareCommit);
    bed.mark();
    assert_eq!(bed.state(), CompleteCommit);
}

/// TRANSACTIONS: every cell of the EndTxn table. Columns: commit and abort with the current epoch, then
/// commit and abort with the previous epoch.
#[test]
fn the_end_of_a_transaction_follows_the_table() {
    type Cell = Result<i16, ErrorCode>;
    let table: [(TransactionState, [Cell; 4]); 5] = [
        (Empty, [Err(InvalidTxnState), Ok(1), Err(ProducerFenced), Err(ProducerFenced)]),
        (Ongoing, [Ok(2), Ok(2), Err(ProducerFenced), Err(ProducerFenced)]),
        (PrepareCommit, [Err(ConcurrentTransactions); 4]),
        (CompleteCommit, [Err(InvalidTxnState), Ok(2), Ok(1), Err(InvalidTxnState)]),
        (CompleteAbort, [Err(InvalidTxnState), Ok(2), Err(ProducerFenced), Ok(1)]),
    ];
    for (state, cells) in table {
        for (column, expected) in cells.into_iter().enumerate() {
            let mut bed = Bed::new();
            let mut present = bed.init(None).unwrap();
            if state != Empty {
                bed.add(present, true);
                present = bed.end(present, state != CompleteAbort, true).unwrap();
            }
            if !matches!(state, Empty | PrepareCommit) {
                bed.mark();
            }
            if state == Ongoing {
                bed.add(present, true);
            }
            assert_eq!(bed.state(), state);
            let (committed, is_repeated) = (column % 2 == 0, column >= 2);
            let who = with_epoch(present, present.epoch - i16::from(is_repeated));
            let records = bed.log.len();
            let outcome = bed.end(who, committed, true).map(|producer| producer.epoch);
            assert_eq!(outcome, expected, "{state:?}, column {column}");
            if is_repeated || expected.is_err() {
                assert_eq!(bed.log.len(), records, "a repeated or rejected request changes nothing");
            }
        }
    }
}

#[test]
fn older_clients_keep_their_epoch() {
    let mut bed = Bed::new();
    let producer = bed.init(None).unwrap();
    assert_eq!(bed.end(producer, true, false), Err(InvalidTxnState));
    assert_eq!((bed.end(producer, false, false), bed.state()), (Ok(producer), Empty), "its add was lost");
    bed.add(producer, false);
    assert_eq!(bed.end(producer, true, false), Ok(producer));
    assert_eq!(bed.end(producer, true, false), Err(ConcurrentTransactions));
    bed.mark();
    assert_eq!((bed.end(producer, true, false), bed.state()), (Ok(producer), CompleteCommit));
    assert_eq!(bed.end(producer, false, false), Err(InvalidTxnState));
}

/// An older client's EndTxn had no response, so the client sent it again over a new connection, and began the
/// next transaction. The first copy arrives only now.
#[test]
fn a_late_end_of_an_older_client_does_not_end_the_next_transaction() {
    let mut bed = Bed::new();
    let producer = bed.init(None).unwrap();
    bed.add(producer, false);
    bed.connection = 2;
    assert_eq!(bed.end(producer, true, false), Err(ConcurrentTransactions), "over another connection");
    assert_eq!(bed.end(producer, true, false), Ok(producer), "repeated, so the client waits for it");
    bed.mark();
    bed.add(producer, false);
    bed.connection = 1;
    assert_eq!(bed.end(producer, true, false), Err(ConcurrentTransactions));
    assert_eq!(bed.state(), Ongoing);
    bed.connection = 2;
    assert_eq!(bed.end(producer, false, false), Ok(producer));
    bed.mark();
    bed.add(producer, false);
    bed.fail_over();
    assert_eq!(
        bed.end(producer, true, false),
        Err(ConcurrentTransactions),
        "a new coordinator knows no connection"
    );
    assert_eq!(bed.end(producer, true, false), Ok(producer));
}

/// The markers of the abort have the last epoch, which the producer must not get.
#[test]
fn a_producer_whose_last_transaction_timed_out_gets_a_new_id() {
    let mut bed = Bed::starting_at(32_766);
    let last = bed.shard.value(ID).unwrap().producer;
    bed.add(last, true);
    bed.wait(60_000);
    bed.mark();
    assert_eq!(bed.shard.value(ID).unwrap().producer, with_epoch(last, 32_767));
    let next = bed.end(last, false, true).unwrap();
    assert_eq!((next.epoch, next.id == last.id), (0, false));
    assert_eq!(bed.end(last, false, true), Ok(next), "repeated");
    bed.fail_over();
    assert_eq!(bed.end(last, false, true), Ok(next), "repeated to the next coordinator");
    assert_eq!(bed.add(next, true), ErrorCode::None);
}

#[test]
fn the_last_epoch_opens_and_ends_nothing() {
    let mut bed = Bed::starting_at(32_766);
    let last = bed.shard.value(ID).unwrap().producer;
    bed.add(last, true);
    bed.wait(60_000);
    bed.mark();
    let of_markers = with_epoch(last, 32_767);
    assert_eq!(bed.add(of_markers, true), ProducerFenced);
    assert_eq!(bed.end(of_markers, false, true), Err(ProducerFenced));
}

#[test]
fn an_old_instance_does_not_get_the_producer_id_of_its_successor() {
    let mut bed = Bed::starting_at(32_766);
    let old = bed.shard.value(ID).unwrap().producer;
    assert_ne!(bed.init(None).unwrap().id, old.id);
    bed.fail_over();
    assert_eq!(bed.init(Some(old)), Err(ProducerFenced), "old-epochs-fenced");
}

/// A partition rejects a marker that claims an epoch bump without one, and the transaction would hang there.
#[test]
fn markers_say_whether_the_end_has_bumped_the_epoch() {
    let ends = [Some(false), Some(true), None];
    for (add_bumps, end_bumps) in [false, true].into_iter().flat_map(|add| ends.map(|end| (add, end))) {
        let mut bed = Bed::new();
        let producer = bed.init(None).unwrap();
        bed.add(producer, add_bumps);
        match end_bumps {
            Some(bumps_epoch) => _ = bed.end(producer, true, bumps_epoch).unwrap(),
            None => _ = bed.wait(60_000),
        }
        bed.fail_over();
        let pending = bed.pending().remove(0);
        assert_eq!(pending.bumps_epoch, pending.producer > producer, "{add_bumps}, {end_bumps:?}");
    }
}

#[test]
fn transactions_that_time_out_together_are_aborted_in_one_step() {
    let mut bed = Bed::new();
    for number in 0..50 {
        let (id, fresh) = (TransactionalId::from(format!("{ID}-{number}")), Some(bed.fresh()));
        let init = TransactionRequest::InitProducerId {
            id: id.clone(),
            timeout_ms: 10,
            expected: None,
            fresh,
            client: None,
        };
        let producer = producer(bed.ask(init)).unwrap();
        let partitions = BTreeSet::from([partition(0)]);
        bed.ask(TransactionRequest::AddPartitions {
            id,
            producer,
            partitions,
            bumps_epoch: true,
            connection: None,
        });
    }
    bed.now += 10;
    bed.shard.on_tick(&bed.context(), &mut TransactionEffects::default());
    assert_eq!(bed.pending().len(), 50);
}

#[test]
fn a_new_instance_aborts_what_the_old_one_left_open() {
    let mut bed = Bed::new();
    let old = bed.init(None).unwrap();
    bed.add(old, true);
    assert_eq!(bed.init(None), Err(ConcurrentTransactions));
    assert_eq!(bed.state(), PrepareAbort);
    bed.mark();
    assert_eq!(bed.end(old, false, true), Err(ProducerFenced), "the old instance is out");
    assert_eq!(bed.init(Some(old)), Err(ProducerFenced));
    let new = bed.init(None).unwrap();
    assert_eq!(new, with_epoch(old, 2));
    assert_eq!(bed.add(old, true), ProducerFenced);
}

#[test]
fn a_transaction_ends_at_its_time_out_and_its_producer_recovers() {
    for (bumps_epoch, fails_over) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut bed = Bed::new();
        let producer = bed.init(None).unwrap();
        bed.add(producer, bumps_epoch);
        bed.wait(59_999);
        assert_eq!(bed.state(), Ongoing);
        if fails_over {
            bed.fail_over();
        }
        bed.wait(1);
        assert_eq!(bed.state(), PrepareAbort);
        bed.mark();
        assert_eq!(bed.end(producer, true, bumps_epoch), Err(ProducerFenced), "too late to commit");
        assert_eq!(bed.end(producer, false, bumps_epoch), Ok(with_epoch(producer, 1)));
        assert_eq!(bed.init(Some(producer)), Ok(with_epoch(producer, 1)));
        assert_eq!(bed.init(Some(with_epoch(producer, 1))), Ok(with_epoch(producer, 2)));
        assert_eq!(bed.init(Some(with_epoch(producer, 1))), Ok(with_epoch(producer, 2)), "repeated");
    }
}

#[test]
fn a_producer_id_without_epochs_is_replaced() {
    let mut bed = Bed::starting_at(32_765);
    let before = bed.shard.value(ID).unwrap().producer;
    let first = before;
    bed.add(before, true);
    let last = bed.end(before, true, true).unwrap();
    assert_eq!(last, with_epoch(first, 32_766));
    bed.mark();
    bed.add(last, true);
    let next = bed.end(last, true, true).unwrap();
    assert_eq!((next.epoch, next.id == first.id), (0, false));
    assert_eq!(bed.pending().remove(0).producer, with_epoch(first, 32_767));
    assert_eq!(bed.add(next, true), ConcurrentTransactions);
    bed.fail_over();
    bed.mark();
    assert_eq!(bed.end(last, true, true), Ok(next), "the response may have been lost");
    assert_eq!(bed.add(next, true), ErrorCode::None);
}

#[test]
fn what_makes_no_sense_is_rejected() {
    let mut bed = Bed::new();
    let unknown = Producer { id: ProducerId(99), epoch: 0 };
    assert_eq!(bed.add(unknown, true), InvalidProducerIdMapping);
    assert_eq!(bed.end(unknown, true, true), Err(InvalidProducerIdMapping));
    for timeout_ms in [0, -1, 900_001] {
        let request = TransactionRequest::InitProducerId {
            id: ID.into(),
            timeout_ms,
            expected: None,
            fresh: None,
            client: None,
        };
        assert_eq!(producer(bed.ask(request)), Err(InvalidTransactionTimeout));
    }
    bed.init(None).unwrap();
    assert_eq!(bed.add(unknown, true), InvalidProducerIdMapping);
    assert_eq!(bed.init(Some(unknown)), Err(ProducerFenced));
}

#[test]
fn an_unused_id_is_forgotten_after_a_week() {
    let mut bed = Bed::new();
    bed.init(None).unwrap();
    bed.fail_over();
    bed.wait(7 * 24 * 3_600_000 - 1);
    assert!(bed.shard.value(ID).is_some());
    bed.wait(3_600_001);
    assert!(bed.shard.value(ID).is_none());
    bed.fail_over();
}

#[test]
fn a_value_that_kafka_wrote_is_read() {
    // An open transaction on partitions 0 and 2 of `t`, of a client that gets a new epoch for each
    // transaction.
    let value = [
        &[0, 1][..],                                      // version
        &[0, 0, 0, 0, 0, 0, 3, 232],                      // producer id 1000
        &[0, 4],                                          // epoch
        &[0, 0, 234, 96],                                 // timeout 60,000
        &[1],                                             // Ongoing
        &[2, 2, b't', 3, 0, 0, 0, 0, 0, 0, 0, 2, 0],      // topics
        &[0, 0, 0, 0, 0, 0, 0, 9],                        // update time
        &[0, 0, 0, 0, 0, 0, 0, 8],                        // start time
        &[2, 0, 8, 0, 0, 0, 0, 0, 0, 3, 232, 2, 2, 0, 2], // previous producer id, client's version
    ]
    .concat();
    let record = TransactionShard::decode(&[0, 0, 0, 1, b'x'], Some(&value)).unwrap().unwrap();
    let read = record.value.clone().unwrap();
    assert_eq!((read.producer, read.state), (Producer { id: ProducerId(1000), epoch: 4 }, Ongoing));
    assert_eq!(read.partitions.iter().map(|one| one.partition.0).collect::<Vec<_>>(), [0, 2]);
    assert_eq!((read.previous_producer, read.bumps_epoch, read.last_epoch), (ProducerId(1000), true, -1));
    assert_eq!(TransactionShard::encode(&record).1.unwrap(), value);
    let malformed = TransactionShard::decode(&[0, 0, 0, 1, b'x'], Some(&value[..20]));
    assert_eq!(malformed.unwrap_err().key_type, 0);
    assert_eq!(TransactionShard::decode(&[0, 9], None), Ok(None));
}

/// One step of a random history.
#[derive(Clone, Debug)]
enum Act {
    Start,
    Recover,
    Add,
    End(bool),
    /// The earlier request with this number arrives again.
    Late(usize),
    Mark,
    Wait(i64),
    FailOver,
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        1 => Just(Act::Start),
        1 => Just(Act::Recover),
        4 => Just(Act::Add),
        4 => any::<bool>().prop_map(Act::End),
        3 => (0..30_usize).prop_map(Act::Late),
        4 => Just(Act::Mark),
        1 => (0..70_000_i64).prop_map(Act::Wait),
        1 => Just(Act::FailOver),
    ]
}

/// Checks in the log that a decision never changes and that epochs never decrease.
fn check_history(log: &[TransactionRecord]) {
    let mut decided: BTreeMap<(i64, i16), TransactionState> = BTreeMap::new();
    for pair in log.windows(2) {
        let (Some(before), Some(after)) = (&pair[0].value, &pair[1].value) else { continue };
        assert!(after.producer >= before.producer, "epochs rise: {pair:?}");
        let allowed = match after.state {
            CompleteCommit => before.state == PrepareCommit,
            // The second if the producer needs a new id.
            CompleteAbort => {
                before.state == PrepareAbort
                    || (before.state == CompleteAbort && before.producer.epoch == i16::MAX)
            }
            Empty | Ongoing | PrepareCommit | PrepareAbort => !before.state.is_prepared(),
        };
        assert!(allowed, "{:?} after {:?}", after.state, before.state);
        if after.state.is_prepared() && !after.partitions.is_empty() {
            let earlier = decided.insert((after.producer.id.0, after.producer.epoch), after.state);
            assert_eq!(earlier, None, "one transaction for each epoch: {after:?}");
        }
    }
}

proptest! {
    #[test]
    fn late_and_repeated_requests_never_touch_another_transaction(
        epoch in prop_oneof![Just(0_i16), 32_755..32_767_i16],
        acts in prop::collection::vec(act(), 1..80),
    ) {
        let mut bed = Bed::starting_at(epoch);
        let mut held = bed.shard.value(ID).unwrap().producer;
        let mut sent: Vec<(Producer, Option<bool>)> = Vec::new();
        for act in acts {
            match act {
                Act::Start => held = bed.init(None).unwrap_or(held),
                Act::Recover => held = bed.init(Some(held)).unwrap_or(held),
                Act::Add => {
                    bed.add(held, true);
                    sent.push((held, None));
                }
                Act::End(committed) => {
                    sent.push((held, Some(committed)));
                    held = bed.end(held, committed, true).unwrap_or(held);
                }
                Act::Late(number) => {
                    let Some((producer, end)) = sent.get(number).copied() else { continue };
                    let open = bed.shard.value(ID);
                    if producer != open.as_ref().unwrap().producer {
                        match end {
                            Some(committed) => drop(bed.end(producer, committed, true)),
                            None => drop(bed.add(producer, true)),
                        }
                        let now = bed.shard.value(ID);
                        let is_unchanged = now == open;
                        // After an abort with the last epoch, the retried EndTxn is what gives the producer a
                        // new id.
                        let was_exhausted = open.is_some_and(|open| {
                            open.state == CompleteAbort && open.producer.epoch == i16::MAX
                        });
                        let has_new_id =
                            now.is_some_and(|now| now.state == CompleteAbort && now.producer.epoch == 0);
                        prop_assert!(
                            is_unchanged || was_exhausted && has_new_id,
                            "a request of the past changed the present"
                        );
                    }
                }
                Act::Mark => bed.mark(),
                Act::Wait(millis) => drop(bed.wait(millis)),
                Act::FailOver => bed.fail_over(),
            }
            prop_assert!(held.epoch < i16::MAX);
        }
        check_history(&bed.log);
        // Without further faults, the transaction ends and a new one can start.
        bed.wait(60_000);
        bed.mark();
        prop_assert!(!bed.state().is_prepared() && bed.state() != Ongoing);
        let newest = bed.init(None).unwrap();
        prop_assert_eq!(bed.add(newest, true), ErrorCode::None);
    }
}

#[test]
fn an_id_expires_only_by_an_agreed_time() {
    let mut bed = Bed::new();
    bed.init(None).unwrap();
    bed.now += TransactionConfig::default().id_expiration_ms;
    let context = bed.context();
    bed.shard.expire_ids(&Context { agreed: None, ..context.clone() }, &mut TransactionEffects::default());
    assert!(bed.shard.value(ID).is_some());
    let mut effects = TransactionEffects::default();
    bed.shard.expire_ids(&context, &mut effects);
    assert_eq!(effects.records.iter().filter_map(TransactionShard::expired_by).count(), 1);
}
