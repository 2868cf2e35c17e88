use std::sync::Arc;

use bytes::Bytes;
use klamm_metadata::{
    MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord, PartitionRegistration,
};
use klamm_types::{BrokerId, LeaderEpoch, Offset, PartitionId, SplitMix64, Timestamp, TopicId, TopicName};

use super::{ShareShard, StateConfig, StateOperation, StateOutcome, StateRecord};
use crate::share::DeliveryState::{self, Acknowledged, Available};
use crate::share::{ShareKey, ShareState, StateBatch, StateError, StateSummary, StateWrite, merge};
use crate::test_trash::TrashStep;
use crate::{Context, Effects, RecordPosition, RequestId, Shard, TopicChanges};

const TOPIC: TopicId = TopicId([1; 16]);
const CONFIG: StateConfig = StateConfig { updates_per_snapshot: 5, snapshot_interval_ms: 1_000 };

type StateEffects = Effects<StateRecord, Result<StateOutcome, StateError>>;

/// A shard with its log.
struct TestShard {
    shard: ShareShard,
    log: Vec<(Bytes, Option<Bytes>)>,
    now: Timestamp,
    image: Arc<MetadataImage>,
}

impl TestShard {
    /// The topic has three partitions, and partition 0 is initialized with the state epoch 1.
    fn new() -> Self {
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        delta
            .replay(&MetadataRecord::TopicCreated { id: TOPIC, name: TopicName::new("t").unwrap() })
            .unwrap();
        for partition in (0..3).map(PartitionId) {
            let registration = PartitionRegistration::new(vec![BrokerId(1)], vec![BrokerId(1)]);
            delta
                .replay(&MetadataRecord::PartitionCreated { topic: TOPIC, partition, registration })
                .unwrap();
        }
        let image = Arc::new(delta.apply(MetadataProvenance { last_offset: Offset(0), last_epoch: 1 }));
        let mut test = Self { shard: ShareShard::new(CONFIG), log: Vec::new(), now: Timestamp(0), image };
        test.step(|shard, context, effects| shard.on_loaded(context, effects));
        test.execute(0, initialize(1, Some(0))).unwrap();
        test
    }

    fn step(
        &mut self,
        run: impl FnOnce(&mut ShareShard, &Context, &mut StateEffects),
    ) -> Option<Result<StateOutcome, StateError>> {
        let next_offset = Offset(self.log.len().try_into().unwrap());
        let context = Context {
            now: self.now,
            wall: self.now,
            agreed: Some(self.now),
            random: 0,
            next_offset,
            image: self.image.clone(),
        };
        let mut effects = Effects::default();
        run(&mut self.shard, &context, &mut effects);
        self.log.extend(effects.records.iter().map(ShareShard::encode));
        effects.responses.pop().map(|(_, response)| response)
    }

    fn execute_for(&mut self, key: ShareKey, operation: StateOperation) -> Result<StateOutcome, StateError> {
        self.step(|shard, context, effects| {
            shard.on_request(context, RequestId(1), (key, operation), effects);
        })
        .unwrap()
    }

    fn execute(&mut self, partition: i32, operation: StateOperation) -> Result<StateOutcome, StateError> {
        self.execute_for(key(partition), operation)
    }

    fn write(&mut self, write: StateWrite) -> Result<(), StateError> {
        self.execute(0, StateOperation::Write(write)).map(drop)
    }

    fn pass_interval(&mut self) {
        self.now = self.now.plus_millis(CONFIG.snapshot_interval_ms);
        self.step(|shard, context, effects| shard.on_tick(context, effects));
    }

    fn summary(&self) -> StateSummary {
        self.shard.summary(&key(0)).unwrap()
    }

    /// A new shard that has replayed the log from `start` to `end`.
    fn replayed(&self, start: Offset, end: usize) -> ShareShard {
        let mut shard = ShareShard::new(CONFIG);
        for (offset, (key, value)) in
            (0..).map(Offset).zip(&self.log[..end]).filter(|(offset, _)| *offset >= start)
        {
            let record = ShareShard::decode(key, value.as_deref()).unwrap().unwrap();
            shard.replay(RecordPosition { offset, producer: None }, &record);
        }
        shard
    }
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), topic_id: TOPIC, partition: PartitionId(partition) }
}

fn initialize(state_epoch: i32, start_offset: Option<i64>) -> StateOperation {
    StateOperation::Initialize { state_epoch, start_offset: start_offset.map(Offset), issued_at: None }
}

fn batch(first: i64, last: i64, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch { first: Offset(first), last: Offset(last), state, delivery_count, due: None }
}

