use bytes::Bytes;
use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin, DeletionFailure};
use klamm_log::FetchIsolation;
use klamm_protocol::messages::produce_request::{MirrorTopicData, TopicProduceData};
use klamm_record::{BatchBuilder, Batches, Compression, EndTxnMarker, RecordBatch, TransactionResult};
use klamm_types::{
    CoordinatorEpoch, LeaderEpoch, MIRROR_PRODUCER_IDS, MIRROR_SOURCE, MIRROR_STATE, ProducerEpoch,
    ProducerId, Timestamp,
};

use super::*;
use crate::fixtures::broker::{TestBroker, append, batch, wall};
use crate::fixtures::cluster::topic_id;
use crate::fixtures::transactions::NoTransactions;
use crate::handlers::configs::mirrors;
use crate::handlers::records::produce::ProduceHandler;

const SOURCE: &str = "cluster/topic";
const OK: ErrorCode = ErrorCode::None;

async fn mirror() -> TestBroker {
    let test = TestBroker::new().await;
    test.set(MIRROR_SOURCE, SOURCE).await;
    test.set(MIRROR_STATE, "mirroring").await;
    test
}

fn of_producer(id: i64, sequence: i32) -> BatchBuilder {
    BatchBuilder::new(Compression::NONE).producer(ProducerId(id), ProducerEpoch(0), sequence)
}

/// Two records of the source, at `base`.
fn at(base: i64, builder: BatchBuilder) -> Bytes {
    let mut builder = builder.base_offset(Offset(base)).leader_epoch(LeaderEpoch(40));
    append(&mut builder, Timestamp(5), &["a", "b"]);
    builder.build().unwrap().into()
}

fn plain(base: i64) -> Bytes {
    at(base, BatchBuilder::new(Compression::NONE))
}

fn continuing(expected_end: i64, source_start: i64) -> MirrorPartitionData {
    MirrorPartitionData { expected_end, source_start, ..MirrorPartitionData::default() }
}

async fn send(test: &TestBroker, mirrors: Vec<MirrorTopicData>, records: Bytes) -> PartitionProduceResponse {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(records.into()) }];
    let topic_data =
        vec![TopicProduceData { name: String::new(), topic_id: topic_id(1).into(), partition_data }];
    let request =
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 20_000, topic_data, mirrors };
    let handler = ProduceHandler::new(test.plane.clone(), Arc::new(NoTransactions));
    test.ask(&handler, 13, request).await.responses.remove(0).partition_responses.remove(0)
}

async fn copy_from(
    test: &TestBroker,
    source: &str,
    field: MirrorPartitionData,
    records: Bytes,
) -> (ErrorCode, i64) {
    let topic =
        MirrorTopicData { topic_id: topic_id(1).into(), source: source.to_owned(), partitions: vec![field] };
    let response = send(test, vec![topic], records).await;
    (ErrorCode::from_code(response.error_code).unwrap(), response.mirror_end)
}

async fn copy(test: &TestBroker, field: MirrorPartitionData, records: Bytes) -> (ErrorCode, i64) {
    copy_from(test, SOURCE, field, records).await
}

async fn probe(test: &TestBroker) -> (ErrorCode, i64) {
    copy(test, MirrorPartitionData::default(), Bytes::new()).await
}

async fn produce(test: &TestBroker, records: Bytes) -> ErrorCode {
    ErrorCode::from_code(send(test, Vec::new(), records).await.error_code).unwrap()
}

