//! Transactions: their coordinator, partitions, offsets, ends and markers.

use klamm_protocol::Uuid;
use klamm_protocol::messages::*;
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_types::{ProducerEpoch, ProducerId, Timestamp};

use super::bed::{Bed, TOPIC, versions};

/// The newest version of AddPartitionsToTxn that producers send.
const ADD_BY_CLIENT: i16 = 3;
/// From this version on AddPartitionsToTxn names several transactions.
const ADD_BATCHED_SINCE: i16 = 4;
/// From this version on TxnOffsetCommit makes the group's partition part of the transaction.
const COMMIT_ADDS_SINCE: i16 = 5;
/// From this version on TxnOffsetCommit names topics by their ids.
const COMMIT_BY_ID_SINCE: i16 = 6;

type Producer = (i64, i16);

async fn init(bed: &mut Bed, id: &str) -> Producer {
    let request = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: 60_000,
        ..InitProducerIdRequest::default()
    };
    let answer = bed.ask(5, &request).await;
    assert_eq!((answer.error_code, answer.producer_epoch), (0, 0), "{id}");
    (answer.producer_id, answer.producer_epoch)
}

fn topics() -> Vec<add_partitions_to_txn_request::AddPartitionsToTxnTopic> {
    vec![add_partitions_to_txn_request::AddPartitionsToTxnTopic {
        name: TOPIC.to_owned(),
        partitions: vec![1],
    }]
}

async fn add(bed: &mut Bed, version: i16, id: &str, (producer, epoch): Producer) {
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.to_owned(),
        v3_and_below_producer_id: producer,
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: topics(),
        ..AddPartitionsToTxnRequest::default()
    };
    let answer = bed.ask(version, &request).await;
    let result = &answer.results_by_topic_v3_and_below[0].results_by_partition[0];
    assert_eq!((result.partition_index, result.partition_error_code), (1, 0), "version {version}");
}

pub(crate) async fn have_partitions(bed: &mut Bed) {
    let request =
        FindCoordinatorRequest { key: String::new(), key_type: 1, coordinator_keys: vec!["any".to_owned()] };
    let found = bed.ask(6, &request).await.coordinators.remove(0);
    assert_eq!((found.error_code, found.node_id), (0, 1), "{found:?}");
    for version in versions::<AddPartitionsToTxnRequest>() {
        let id = format!("add-{version}");
        let producer = init(bed, &id).await;
        if version < ADD_BATCHED_SINCE {
            add(bed, version, &id, producer).await;
            continue;
        }
        let transaction = add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
            transactional_id: id,
            producer_id: producer.0,
            producer_epoch: producer.1,
            verify_only: false,
            topics: topics(),
        };
        let request = AddPartitionsToTxnRequest {
            transactions: vec![transaction],
            ..AddPartitionsToTxnRequest::default()
        };
        let answer = bed.ask(version, &request).await;
        let result = &answer.results_by_transaction[0].topic_results[0].results_by_partition[0];
        assert_eq!((answer.error_code, result.partition_error_code), (0, 0), "version {version}");
    }
}

pub(crate) async fn have_ends(bed: &mut Bed) {
    for version in versions::<EndTxnRequest>() {
        let id = format!("end-{version}");
        let producer = init(bed, &id).await;
        add(bed, ADD_BY_CLIENT, &id, producer).await;
        let request = EndTxnRequest {
            transactional_id: id,
            producer_id: producer.0,
            producer_epoch: producer.1,
            committed: true,
        };
        let answer = bed.ask(version, &request).await;
        let next = if version < 5 { (-1, -1) } else { (producer.0, producer.1 + 1) };
        assert_eq!(answer.error_code, 0, "version {version}");
        assert_eq!((answer.producer_id, answer.producer_epoch), next, "version {version}");
    }
}

async fn add_offsets(bed: &mut Bed, version: i16, id: &str, (producer_id, producer_epoch): Producer) {
    let request = AddOffsetsToTxnRequest {
        transactional_id: id.to_owned(),
        producer_id,
        producer_epoch,
        group_id: "transactional".to_owned(),
    };
    assert_eq!(bed.ask(version, &request).await.error_code, 0, "version {version}");
}

