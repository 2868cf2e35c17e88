//! Tests offsets that are committed in transactions.

use super::*;

#[test]
fn offsets_take_effect_with_their_transaction() {
    for committed in [true, false] {
        let mut test = TestShard::new(GroupConfig::default());
        test.commit("t", &[(0, 1)]);
        test.commit_in_transaction(PRODUCER, "t", &[(0, 2), (1, 3)]);
        assert_eq!(test.fetch(false), Ok(1));
        assert_eq!(test.fetch(true), Err(ErrorCode::UnstableOffsetCommit));
        test.fail_over();
        assert_eq!(test.fetch(true), Err(ErrorCode::UnstableOffsetCommit));

        test.end_transaction(PRODUCER, committed);
        assert_eq!(test.fetch(true), Ok(if committed { 2 } else { 1 }));
        assert_eq!(test.all_offsets().len(), if committed { 2 } else { 1 });
    }
}

#[test]
fn an_absent_group_is_not_found_from_version_6_on() {
    let mut test = TestShard::new(GroupConfig::default());
    for (version, error) in [(5, ErrorCode::IllegalGeneration), (6, ErrorCode::GroupIdNotFound)] {
        let mut request = transactional_request(PRODUCER, "t", &[(0, 2)]);
        request.member_id = "m".into();
        request.generation_id_or_member_epoch = 1;
        let response = test.call(GroupRequest::CommitTransactionalOffsets(caller(version), request));
        let GroupResponse::CommitTransactionalOffsets(response) = response else { panic!("{response:?}") };
        assert_eq!(response.topics[0].partitions[0].error_code, error.code(), "version {version}");
    }
}

#[test]
fn a_group_that_only_an_aborted_transaction_knew_is_gone() {
    let mut test = TestShard::new(GroupConfig::default());
    test.commit_in_transaction(PRODUCER, "t", &[(0, 2)]);
    assert!(test.shard.group(GROUP).is_some());
    // A fetch of all offsets also reports partitions that have only a pending offset.
    let all = test.shard.fetch_offsets(&test.image, &fetch_request(None), true);
    assert_eq!(all.topics[0].partitions[0].error_code, ErrorCode::UnstableOffsetCommit.code());
    assert_eq!(test.all_offsets(), []);
    test.end_transaction(PRODUCER, false);
    assert!(test.shard.group(GROUP).is_none());
    test.end_transaction(PRODUCER, true);
}

#[test]
fn the_later_record_wins_whenever_its_transaction_ends() {
    // Compaction keeps the last record of a key, so the live state must do the same.
    let mut test = TestShard::new(GroupConfig::default());
    test.commit_in_transaction(PRODUCER, "t", &[(0, 1)]);
    test.commit("t", &[(0, 2)]);
    test.end_transaction(PRODUCER, true);
    assert_eq!(test.fetch(true), Ok(2));

    let other = ProducerId(10);
    test.commit_in_transaction(PRODUCER, "t", &[(0, 3)]);
    test.commit_in_transaction(other, "t", &[(0, 4)]);
    test.end_transaction(other, true);
    assert_eq!(test.fetch(true), Err(ErrorCode::UnstableOffsetCommit), "one is still open");
    assert_eq!(test.fetch(false), Ok(4));
    test.end_transaction(PRODUCER, true);
    assert_eq!(test.fetch(true), Ok(4));
}

#[test]
fn refused_offsets_leave_no_open_transaction() {
    // Otherwise the partition would stay unstable forever.
    let mut test = TestShard::new(GroupConfig { offset_metadata_len_max: 1, ..GroupConfig::default() });
    let partition = TxnOffsetCommitRequestPartition {
        committed_metadata: Some("long".into()),
        ..TxnOffsetCommitRequestPartition::default()
    };
    let topic = TxnOffsetCommitRequestTopic {
        name: "t".into(),
        partitions: vec![partition],
        ..TxnOffsetCommitRequestTopic::default()
    };
    let request = TxnOffsetCommitRequest {
        group_id: GROUP.into(),
        producer_id: PRODUCER.0,
        topics: vec![topic],
        ..TxnOffsetCommitRequest::default()
    };
    let response = test.call(GroupRequest::CommitTransactionalOffsets(caller(3), request));
    let GroupResponse::CommitTransactionalOffsets(response) = response else { panic!("{response:?}") };
    let error = response.topics[0].partitions[0].error_code;
    assert_eq!(error, ErrorCode::OffsetMetadataTooLarge.code());
    assert_eq!((test.fetch(true), test.log.len()), (Ok(-1), 0));
}