fn start(test: &TestBroker) -> i64 {
    test.partition(0).bounds().log_start_offset.0
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_keep_their_offsets_and_checksums_and_are_taken_once() {
    let test = mirror().await;
    // None of the checks for producers applies.
    for (name, value) in [
        ("max.message.bytes", "1"),
        ("compression.type", "gzip"),
        ("message.timestamp.type", "LogAppendTime"),
        ("confluent.value.schema.validation", "true"),
    ] {
        test.set(name, value).await;
    }
    // Redpanda #31357: compaction has left this batch its last offset, but no record.
    let emptied = klamm_record::empty_batch(&RecordBatch::parse(&plain(20)).unwrap(), false);
    let sent: Bytes = [&at(0, of_producer(0, 7))[..], &plain(10), &emptied].concat().into();
    assert_eq!(copy(&test, continuing(0, 0), sent.clone()).await, (OK, 22));
    assert_eq!(copy(&test, continuing(0, 0), sent.clone()).await, (ErrorCode::OffsetOutOfRange, 22));
    let read = test.partition(0).log().read(Offset(0), 1 << 20, FetchIsolation::LogEnd).unwrap();
    let stored = read.slice.unwrap().to_vec().unwrap();
    let outline = |bytes: &[u8]| -> Vec<_> {
        Batches::new(bytes)
            .flatten()
            .map(|batch| (batch.base_offset(), batch.next_offset(), batch.crc()))
            .collect()
    };
    assert_eq!(outline(&stored), outline(&sent));
    assert!(Batches::new(&stored).flatten().all(|batch| batch.leader_epoch() == LeaderEpoch(0)));

    let mut damaged = plain(22).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    for (records, code) in [
        (damaged.into(), ErrorCode::CorruptMessage),
        (plain(22).slice(..70), ErrorCode::CorruptMessage),
        (plain(21), ErrorCode::InvalidRecord),
        ([plain(30), plain(22)].concat().into(), ErrorCode::InvalidRecord),
    ] {
        assert_eq!(copy(&test, continuing(22, 0), records).await.0, code);
    }
    let other = copy_from(&test, "another/topic", continuing(22, 0), plain(22)).await;
    assert_eq!(other.0, ErrorCode::InconsistentClusterId);
    assert_eq!(probe(&test).await, (OK, 22));
}

/// Redpanda #30996 and #29358.
#[tokio::test(flavor = "multi_thread")]
async fn the_log_start_follows_the_source_without_records() {
    let test = mirror().await;
    let far = 5 << 32;
    assert_eq!((copy(&test, continuing(0, far), Bytes::new()).await, start(&test)), ((OK, far), far));
    assert_eq!(copy(&test, continuing(far, far), plain(far)).await, (OK, far + 2));
    let records_in = test.plane.replicas.metrics().records_in.get();
    assert_eq!(copy(&test, continuing(far + 2, far + 1), Bytes::new()).await, (OK, far + 2));
    assert_eq!(start(&test), far + 1);
    assert_eq!(test.plane.replicas.metrics().records_in.get(), records_in, "an idle broker stays idle");
    let passed = copy(&test, continuing(far + 2, far + 9), plain(far + 9)).await;
    assert_eq!((passed, start(&test)), ((OK, far + 11), far + 9));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_ends_the_transactions_whose_markers_it_may_hide() {
    let test = mirror().await;
    let open = [0, 2].map(|id| at(id, of_producer(id, 0).transactional()));
    assert_eq!(copy(&test, continuing(0, 0), open.concat().into()).await, (OK, 4));
    assert_eq!(copy(&test, continuing(4, 5), plain(5)).await, (ErrorCode::PositionOutOfRange, 4));
    assert_eq!(copy(&test, continuing(4, 6), plain(6)).await, (OK, 8));
    assert_eq!((start(&test), test.partition(0).bounds().last_stable_offset), (6, Offset(8)));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_side_writes_at_a_time() {
    let test = mirror().await;
    assert_eq!(copy(&test, continuing(0, 0), at(0, of_producer(0, 0).transactional())).await, (OK, 2));
    let partition = test.partition(0);
    let timeout = Duration::from_secs(20);
    let marker = EndTxnMarker { result: TransactionResult::Commit, coordinator_epoch: CoordinatorEpoch(0) };
    let marker = Bytes::from(marker.batch(ProducerId(0), ProducerEpoch(0), wall(), LeaderEpoch(0)).unwrap());
    let origin = AppendOrigin::Internal;
    let options =
        AppendOptions { acks: Acks::All, timeout, leader_epoch: None, origin, first_sequence: None };
    for (state, code, end, stable) in [
        ("mirroring", ErrorCode::PolicyViolation, 2, 0),
        ("stopping", ErrorCode::NotEnoughReplicas, 2, 0),
        ("aborting", ErrorCode::NotEnoughReplicas, 3, 3),
    ] {
        test.set(MIRROR_STATE, state).await;
        assert_eq!(produce(&test, batch(&["early"])).await, code, "{state}");
        assert!(matches!(
            partition.append(marker.clone(), &options).done().await,
            Err(AppendFailure::Refused(_))
        ));
        assert!(partition.begin_transaction(ProducerId(1 << 50), ProducerEpoch(0)).is_err());
        assert!(matches!(
            partition.delete_records(None, timeout).done().await,
            Err(DeletionFailure::Refused(_))
        ));
        assert_eq!([probe(&test).await, probe(&test).await], [(OK, end); 2], "{state}");
        assert_eq!(partition.bounds().last_stable_offset, Offset(stable), "{state}");
        assert!(!partition.log().config().has_retention());
    }
    test.set(MIRROR_STATE, "stopped").await;
    assert!(partition.log().config().has_retention());
    assert_eq!(copy(&test, continuing(3, 0), plain(3)).await.0, ErrorCode::PolicyViolation);
    let refused = send(&test, Vec::new(), at(0, of_producer(0, 0))).await;
    assert_eq!(refused.error_code, ErrorCode::PolicyViolation.code());
    assert!(refused.error_message.unwrap().ends_with("restart this producer"));
    assert_eq!(produce(&test, at(0, of_producer(MIRROR_PRODUCER_IDS.start, 0))).await, OK);
    assert_eq!(produce(&test, batch(&["plain"])).await, OK);
    assert_eq!(partition.delete_records(None, timeout).done().await, Ok(Offset(6)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_reports_what_copiers_say_about_the_source() {
    let test = mirror().await;
    let field = MirrorPartitionData { source_end: 9, ..continuing(0, 0) };
    copy(&test, field.clone(), plain(0)).await;
    copy_from(&test, "another/topic", MirrorPartitionData { source_end: 99, ..field }, Bytes::new()).await;
    let lags = mirrors::lags(&test.plane);
    assert_eq!(lags.len(), 2, "the third partition has another leader");
    assert!(lags[0].value.as_ref().unwrap().starts_with("partition=0 end=2 source_end=9 "), "{lags:?}");
    test.set(MIRROR_STATE, "stopped").await;
    assert_eq!((mirrors::lags(&test.plane).len(), mirrors::topics(&test.plane).len()), (0, 1));
}
