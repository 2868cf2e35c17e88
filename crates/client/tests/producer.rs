//! A producer and a consumer against a broker that does wrong.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod broker;

use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    Acks, Consumer, ConsumerOptions, Delivered, OwnedRecord, Position, ProduceError, Producer,
    ProducerOptions,
};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, Timestamp, XorShift64};

use broker::{Broker, Fault, partition};

/// Small batches, so that many are under way at once.
fn small() -> ProducerOptions {
    ProducerOptions { batch_bytes: 200, ..ProducerOptions::default() }
}

type Fate = Result<Delivered, ProduceError>;

/// Sends `count` numbered records before reading the first response.
async fn send(broker: &Broker, options: ProducerOptions, count: u64) -> Vec<Fate> {
    send_with_large(broker, options, count, &[]).await
}

/// The same, but the records in `large` have 2,000 bytes.
async fn send_with_large(broker: &Broker, options: ProducerOptions, count: u64, large: &[u64]) -> Vec<Fate> {
    let producer = Producer::new(broker.cluster(), options);
    let mut deliveries = Vec::new();
    for number in 0..count {
        let value = Bytes::from(number.to_be_bytes().repeat(if large.contains(&number) { 250 } else { 1 }));
        let record = OwnedRecord::of_value(Timestamp(1), value);
        deliveries.push(producer.send(&partition(), record).await.unwrap());
    }
    let mut outcomes = Vec::new();
    for delivery in deliveries {
        outcomes.push(delivery.wait().await);
    }
    outcomes
}

/// The numbers in the log, by ascending offset.
async fn numbers(broker: &Broker, count: usize) -> Vec<u64> {
    let mut consumer = Consumer::new(&broker.cluster(), ConsumerOptions::default());
    consumer.assign(partition(), Position::Beginning);
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let records = consumer.poll(Duration::from_secs(10)).await.unwrap();
        assert!(!records.is_empty(), "only {} of {count} records came", numbers.len());
        for record in records {
            assert_eq!(record.offset, Offset(numbers.len() as i64));
            numbers.push(u64::from_be_bytes(record.value.unwrap().as_ref().try_into().unwrap()));
        }
    }
    numbers
}

async fn all_arrive_in_order(faults: &[Fault]) {
    let broker = Broker::start(faults).await;
    let outcomes = send(&broker, small(), 100).await;
    for (offset, outcome) in (0..).zip(&outcomes) {
        assert_eq!(outcome.as_ref().unwrap().offset, Some(Offset(offset)), "{faults:?}");
    }
    assert_eq!(numbers(&broker, 100).await, (0..100).collect::<Vec<_>>(), "{faults:?}");
    assert!(broker.requests() > faults.len());
}

#[tokio::test]
async fn nothing_is_lost_doubled_or_reordered_whatever_passes() {
    use Fault::*;
    all_arrive_in_order(&[]).await;
    all_arrive_in_order(&[HangUpBefore]).await;
    all_arrive_in_order(&[HangUpAfter]).await;
    all_arrive_in_order(&[None, None, HangUpAfter, HangUpBefore, HangUpAfter]).await;
    all_arrive_in_order(&[Reject(ErrorCode::NotLeaderOrFollower)]).await;
    all_arrive_in_order(&[None, Reject(ErrorCode::NotEnoughReplicas), None, None]).await;
    all_arrive_in_order(&[WriteAndReject(ErrorCode::NotEnoughReplicasAfterAppend)]).await;
    all_arrive_in_order(&[None, WriteAndReject(ErrorCode::RequestTimedOut), HangUpAfter]).await;
}

/// Temporary faults at random; each seed is a plan of its own.
fn plan(seed: u64) -> Vec<Fault> {
    let kinds = [
        Fault::None,
        Fault::None,
        Fault::HangUpBefore,
        Fault::HangUpAfter,
        Fault::Reject(ErrorCode::NotLeaderOrFollower),
        Fault::WriteAndReject(ErrorCode::RequestTimedOut),
    ];
    let mut random = XorShift64::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    (0..30).map(|_| kinds[random.index(kinds.len())]).collect()
}

#[tokio::test]
async fn nothing_is_lost_doubled_or_reordered_under_many_faults() {
    for seed in 1..=20 {
        all_arrive_in_order(&plan(seed)).await;
    }
}

/// Checks that exactly the records in `rejected` have failed, and that all others are written once and in order.
async fn assert_only_rejected(broker: &Broker, outcomes: &[Fate], rejected: &[u64]) {
    let mut written = Vec::new();
    for (number, outcome) in (0..).zip(outcomes) {
        match outcome {
            Ok(delivered) => {
                assert_eq!(delivered.offset, Some(Offset(written.len() as i64)), "record {number}");
                written.push(number);
            }
            Err(error) => assert!(error.is_definite() && rejected.contains(&number), "{number}: {error}"),
        }
    }
    assert_eq!(written.len() + rejected.len(), outcomes.len());
    assert_eq!(numbers(broker, written.len()).await, written);
}

#[tokio::test]
async fn a_batch_that_is_too_large_is_split_and_only_records_that_are_too_large_fail() {
    const LARGE: [u64; 5] = [0, 17, 18, 120, 199];
    for batch_bytes in [200, 1 << 20] {
        let options = ProducerOptions { batch_bytes, ..ProducerOptions::default() };
        let without_sequences = ProducerOptions { acks: Acks::Leader, ..options.clone() };
        let with_faults = (1..=10).map(|seed| (options.clone(), plan(seed)));
        for (options, faults) in with_faults.chain([(options.clone(), vec![]), (without_sequences, vec![])]) {
            let broker = Broker::start(&faults).await;
            broker.limit_batches(400);
            let outcomes = send_with_large(&broker, options, 200, &LARGE).await;
            assert_only_rejected(&broker, &outcomes, &LARGE).await;
        }
    }
}

#[tokio::test]
async fn a_rejected_batch_does_not_fail_those_behind_it() {
    let broker = Broker::start(&[Fault::None, Fault::Reject(ErrorCode::TopicAuthorizationFailed)]).await;
    let outcomes = send(&broker, small(), 100).await;
    // A batch has five records.
    assert_only_rejected(&broker, &outcomes, &[5, 6, 7, 8, 9]).await;
}

#[tokio::test]
async fn an_expired_delivery_timeout_is_reported_as_such() {
    let always = [Fault::Reject(ErrorCode::NotEnoughReplicas); 10_000];
    let broker = Broker::start(&always).await;
    let options = ProducerOptions { delivery_timeout: Duration::from_millis(50), ..small() };
    let outcomes = send(&broker, options, 1).await;
    let error = outcomes[0].as_ref().unwrap_err();
    assert!(matches!(error, ProduceError::TimedOut { .. }) && !error.is_definite(), "{error}");
}

#[tokio::test]
async fn without_acknowledgements_records_still_arrive() {
    for acks in [Acks::None, Acks::Leader] {
        let broker = Broker::start(&[]).await;
        let outcomes = send(&broker, ProducerOptions { acks, ..small() }, 50).await;
        assert!(
            outcomes
                .iter()
                .all(|outcome| outcome.as_ref().unwrap().offset.is_some() == (acks == Acks::Leader))
        );
        assert_eq!(numbers(&broker, 50).await.len(), 50);
    }
}