pub(crate) async fn have_offsets(bed: &mut Bed) {
    for version in versions::<AddOffsetsToTxnRequest>() {
        let id = format!("offsets-{version}");
        let producer = init(bed, &id).await;
        add_offsets(bed, version, &id, producer).await;
    }
    let topic_id = bed.topic_id;
    for version in versions::<TxnOffsetCommitRequest>() {
        let id = format!("commit-{version}");
        let producer = init(bed, &id).await;
        if version < COMMIT_ADDS_SINCE {
            add_offsets(bed, 4, &id, producer).await;
        }
        let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition {
            partition_index: 0,
            committed_offset: 1,
            ..Default::default()
        };
        let by_id = version >= COMMIT_BY_ID_SINCE;
        let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic {
            name: if by_id { String::new() } else { TOPIC.to_owned() },
            topic_id: if by_id { topic_id } else { Uuid::ZERO },
            partitions: vec![partition],
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: id,
            group_id: "transactional".to_owned(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            topics: vec![topic],
            ..TxnOffsetCommitRequest::default()
        };
        let answer = bed.ask(version, &request).await;
        let result = &answer.topics[0].partitions[0];
        assert_eq!((result.partition_index, result.error_code), (0, 0), "version {version}");
    }
}

pub(crate) async fn are_listed(bed: &mut Bed) {
    for version in versions::<ListTransactionsRequest>() {
        let request = ListTransactionsRequest {
            state_filters: vec!["Ongoing".to_owned(), "Odd".to_owned()],
            transactional_id_pattern: (version >= 2).then(|| "add-.*".to_owned()),
            ..ListTransactionsRequest::default()
        };
        let answer = bed.ask(version, &request).await;
        assert_eq!((answer.error_code, answer.unknown_state_filters), (0, vec!["Odd".to_owned()]));
        let ids: Vec<_> = answer.transaction_states.iter().map(|one| one.transactional_id.as_str()).collect();
        assert!(ids.contains(&"add-0") && !ids.contains(&"end-0"), "version {version}: {ids:?}");
        assert_eq!(ids.contains(&"commit-0"), version < 2, "version {version}: {ids:?}");
    }
    for version in versions::<DescribeTransactionsRequest>() {
        let transactional_ids = vec!["add-0".to_owned(), "none".to_owned()];
        let answer = bed.ask(version, &DescribeTransactionsRequest { transactional_ids }).await;
        let [known, unknown] = &answer.transaction_states[..] else { panic!("{answer:?}") };
        assert_eq!((known.error_code, &*known.transaction_state), (0, "Ongoing"));
        assert_eq!((&*known.topics[0].topic, &known.topics[0].partitions), (TOPIC, &vec![1]));
        assert_eq!(unknown.error_code, klamm_protocol::ErrorCode::TransactionalIdNotFound.code());
    }
}

/// An administrator ends a transaction in a partition.
pub(crate) async fn have_markers(bed: &mut Bed) {
    for version in versions::<WriteTxnMarkersRequest>() {
        let id = format!("marker-{version}");
        let (producer_id, producer_epoch) = init(bed, &id).await;
        add(bed, ADD_BY_CLIENT, &id, (producer_id, producer_epoch)).await;
        let builder = BatchBuilder::new(Compression::NONE);
        let mut builder =
            builder.producer(ProducerId(producer_id), ProducerEpoch(producer_epoch), 0).transactional();
        builder.append(&NewRecord::new(Timestamp(1_700_000_000_000), None, Some(b"v"))).unwrap();
        let records = bytes::Bytes::from(builder.build().unwrap());
        let partition = produce_request::PartitionProduceData { index: 1, records: Some(records.into()) };
        let topic = produce_request::TopicProduceData {
            name: TOPIC.to_owned(),
            topic_id: Uuid::ZERO,
            partition_data: vec![partition],
        };
        let request = ProduceRequest {
            transactional_id: Some(id),
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic],
            ..Default::default()
        };
        let answer = bed.ask(11, &request).await;
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0, "version {version}");
        // From version 2 on, the marker may have the epoch of the producer's next transaction.
        let bumps = i16::from(version >= 2);
        let marker = write_txn_markers_request::WritableTxnMarker {
            producer_id,
            producer_epoch: producer_epoch + bumps,
            transaction_result: false,
            topics: vec![write_txn_markers_request::WritableTxnMarkerTopic {
                name: TOPIC.to_owned(),
                partition_indexes: vec![1],
            }],
            coordinator_epoch: 0,
            transaction_version: if version >= 2 { 2 } else { 0 },
        };
        let answer = bed.ask(version, &WriteTxnMarkersRequest { markers: vec![marker] }).await;
        let result = &answer.markers[0].topics[0].partitions[0];
        assert_eq!((result.partition_index, result.error_code), (1, 0), "version {version}");
    }
}
