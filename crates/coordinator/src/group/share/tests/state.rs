//! The state of share partitions is initialized, reset and deleted, also when that fails halfway.

use klamm_types::Offset;

use super::*;
use crate::group::{PartitionsByTopic, StartOffsets};

const U: TopicId = TopicId([2; 16]);

fn offsets(topic: TopicId, starts: &[(i32, Option<i64>)]) -> StartOffsets {
    let starts = starts.iter().map(|(partition, start)| (PartitionId(*partition), start.map(Offset)));
    [(topic, starts.collect())].into()
}

fn both_partitions() -> PartitionsByTopic {
    [(T, vec![PartitionId(0), PartitionId(1)])].into()
}

fn failure(change: &StateChange, topic: TopicId) -> StateOutcome {
    StateOutcome {
        id: change.id,
        failed: [(topic, ErrorCode::CoordinatorNotAvailable)].into(),
        fenced_by: None,
    }
}

fn begin(test: &mut TestShard, request: ShareRequest) -> Result<Arc<StateChange>, ErrorCode> {
    match test.share(request) {
        ShareResponse::Begun(result) => result.map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

fn begin_group_deletion(test: &mut TestShard) -> Result<Arc<StateChange>, ErrorCode> {
    match test.call(GroupRequest::DeleteGroup(GROUP.into())) {
        GroupResponse::Share(ShareResponse::Begun(Ok(change))) => Ok(change),
        GroupResponse::DeleteGroup(code) => Err(code),
        other => panic!("{other:?}"),
    }
}

/// A group without members that has read `t`. Its epoch is 4.
fn empty_group() -> TestShard {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    test.settle(beat("a", -1));
    test
}

#[test]
fn a_new_partition_of_a_known_topic_starts_at_zero() {
    let mut test = shard();
    let change = test.share_beat(join("a", &["t"])).1.unwrap();
    assert_eq!((change.state_epoch, &change.initialize), (2, &offsets(T, &[(0, None), (1, None)])));
    test.succeed(&change);
    test.add_partitions(T, 2..3);
    let (response, change) = test.share_beat(beat("a", 2));
    let change = change.unwrap();
    assert_eq!((assigned(&response), &change.initialize), (Some(vec![0, 1]), &offsets(T, &[(2, Some(0))])));
    test.succeed(&change);
    assert_eq!(assigned(&test.settle(beat("a", response.member_epoch))), Some(vec![0, 1, 2]));
}

#[test]
fn an_initialization_is_repeated_after_a_failure_a_timeout_or_a_new_coordinator() {
    let mut test = shard();
    let first = test.share_beat(join("a", &["t"])).1.unwrap();
    test.report(failure(&first, T)).unwrap();
    let second = test.share_beat(beat("a", 2)).1.unwrap();
    test.advance(29_999);
    assert_eq!(test.share_beat(beat("a", 2)).1, None);
    test.advance(1);
    let third = test.share_beat(beat("a", 2)).1.unwrap();
    test.fail_over();
    let fourth = test.share_beat(beat("a", 2)).1.unwrap();
    for earlier in [first, second, third] {
        assert_eq!(earlier.initialize, fourth.initialize);
        let late = test.report(StateOutcome { id: earlier.id, ..StateOutcome::default() });
        assert_eq!(late.unwrap_err().code, ErrorCode::CoordinatorNotAvailable);
    }
    assert!(test.share_group().topics().initialized.is_empty());
    test.succeed(&fourth);
    assert_eq!(assigned(&test.settle(beat("a", 2))), Some(vec![0, 1]));
}

#[test]
fn a_topic_that_fails_does_not_hold_up_another() {
    let mut test = shard();
    test.create_topic("u", U);
    let change = test.share_beat(join("a", &["t", "u"])).1.unwrap();
    let codes = test.report(failure(&change, T)).unwrap();
    assert_eq!(codes, [(T, ErrorCode::CoordinatorNotAvailable), (U, ErrorCode::None)].into());
    let (response, again) = test.share_beat(beat("a", 2));
    assert_eq!(assigned(&response), Some(vec![0]));
    assert_eq!(again.unwrap().initialize, offsets(T, &[(0, None), (1, None)]));
}

#[test]
fn the_group_epoch_overtakes_state_that_an_earlier_group_has_left() {
    let mut test = shard();
    let change = test.share_beat(join("a", &["t"])).1.unwrap();
    test.report(StateOutcome { fenced_by: Some(40), ..failure(&change, T) }).unwrap();
    assert_eq!(test.share_beat(beat("a", 2)).1.unwrap().state_epoch, 41);
}

#[test]
fn every_reset_has_a_new_state_epoch() {
    let mut test = empty_group();
    for expected in [5, 6] {
        let reset = offsets(T, &[(1, Some(7))]);
        let change = begin(&mut test, ShareRequest::AlterOffsets(reset.clone())).unwrap();
        assert_eq!((change.state_epoch, &change.initialize), (expected, &reset));
        test.succeed(&change);
    }
}

#[test]
fn a_failed_reset_does_not_lose_the_position() {
    let mut test = empty_group();
    begin(&mut test, ShareRequest::AlterOffsets(offsets(T, &[(1, Some(7))]))).unwrap();
    test.fail_over();
    let (response, change) = test.share_beat(join("a", &["t"]));
    assert_eq!((assigned(&response), change), (Some(vec![0, 1]), None));
}

#[test]
fn a_reset_creates_the_group_and_members_keep_its_offsets() {
    let mut test = shard();
    let reset = offsets(T, &[(0, Some(3)), (1, Some(7))]);
    let change = begin(&mut test, ShareRequest::AlterOffsets(reset)).unwrap();
    assert_eq!(test.share_beat(join("a", &["t"])).1, None, "one change at a time");
    test.succeed(&change);
    let (response, change) = test.share_beat(beat("a", 3));
    assert_eq!((assigned(&response), change), (Some(vec![0, 1]), None));
}

#[test]
fn an_administrator_needs_a_group_without_members_or_changes() {
    let all = |test: &mut TestShard| {
        let reset = begin(test, ShareRequest::AlterOffsets(offsets(T, &[(0, None)])));
        let deletion = begin(test, ShareRequest::DeleteOffsets([T].into()));
        [reset, deletion, begin_group_deletion(test)].map(Result::unwrap_err)
    };
    let mut test = shard();
    assert_eq!(begin(&mut test, ShareRequest::DeleteOffsets([T].into())), Err(ErrorCode::GroupIdNotFound));
    test.share_beat(join("a", &["t"]));
    assert_eq!(all(&mut test), [ErrorCode::NonEmptyGroup; 3]);
    test.share_beat(beat("a", -1));
    assert_eq!(all(&mut test), [ErrorCode::CoordinatorLoadInProgress; 3]);
}

#[test]
fn a_topic_starts_over_after_its_offsets_are_deleted() {
    let mut test = empty_group();
    test.create_topic("u", U);
    let change = begin(&mut test, ShareRequest::DeleteOffsets([T, U].into())).unwrap();
    assert_eq!(change.delete, both_partitions(), "the group has no state for u");
    test.succeed(&change);
    let change = test.share_beat(join("a", &["t"])).1.unwrap();
    assert_eq!((change.delete.len(), &change.initialize), (0, &offsets(T, &[(0, None), (1, None)])));
}

#[test]
fn an_unfinished_deletion_is_repeated_before_the_topic_is_initialized() {
    let mut test = empty_group();
    begin(&mut test, ShareRequest::DeleteOffsets([T].into())).unwrap();
    test.fail_over();
    let (response, change) = test.share_beat(join("a", &["t"]));
    let change = change.unwrap();
    assert_eq!((assigned(&response), &change.delete), (Some(vec![]), &both_partitions()));
    test.succeed(&change);
    assert!(test.share_group().topics().deleting.is_empty());
    assert_eq!(assigned(&test.settle(beat("a", response.member_epoch))), Some(vec![0, 1]));
}

#[test]
fn a_group_is_deleted_only_after_its_state() {
    let mut test = empty_group();
    let written = test.log.len();
    let change = begin_group_deletion(&mut test).unwrap();
    assert_eq!(test.share_beat(join("a", &["t"])).0.error_code, ErrorCode::CoordinatorLoadInProgress.code());
    test.report(failure(&change, T)).unwrap();
    let change = begin_group_deletion(&mut test).unwrap();
    assert_eq!(change.delete, both_partitions());
    test.succeed(&change);
    assert_eq!(test.record_types(written), [15, -12, -15, -11]);
    assert_eq!(begin_group_deletion(&mut test), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(test.settle(join("a", &["t"])).member_epoch, 3);
}

#[test]
fn a_deleted_topic_is_forgotten_and_its_successor_is_new() {
    let mut test = shard();
    test.settle(join("a", &["t"]));
    test.delete_t();
    assert!(!test.share_group().topics().contains(T));
    let response = test.settle(beat("a", 3));
    assert_eq!(assigned(&response), Some(vec![]));
    test.create_topic("t", U);
    assert_eq!(
        test.share_beat(beat("a", response.member_epoch)).1.unwrap().initialize,
        offsets(U, &[(0, None)])
    );
}

#[test]
fn a_topic_that_is_deleted_during_its_initialization_does_not_return() {
    let mut test = shard();
    let change = test.share_beat(join("a", &["t"])).1.unwrap();
    test.delete_t();
    test.succeed(&change);
    test.settle(beat("a", -1));
    assert_eq!(begin_group_deletion(&mut test), Err(ErrorCode::None), "no state is left to delete");
    assert!(test.shard.groups.is_empty());
}

#[test]
fn a_coordinator_with_old_metadata_does_not_initialize_a_topic_again() {
    let mut test = shard();
    let old = Arc::clone(&test.image);
    test.create_topic("u", U);
    test.settle(join("a", &["u"]));
    let new = std::mem::replace(&mut test.image, old);
    test.fail_over();
    let epoch = test.settle(beat("a", 3)).member_epoch;
    test.image = new;
    let (response, change) = test.share_beat(beat("a", epoch));
    assert_eq!((assigned(&response), change), (Some(vec![0]), None));
}

#[test]
fn a_topic_that_comes_back_is_not_initialized_again() {
    let mut test = shard();
    let epoch = test.settle(join("a", &["t"])).member_epoch;
    test.change_trash(|step| step.delete(T));
    let response = test.settle(beat("a", epoch));
    assert_eq!(assigned(&response), Some(vec![]));
    assert_eq!(test.shard.list_with_positions(T).len(), 1);
    test.fail_over();
    test.change_trash(|step| step.undelete(T, "t"));
    let (response, change) = test.share_beat(beat("a", response.member_epoch));
    assert_eq!((assigned(&response), change), (Some(vec![0, 1]), None));
    test.change_trash(|step| step.delete(T));
    test.change_trash(|step| step.purge(T));
    assert!(!test.share_group().topics().contains(T));
}

#[test]
fn only_a_running_member_begins_a_new_topic_of_the_name_at_zero() {
    for (request, start) in [(beat("a", 3), Some(0)), (join("b", &["t"]), None)] {
        let mut test = shard();
        test.settle(join("a", &["t"]));
        test.change_trash(|step| step.delete(T).create(U, "t"));
        assert_eq!(test.share_beat(request).1.unwrap().initialize, offsets(U, &[(0, start)]));
    }
}
