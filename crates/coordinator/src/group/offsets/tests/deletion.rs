//! Tests OffsetDelete, DeleteGroups, and deleted topics.

use super::*;
use crate::Shard;

impl TestShard {
    pub(super) fn delete_offsets_of(
        &mut self,
        group: &str,
        name: &str,
        partitions: &[i32],
    ) -> (ErrorCode, Vec<ErrorCode>) {
        let partitions = partitions
            .iter()
            .map(|partition| OffsetDeleteRequestPartition { partition_index: *partition })
            .collect();
        let request = OffsetDeleteRequest {
            group_id: group.into(),
            topics: vec![OffsetDeleteRequestTopic { name: name.into(), partitions }],
        };
        let response = self.call(GroupRequest::DeleteOffsets(caller(0), request));
        let GroupResponse::DeleteOffsets(response) = response else { panic!("{response:?}") };
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let errors = partitions.map(|partition| ErrorCode::from_code(partition.error_code).unwrap());
        (ErrorCode::from_code(response.error_code).unwrap(), errors.collect())
    }

    /// Runs all steps of a long deletion. Returns their number.
    fn finish_sweeps(&mut self) -> usize {
        let mut steps = 0;
        while self.shard.next_wakeup().is_some_and(|at| at <= self.now) {
            self.step(|shard, context, effects| shard.on_tick(context, effects));
            steps += 1;
        }
        steps
    }

    pub(super) fn delete_topics(&mut self, deleted: &[(&str, TopicId)]) {
        let deleted = deleted.iter().map(|(name, id)| (topic(name), *id)).collect();
        let changes = TopicChanges { deleted, ..TopicChanges::default() };
        self.change_topics(MetadataImage::empty(), &changes);
    }
}

#[test]
fn offsets_are_deleted_by_partition() {
    let mut test = TestShard::new(GroupConfig::default());
    assert_eq!(test.delete_offsets_of(GROUP, "t", &[0]), (ErrorCode::GroupIdNotFound, vec![]));
    test.commit("t", &[(0, 1), (1, 1)]);
    test.commit_in_transaction(PRODUCER, "t", &[(2, 1)]);
    let deleted = test.delete_offsets_of(GROUP, "t", &[0, 2, 7]);
    assert_eq!(deleted, (ErrorCode::None, vec![ErrorCode::None; 3]));
    test.end_transaction(PRODUCER, true);
    assert_eq!(
        test.all_offsets(),
        [("t".to_owned(), 1, 1)],
        "the tombstone came after the transaction's record"
    );
    // Deleting the last offset also removes the group.
    test.delete_offsets_of(GROUP, "t", &[1]);
    assert!(test.shard.group(GROUP).is_none());
}

#[test]
fn offsets_of_a_deleted_topic_go_with_it() {
    let mut test = TestShard::new(GroupConfig::default());
    test.commit("t", &[(0, 1)]);
    test.commit_for_other_topic("u", &[(0, 1)]);
    test.commit_in_transaction(PRODUCER, "t", &[(1, 1)]);
    // An earlier topic with the same name has another id.
    test.delete_topics(&[("t", id(2))]);
    assert_eq!(test.all_offsets().len(), 2);
    test.delete_topics(&[("t", id(1))]);
    test.end_transaction(PRODUCER, true);
    assert_eq!(test.all_offsets(), [("u".to_owned(), 0, 1)]);
}

#[test]
fn many_offsets_are_deleted_in_several_steps() {
    let (mut test, name) = large_group();
    test.delete_topics(&[(&name, id(1))]);
    assert!(!test.all_offsets().is_empty(), "one batch has no room for all");
    assert_eq!(test.finish_sweeps(), 1);
    assert!(test.shard.group(GROUP).is_none());

    let (mut test, _) = large_group();
    let request = test.send(GroupRequest::DeleteGroup(GROUP.into()));
    assert_eq!(test.response(request), None, "the response waits for the last step");
    assert_eq!(test.finish_sweeps(), 1);
    assert_eq!(test.response(request), Some(GroupResponse::DeleteGroup(ErrorCode::None)));
    assert!(test.shard.group(GROUP).is_none());
}