fn write(start_offset: i64, complete_count: i32, batches: &[StateBatch]) -> StateWrite {
    StateWrite {
        state_epoch: 1,
        initialized_at: None,
        leader_epoch: LeaderEpoch(0),
        start_offset: Offset(start_offset),
        complete_count,
        batches: batches.to_vec(),
    }
}

fn contents(shard: &ShareShard) -> Vec<(Option<ShareState>, Option<StateSummary>)> {
    let joined =
        |state: ShareState| ShareState { batches: merge(&state.batches, &[], Offset::ZERO), ..state };
    (0..3)
        .map(|partition| (shard.state(&key(partition)).map(joined), shard.summary(&key(partition))))
        .collect()
}

#[test]
fn an_update_has_the_bytes_that_kafka_writes() {
    let mut test = TestShard::new();
    test.write(write(0, 2, &[batch(0, 1, Acknowledged, 1)])).unwrap();
    let (key, value) = test.log.pop().unwrap();
    assert_eq!(key, [&[0, 1, 0, 1, b'g'][..], &[1; 16], &[0; 4]].concat());
    let offsets = [0_i64.to_be_bytes(), 1_i64.to_be_bytes()].concat();
    assert_eq!(
        value.unwrap(),
        [&[0; 18][..], &[2], &offsets, &[2, 0, 1, 0], &[1, 0, 4, 0, 0, 0, 2]].concat()
    );
}

#[test]
fn a_read_stores_its_leader_epoch_and_fences_older_leaders() {
    let mut test = TestShard::new();
    assert!(matches!(test.execute(0, StateOperation::Read(LeaderEpoch(3))), Ok(StateOutcome::State(_))));
    test.shard = test.replayed(Offset::ZERO, test.log.len());
    let stale = StateWrite { leader_epoch: LeaderEpoch(2), ..write(5, 0, &[]) };
    assert_eq!(test.write(stale), Err(StateError::FencedLeaderEpoch));
    assert_eq!(test.execute(0, StateOperation::Read(LeaderEpoch(2))), Err(StateError::FencedLeaderEpoch));
    assert_eq!(test.summary().start_offset, Some(Offset::ZERO));
}

#[test]
fn a_write_changes_no_epoch() {
    let mut test = TestShard::new();
    test.write(StateWrite { leader_epoch: LeaderEpoch(7), ..write(5, 0, &[]) }).unwrap();
    assert_eq!(
        test.write(StateWrite { state_epoch: 2, ..write(6, 0, &[]) }),
        Err(StateError::FencedStateEpoch)
    );
    let start_offset = Some(Offset(5));
    let expected =
        StateSummary { state_epoch: 1, leader_epoch: LeaderEpoch(0), start_offset, complete_count: 0 };
    assert_eq!(test.summary(), expected);
}

#[test]
fn a_late_write_lowers_neither_the_start_offset_nor_the_complete_count() {
    let mut test = TestShard::new();
    test.write(write(10, 3, &[batch(12, 14, Acknowledged, 2)])).unwrap();
    test.write(write(4, 9, &[batch(4, 13, Available, 1)])).unwrap();
    test.write(write(10, 1, &[])).unwrap();
    assert_eq!((test.summary().start_offset, test.summary().complete_count), (Some(Offset(10)), 3));
    let expected = [batch(10, 11, Available, 1), batch(12, 14, Acknowledged, 2)];
    assert_eq!(test.shard.state(&key(0)).unwrap().batches, expected);
}

#[test]
fn a_reset_forgets_the_batches_and_fences_open_sessions_but_a_repeated_one_changes_nothing() {
    let mut test = TestShard::new();
    test.write(write(10, 3, &[batch(12, 14, Acknowledged, 2)])).unwrap();
    let before = contents(&test.shard);
    test.execute(0, initialize(1, Some(0))).unwrap();
    assert_eq!(contents(&test.shard), before);

    test.execute(0, initialize(2, Some(4))).unwrap();
    assert_eq!(test.write(write(20, 0, &[])), Err(StateError::FencedStateEpoch));
    assert_eq!(test.execute(0, initialize(1, Some(0))), Err(StateError::FencedStateEpoch));
    assert_eq!((test.summary().start_offset, test.summary().complete_count), (Some(Offset(4)), 0));
    assert_eq!(test.shard.state(&key(0)).unwrap().batches, []);
}

#[test]
fn an_operation_of_an_earlier_change_is_fenced_unless_a_clock_was_wrong() {
    let mut test = TestShard::new();
    let delete = |time| StateOperation::Delete { issued_at: Some(Timestamp(time)) };
    let reset = |state_epoch, time| StateOperation::Initialize {
        state_epoch,
        start_offset: Some(Offset(time)),
        issued_at: Some(Timestamp(time)),
    };
    test.execute(0, reset(1, 400_000)).unwrap();
    test.write(write(400_010, 0, &[])).unwrap();
    for late in [delete(400_000), delete(399_000), reset(9, 399_999)] {
        assert_eq!(test.execute(0, late), Err(StateError::FencedStateEpoch));
    }
    test.execute(0, reset(1, 400_000)).unwrap();
    assert_eq!(test.summary().start_offset, Some(Offset(400_010)));
    test.execute(0, reset(2, 5)).unwrap();
    assert_eq!(test.summary().start_offset, Some(Offset(5)));
    test.execute(0, delete(6)).unwrap();
    assert_eq!(test.shard.summary(&key(0)), None);
}

