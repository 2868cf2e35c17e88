//! Compares random histories of offsets in several groups with a simple model. After every step, replaying
//! the log must give the same state, with and without compaction.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::Shard;

#[derive(Clone, Debug)]
enum Event {
    Commit(u8, i32),
    CommitInTransaction(i64, u8, i32),
    EndTransaction(i64, bool),
    Delete(u8, i32),
    DeleteGroup(u8),
    DeleteTopic,
    Wait(i64),
    FailOver,
}

fn event() -> impl Strategy<Value = Event> {
    let (group, partition, producer) = (0..2u8, 0..3i32, 0..3i64);
    prop_oneof![
        6 => (group.clone(), partition.clone()).prop_map(|(group, partition)| Event::Commit(group, partition)),
        8 => (producer.clone(), group.clone(), partition.clone())
            .prop_map(|(producer, group, partition)| Event::CommitInTransaction(producer, group, partition)),
        5 => (producer, any::<bool>()).prop_map(|(producer, commit)| Event::EndTransaction(producer, commit)),
        2 => (group.clone(), partition).prop_map(|(group, partition)| Event::Delete(group, partition)),
        1 => group.prop_map(Event::DeleteGroup),
        1 => Just(Event::DeleteTopic),
        2 => (0..700i64).prop_map(Event::Wait),
        1 => Just(Event::FailOver),
    ]
}

/// The sequence number and the time of a commit.
type Written = (i64, i64);

#[derive(Default)]
struct Model {
    committed: BTreeMap<(u8, i32), Written>,
    pending: BTreeMap<(i64, u8, i32), Written>,
}

const RETENTION_MS: i64 = 1_000;

impl Model {
    fn delete(&mut self, selects: impl Fn(u8, i32) -> bool) {
        self.committed.retain(|(group, partition), _| !selects(*group, *partition));
        self.pending.retain(|(_, group, partition), _| !selects(*group, *partition));
    }

    fn end(&mut self, producer: i64, commit: bool) {
        let pending = std::mem::take(&mut self.pending);
        let (ended, open) = pending.into_iter().partition(|((owner, ..), _)| *owner == producer);
        self.pending = open;
        let ended: BTreeMap<(i64, u8, i32), Written> = ended;
        for ((_, group, partition), written) in ended.into_iter().filter(|_| commit) {
            let stored = self.committed.entry((group, partition)).or_insert(written);
            *stored = written.max(*stored);
        }
    }

    fn expire(&mut self, now: i64) {
        let pending = &self.pending;
        self.committed.retain(|(group, partition), (_, time)| {
            let is_pending = pending.keys().any(|(_, of, index)| (of, index) == (group, partition));
            is_pending || now - *time < RETENTION_MS
        });
    }
}

fn group_name(group: u8) -> String {
    format!("g{group}")
}

struct World {
    test: TestShard,
    model: Model,
    next: i64,
}

impl World {
    fn new() -> Self {
        let test = TestShard::new(GroupConfig {
            offsets_retention_ms: RETENTION_MS,
            offsets_retention_check_interval_ms: 1,
            ..GroupConfig::default()
        });
        Self { test, model: Model::default(), next: 0 }
    }

    fn apply(&mut self, event: &Event) {
        self.next += 1;
        let written = (self.next, self.test.now.0);
        match *event {
            Event::Commit(group, partition) => {
                let request = commit_request("t", &[(partition, self.next)]);
                let request = OffsetCommitRequest { group_id: group_name(group), ..request };
                assert_eq!(self.test.send_commit(9, request), [ErrorCode::None]);
                self.model.committed.insert((group, partition), written);
            }
            Event::CommitInTransaction(producer, group, partition) => {
                let offsets = [(partition, self.next)];
                let request = transactional_request(ProducerId(producer), "t", &offsets);
                let request = TxnOffsetCommitRequest { group_id: group_name(group), ..request };
                self.test.call(GroupRequest::CommitTransactionalOffsets(caller(3), request));
                self.model.pending.insert((producer, group, partition), written);
            }
            Event::EndTransaction(producer, commit) => {
                self.test.end_transaction(ProducerId(producer), commit);
                self.model.end(producer, commit);
            }
            Event::Delete(group, partition) => {
                self.test.delete_offsets_of(&group_name(group), "t", &[partition]);
                self.model.delete(|of, index| (of, index) == (group, partition));
            }
            Event::DeleteGroup(group) => {
                self.test.call(GroupRequest::DeleteGroup(group_name(group).into()));
                self.model.delete(|of, _| of == group);
            }
            Event::DeleteTopic => {
                self.test.delete_topics(&[("t", id(1))]);
                self.model.delete(|_, _| true);
            }
            Event::Wait(millis) => {
                self.test.now = self.test.now.plus_millis(millis + 1);
                self.test.step(|shard, context, effects| shard.on_tick(context, effects));
                self.model.expire(self.test.now.0);
            }
            Event::FailOver => self.test.fail_over(),
        }
    }

    fn check(&self) {
        for group in 0..2 {
            let fetched = |stable| {
                let request = OffsetFetchRequestGroup { group_id: group_name(group), ..fetch_request(None) };
                let topics = self.test.shard.fetch_offsets(&self.test.image, &request, stable).topics;
                topics.into_iter().flat_map(|topic| topic.partitions).collect::<Vec<_>>()
            };
            let committed: BTreeMap<i32, i64> = fetched(false)
                .into_iter()
                .map(|partition| (partition.partition_index, partition.committed_offset))
                .collect();
            let of_group = self.model.committed.iter().filter(|((of, _), _)| *of == group);
            let expected = of_group.map(|((_, partition), (offset, _))| (*partition, *offset)).collect();
            assert_eq!(committed, expected);

            let unstable: BTreeSet<i32> = fetched(true)
                .into_iter()
                .filter(|partition| partition.error_code == ErrorCode::UnstableOffsetCommit.code())
                .map(|partition| partition.partition_index)
                .collect();
            let of_group = self.model.pending.keys().filter(|(_, of, _)| *of == group);
            assert_eq!(unstable, of_group.map(|(_, _, partition)| *partition).collect());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn offsets_are_what_was_committed_last(events in prop::collection::vec(event(), 1..60)) {
        let mut world = World::new();
        for event in &events {
            world.apply(event);
            world.check();
        }
    }
}
