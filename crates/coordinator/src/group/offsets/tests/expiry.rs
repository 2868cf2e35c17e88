//! Tests the expiry of offsets and of empty groups.

use super::*;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

#[test]
fn offsets_of_a_simple_group_expire_a_week_after_the_commit() {
    let mut test = TestShard::new(GroupConfig::default());
    test.commit("t", &[(0, 1)]);
    test.advance(DAY_MS);
    test.commit("t", &[(1, 1)]);
    test.advance(6 * DAY_MS - HOUR_MS);
    assert_eq!(test.all_offsets().len(), 2);
    test.advance(2 * HOUR_MS);
    assert_eq!(test.all_offsets(), [("t".to_owned(), 1, 1)]);
    test.advance(DAY_MS);
    assert!(test.shard.group(GROUP).is_none());
}

#[test]
fn a_commit_may_ask_for_a_retention_time_of_its_own() {
    let mut test = TestShard::new(GroupConfig::default());
    let request = OffsetCommitRequest { retention_time_ms: HOUR_MS, ..commit_request("t", &[(0, 1)]) };
    test.send_commit(4, request);
    // -1 means the default retention, not a time in the past.
    let request = OffsetCommitRequest { retention_time_ms: -1, ..commit_request("t", &[(1, 1)]) };
    test.send_commit(4, request);
    test.fail_over();
    test.advance(HOUR_MS - 1);
    assert_eq!(test.all_offsets().len(), 2);
    test.advance(HOUR_MS);
    assert_eq!(test.all_offsets(), [("t".to_owned(), 1, 1)]);
}

#[test]
fn an_offset_in_an_open_transaction_does_not_expire() {
    // A tombstone would also remove the pending offset.
    let mut test = TestShard::new(GroupConfig::default());
    test.commit("t", &[(0, 1)]);
    test.advance(6 * DAY_MS);
    test.commit_in_transaction(PRODUCER, "t", &[(0, 2), (1, 2)]);
    test.advance(3 * DAY_MS);
    test.end_transaction(PRODUCER, true);
    assert_eq!(test.all_offsets(), [("t".to_owned(), 0, 2), ("t".to_owned(), 1, 2)]);
}

#[test]
fn a_group_with_only_pending_offsets_is_not_deleted() {
    // Otherwise the offsets of the transaction would be lost.
    let mut test = TestShard::new(GroupConfig::default());
    test.commit_in_transaction(PRODUCER, "t", &[(0, 2)]);
    test.advance(8 * DAY_MS);
    test.end_transaction(PRODUCER, true);
    assert_eq!(test.all_offsets(), [("t".to_owned(), 0, 2)]);
}

#[test]
fn offsets_that_survived_their_topic_go_within_hours() {
    // The coordinator changed before it had deleted these offsets.
    let mut test = TestShard::new(GroupConfig::default());
    test.commit("t", &[(0, 1)]);
    test.image = Arc::new(MetadataImage::empty());
    test.advance(HOUR_MS / 2);
    assert_eq!(test.all_offsets().len(), 1, "the metadata of this broker may be old");
    test.advance(HOUR_MS);
    assert!(test.shard.group(GROUP).is_none());
}

#[test]
fn the_search_takes_up_where_a_full_batch_ended_it() {
    let (mut test, _) = large_group();
    test.advance(7 * DAY_MS);
    assert!(test.shard.group(GROUP).is_none(), "the rest does not wait for the next search");
    assert_eq!(test.log.len(), 2 * usize::try_from(LARGE).unwrap(), "each is deleted once");
}
