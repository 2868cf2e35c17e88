//! Impossible producers and transactions.

use bytes::Bytes;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, InitProducerIdResponse,
    WriteTxnMarkersRequest,
};
use klamm_record::{BatchBuilder, Compression, EndTxnMarker, NewRecord, TransactionResult};
use klamm_tests::cluster::wait_for;
use klamm_types::{CoordinatorEpoch, LeaderEpoch, ProducerEpoch, ProducerId, Timestamp};

use crate::hostile::bed::{Bed, PATIENCE, produce};

const NOW: Timestamp = Timestamp(1_700_000_000_000);
/// Versions of clients that keep their epoch.
const INIT: i16 = 4;
const ADD: i16 = 3;
const END: i16 = 3;
const PRODUCE: i16 = 11;

pub(crate) async fn send_all(bed: &mut Bed) {
    invalid_producers(bed).await;
    invalid_transactions(bed).await;
}

fn batch(producer: i64, epoch: i16, sequence: i32) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::NONE);
    for _ in 0..2 {
        builder.append(&NewRecord::new(NOW, None, Some(b"v"))).unwrap();
    }
    builder.producer(ProducerId(producer), ProducerEpoch(epoch), sequence)
}

async fn write(bed: &mut Bed, case: &str, records: Vec<u8>, id: Option<&str>) -> i16 {
    let request = produce("t", 0, Bytes::from(records));
    let request =
        klamm_protocol::messages::ProduceRequest { transactional_id: id.map(str::to_owned), ..request };
    let answer = bed.answered(case, PRODUCE, &request).await;
    answer.responses[0].partition_responses[0].error_code
}

async fn invalid_producers(bed: &mut Bed) {
    for (case, batch) in [
        ("producer without a sequence", batch(900_001, 0, -1)),
        ("producer without an epoch", batch(900_001, -1, 0)),
        ("transaction without a producer", batch(-1, -1, -1).transactional()),
    ] {
        let code = write(bed, case, batch.build().unwrap(), None).await;
        bed.expect(case, &[code], ErrorCode::InvalidRecord);
    }
    // After the greatest sequence number comes 0.
    for sequence in [i32::MAX - 1, 0, 2] {
        let records = batch(900_002, 0, sequence).build().unwrap();
        let code = write(bed, "sequence overflow", records, None).await;
        bed.expect("sequence overflow", &[code], ErrorCode::None);
    }
    let records = batch(900_003, 0, 0).transactional().build().unwrap();
    let code = write(bed, "transactional batch without a transactional id", records, None).await;
    bed.expect("transactional batch without a transactional id", &[code], ErrorCode::InvalidTxnState);
}

/// InitProducerId, once there is a coordinator.
async fn init(bed: &mut Bed, transaction_timeout_ms: i32) -> InitProducerIdResponse {
    let request = InitProducerIdRequest {
        transactional_id: Some("txn".to_owned()),
        transaction_timeout_ms,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdRequest::default()
    };
    let initialised = wait_for("a transaction coordinator", PATIENCE, async || {
        let answer = bed.answered("InitProducerId", INIT, &request).await;
        let passing = [
            ErrorCode::NotCoordinator,
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::ConcurrentTransactions,
        ];
        match ErrorCode::from_code(answer.error_code).filter(|code| passing.contains(code)) {
            Some(code) => Err(format!("{code:?}")),
            None => Ok(answer),
        }
    });
    initialised.await.unwrap()
}

async fn invalid_transactions(bed: &mut Bed) {
    bed.make_transaction_topic("txn").await;
    for timeout in [0, -1, i32::MIN, i32::MAX] {
        let answer = init(bed, timeout).await;
        bed.expect("transaction timeout", &[answer.error_code], ErrorCode::InvalidTransactionTimeout);
    }
    let producer = init(bed, 60_000).await;
    bed.expect("InitProducerId", &[producer.error_code], ErrorCode::None);
    let end = |epoch, committed| EndTxnRequest {
        transactional_id: "txn".to_owned(),
        producer_id: producer.producer_id,
        producer_epoch: epoch,
        committed,
    };

    // The transaction writes nothing to the coordinators' topics, and ends all the same.
    let internal = ["__transaction_state", "__consumer_offsets", "t"]
        .map(|name| AddPartitionsToTxnTopic { name: name.to_owned(), partitions: vec![0] });
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "txn".to_owned(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: internal.to_vec(),
        ..AddPartitionsToTxnRequest::default()
    };
    let answer = bed.answered("internal topic in a transaction", ADD, &add).await;
    let results = answer.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
    let codes: Vec<_> = results.map(|result| result.partition_error_code).collect();
    bed.expect("internal topic in a transaction", &codes, ErrorCode::None);
    let records = batch(producer.producer_id, producer.producer_epoch, 0).transactional().build().unwrap();
    let code = write(bed, "transactional batch", records, Some("txn")).await;
    bed.expect("transactional batch", &[code], ErrorCode::None);

    for epoch in [producer.producer_epoch + 1, -1, i16::MAX] {
        let answer = bed.answered("EndTxn with a wrong epoch", END, &end(epoch, true)).await;
        bed.expect("EndTxn with a wrong epoch", &[answer.error_code], ErrorCode::ProducerFenced);
    }
    unexpected_markers(bed, producer.producer_id).await;
    let answer = bed.answered("EndTxn", END, &end(producer.producer_epoch, true)).await;
    bed.expect("EndTxn", &[answer.error_code], ErrorCode::None);
    // It completes only when all partitions are done with it.
    let next = init(bed, 60_000).await;
    bed.expect("InitProducerId of the next instance", &[next.error_code], ErrorCode::None);
    bed.assert_stable("t").await;
}

/// A marker that a client writes itself, and markers for partitions and producers that do not exist.
async fn unexpected_markers(bed: &mut Bed, producer_id: i64) {
    let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: CoordinatorEpoch(0) };
    let records = marker.batch(ProducerId(producer_id), ProducerEpoch(0), NOW, LeaderEpoch(0)).unwrap();
    let code = write(bed, "marker in a produce request", records.to_vec(), Some("txn")).await;
    bed.expect("marker in a produce request", &[code], ErrorCode::InvalidRecord);
    let unknown = ErrorCode::UnknownTopicOrPartition;
    for (case, name, partition, (producer_id, producer_epoch), expected) in [
        ("marker for an unknown topic", "no-such-topic", 0, (77, 0), unknown),
        ("marker for a topic without a name", "", 0, (77, 0), unknown),
        ("marker for an unknown partition", "t", 99, (77, 0), unknown),
        ("marker for a negative partition", "t", -1, (77, 0), unknown),
        ("marker without a producer", "t", 0, (-1, 0), ErrorCode::InvalidRequest),
        ("marker without an epoch", "t", 0, (producer_id, -1), ErrorCode::InvalidRequest),
        ("marker of an earlier transaction", "t", 0, (producer_id, 0), ErrorCode::InvalidProducerEpoch),
    ] {
        let topic = WritableTxnMarkerTopic { name: name.to_owned(), partition_indexes: vec![partition] };
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            topics: vec![topic],
            transaction_version: 2,
            ..WritableTxnMarker::default()
        };
        let answer = bed.answered(case, 2, &WriteTxnMarkersRequest { markers: vec![marker] }).await;
        bed.expect(case, &[answer.markers[0].topics[0].partitions[0].error_code], expected);
    }
}