#[test]
fn a_deletion_fences_earlier_initializations_for_five_minutes_and_then_leaves_nothing() {
    let mut test = TestShard::new();
    let delete = |time| StateOperation::Delete { issued_at: Some(Timestamp(time)) };
    let create = |time| StateOperation::Initialize {
        state_epoch: 1,
        start_offset: None,
        issued_at: Some(Timestamp(time)),
    };
    // Partition 1 has no state, because its initialization is late.
    for partition in [0, 1] {
        for time in [20, 20, 5] {
            test.execute(partition, delete(time)).unwrap();
        }
    }
    test.pass_interval();
    test.shard = test.replayed(test.shard.prunable_to(), test.log.len());
    test.step(|shard, context, effects| shard.on_loaded(context, effects));
    for partition in [0, 1] {
        assert_eq!(test.execute(partition, create(10)), Err(StateError::FencedStateEpoch));
        assert_eq!(
            test.execute(partition, StateOperation::Read(LeaderEpoch(0))),
            Err(StateError::NotInitialized)
        );
        assert_eq!(test.shard.summary(&key(partition)), None);
    }
    test.execute(0, create(20)).unwrap();
    assert_eq!(test.summary().state_epoch, 1);
    test.execute(0, delete(30)).unwrap();

    test.now = Timestamp(300_000);
    test.pass_interval();
    assert_eq!(test.shard.prunable_to(), Offset(test.log.len().try_into().unwrap()));
    assert!(
        test.log.iter().rev().take(2).all(|(_, value)| value.is_none()),
        "both keys end with a tombstone"
    );
}

#[test]
fn a_leader_of_a_deleted_group_cannot_write_to_its_successor() {
    let mut test = TestShard::new();
    let late = StateWrite { initialized_at: Some(test.now), ..write(10, 0, &[]) };
    test.write(late.clone()).unwrap();
    test.execute(0, StateOperation::Delete { issued_at: None }).unwrap();
    assert_eq!(test.write(late.clone()), Err(StateError::NotInitialized));
    test.now = test.now.plus_millis(1);
    test.execute(0, initialize(1, None)).unwrap();
    assert_eq!(test.write(late), Err(StateError::FencedStateEpoch));
    assert_eq!((test.summary().start_offset, test.summary().complete_count), (None, -1));
}

#[test]
fn an_operation_without_effect_still_waits_for_a_commit() {
    let mut test = TestShard::new();
    let repeated = [
        (0, initialize(1, Some(0))),
        (0, StateOperation::Read(LeaderEpoch(0))),
        (1, StateOperation::Delete { issued_at: None }),
    ];
    for (partition, operation) in repeated {
        let before = test.log.len();
        test.execute(partition, operation).unwrap();
        assert_eq!(test.log.len(), before + 1);
    }
}

#[test]
fn invalid_operations_write_nothing() {
    let mut test = TestShard::new();
    for invalid in [batch(5, 4, Available, 1), batch(-1, 4, Available, 1), batch(0, i64::MAX, Available, 1)] {
        assert_eq!(test.write(write(0, 0, &[invalid])), Err(StateError::Invalid));
    }
    assert_eq!(test.write(write(0, 0, &vec![batch(0, 0, Available, 1); 25_001])), Err(StateError::Invalid));
    assert_eq!(test.execute(1, initialize(-1, None)), Err(StateError::Invalid));
    assert_eq!(test.execute(-1, initialize(1, None)), Err(StateError::Invalid));
    assert_eq!(test.execute(3, initialize(1, None)), Err(StateError::UnknownPartition));
    assert_eq!(test.execute(1, StateOperation::Read(LeaderEpoch(0))), Err(StateError::NotInitialized));
    for group in [String::new(), "g".repeat(40_000)] {
        let key = ShareKey { group: group.into(), ..key(0) };
        assert_eq!(
            test.execute_for(key, StateOperation::Delete { issued_at: None }),
            Err(StateError::Invalid)
        );
    }
    assert_eq!(test.log.len(), 1);
}

#[test]
fn a_deleted_topic_does_not_stop_pruning() {
    let mut notified = TestShard::new();
    notified.image = Arc::new(MetadataImage::empty());
    let changes =
        TopicChanges { deleted: [(TopicName::new("t").unwrap(), TOPIC)].into(), ..TopicChanges::default() };
    notified.step(|shard, context, effects| shard.on_topics_changed(context, &changes, effects));
    assert_eq!((notified.shard.summary(&key(0)), notified.shard.prunable_to()), (None, Offset(2)));

    let mut missed = TestShard::new();
    missed.image = Arc::new(MetadataImage::empty());
    missed.pass_interval();
    assert_eq!((missed.shard.summary(&key(0)), missed.shard.prunable_to()), (None, Offset(2)));
}

#[test]
fn an_idle_key_gets_a_new_snapshot_only_while_others_write() {
    let mut test = TestShard::new();
    test.execute(1, initialize(1, None)).unwrap();
    for offset in 0..20 {
        test.write(write(offset, 0, &[])).unwrap();
    }
    assert_eq!(test.shard.prunable_to(), Offset(1));
    test.pass_interval();
    assert_eq!((test.shard.prunable_to(), test.log.len()), (Offset(22), 24));
    test.pass_interval();
    assert_eq!(test.log.len(), 24);
}

#[test]
fn a_large_snapshot_can_be_cut_after_any_record() {
    let mut test = TestShard::new();
    let due = |offset| Some(Timestamp(1_800_000_000_000 + offset));
    let waiting = |offset| StateBatch { due: due(offset), ..batch(offset, offset, Available, 1) };
    test.write(write(0, 0, &(0..10_000).map(waiting).collect::<Vec<_>>())).unwrap();
    for _ in 0..2 * CONFIG.updates_per_snapshot {
        test.write(write(0, 0, &[])).unwrap();
    }
    let expected = contents(&test.shard);
    let snapshot_offset = test.log.len();
    test.pass_interval();
    assert_eq!(test.log.len(), snapshot_offset + 3);
    assert!(test.log[snapshot_offset..].iter().all(|(_, value)| value.as_ref().unwrap().len() < 130_000));
    for end in snapshot_offset..=test.log.len() {
        let start = test.replayed(Offset::ZERO, end).prunable_to();
        assert_eq!(start > Offset::ZERO, end == test.log.len());
        assert_eq!(contents(&test.replayed(start, end)), expected);
    }
}

#[test]
fn replay_from_any_offset_up_to_the_prunable_one_gives_the_same_state() {
    for seed in 0..20 {
        let mut random = SplitMix64::new(seed);
        let mut test = TestShard::new();
        for round in 0..100 {
            let partition = i32::try_from(random.below(3)).unwrap();
            let summary = test.shard.summary(&key(partition));
            let state_epoch = summary.map_or(0, |summary| summary.state_epoch);
            let leader_epoch = summary.map_or(0, |summary| summary.leader_epoch.0);
            let first = round + random.below(20).cast_signed();
            let state = random.pick(&[Available, Acknowledged]).unwrap();
            let written = write(round / 2, 1, &[batch(first, first + 2, state, 1)]);
            let operation = match random.below(20) {
                0 => StateOperation::Delete { issued_at: None },
                1..=3 => initialize(state_epoch + 1, random.one_in(2).then_some(round)),
                4 => StateOperation::Read(LeaderEpoch(leader_epoch + 1)),
                _ => StateOperation::Write(StateWrite {
                    state_epoch,
                    leader_epoch: LeaderEpoch(leader_epoch),
                    ..written
                }),
            };
            let outcome = test.execute(partition, operation);
            assert!(matches!(outcome, Ok(_) | Err(StateError::NotInitialized)), "{outcome:?}");
            if random.one_in(30) {
                test.pass_interval();
            }
        }
        for start in (0..=test.shard.prunable_to().0).map(Offset) {
            assert_eq!(contents(&test.replayed(start, test.log.len())), contents(&test.shard), "seed {seed}");
        }
    }
}

#[test]
fn the_state_stays_until_its_topic_is_erased_from_the_trash() {
    let mut test = TestShard::new();
    test.write(write(7, 0, &[])).unwrap();
    let before = test.shard.state(&key(0)).unwrap();
    let mut state_after = |change: fn(TrashStep) -> TrashStep| {
        let (image, changes) = change(TrashStep::new(&test.image, test.now)).finish();
        test.image = Arc::new(image);
        test.step(|shard, context, effects| shard.on_topics_changed(context, &changes, effects));
        test.pass_interval();
        test.replayed(test.shard.prunable_to(), test.log.len()).state(&key(0))
    };
    assert_eq!(state_after(|step| step.delete(TOPIC).undelete(TOPIC, "u")), Some(before.clone()));
    assert_eq!(state_after(|step| step.delete(TOPIC)), Some(before));
    assert_eq!(state_after(|step| step.purge(TOPIC)), None);
}
