//! Runs copiers against a model of a source and a copy, with one partition each.

use bytes::Bytes;
use klamm_client::mirror::MirrorRecord;
use klamm_protocol::messages::fetch_request::FetchPartition;
use klamm_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use klamm_record::{BatchHeader, Batches};
use klamm_types::{Gap, GapCause, LeaderEpoch, PartitionRecord, SplitMix64};

use super::*;
use crate::catalog::tests::{SOURCE_ID, copy};
use crate::catalog::{Here, SourceTopic};
use crate::survey::peek::Leader;
use crate::survey::{Bounds, Logs};
use crate::test_batches::{batch, emptied, header};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Log {
    start: Offset,
    end: Offset,
    batches: Vec<Vec<u8>>,
}

impl Log {
    fn append(&mut self, batch: Vec<u8>) {
        self.end = header(&batch).unwrap().next_offset();
        self.batches.push(batch);
    }

    fn read(&self, offset: Offset) -> impl Iterator<Item = &Vec<u8>> {
        self.batches.iter().filter(move |batch| header(batch).unwrap().next_offset() > offset)
    }

    fn header_at(&self, offset: Option<Offset>) -> Option<BatchHeader> {
        header(self.read(offset?).next()?)
    }

    fn bounds(&self) -> Bounds {
        Bounds { start: self.start, end: self.end }
    }
}

/// A copier, its requests in flight, and its fetch session.
struct Process {
    copier: Copier,
    pending: Vec<Job>,
    session: FetchPartition,
}

#[derive(Default)]
struct World {
    now: i64,
    source: Log,
    copy: Log,
    record: MirrorRecord,
    /// The error with which the source answers fetches.
    refusal: Option<ErrorCode>,
    fetched_bytes: usize,
}

impl World {
    fn start(&self, rate_limit: Option<u64>) -> Process {
        let source = SourceTopic { id: SOURCE_ID, partition_count: 1, ..SourceTopic::default() };
        let here = Here::Mirror(copy("a", SOURCE_ID, MirrorState::Mirroring));
        let pair = Pair::new(("a", "b"), TopicName::new("orders").unwrap(), Some(source), here).unwrap();
        let mut copier = Copier::new(rate_limit);
        copier.set_topics(
            Timestamp(self.now),
            &[Arc::new(Pair { records: Arc::new(self.record.clone()), ..pair })],
        );
        Process { copier, pending: Vec::new(), session: FetchPartition::default() }
    }

    fn survey(&self) -> Surveyed {
        let mut logs = Logs { source: self.source.bounds(), copy: self.copy.bounds(), ..Logs::default() };
        logs.copied = self.copy.header_at(logs.last_common());
        logs.original = self.source.header_at(logs.last_common());
        let leader = Leader { broker: BrokerId(1), epoch: LeaderEpoch(0), topic_id: SOURCE_ID };
        Surveyed {
            source_leader: leader,
            copy_leader: leader,
            logs,
            problem: logs.problem(false),
            compacted_end: Offset::ZERO,
        }
    }

    /// The response has two batches at most, and then a part of the next one.
    fn fetch(&mut self, asked: &FetchPartition) -> FetchResponse {
        let offset = Offset(asked.fetch_offset);
        let mut data = PartitionData {
            high_watermark: self.source.end.0,
            log_start_offset: self.source.start.0,
            ..PartitionData::default()
        };
        let later = |batch: &BatchHeader| {
            asked.last_fetched_epoch >= 0 && batch.leader_epoch().0 > asked.last_fetched_epoch
        };
        let epoch_end = self
            .source
            .batches
            .iter()
            .filter_map(|batch| header(batch))
            .find(later)
            .map(|it| it.base_offset());
        if let Some(code) = self.refusal {
            data.error_code = code.code();
        } else if let Some(end) = epoch_end.filter(|end| *end < offset) {
            data.diverging_epoch.end_offset = end.0;
        } else if offset < self.source.start || offset > self.source.end {
            data.error_code = ErrorCode::OffsetOutOfRange.code();
        } else {
            let mut batches = self.source.read(offset);
            let mut bytes: Vec<u8> = batches.by_ref().take(2).flatten().copied().collect();
            bytes.extend(batches.next().iter().flat_map(|batch| &batch[..30]));
            self.fetched_bytes += bytes.len();
            data.records = Some(Bytes::from(bytes).into());
        }
        let topic =
            FetchableTopicResponse { topic: String::new(), topic_id: SOURCE_ID, partitions: vec![data] };
        FetchResponse { session_id: 7, responses: vec![topic], ..FetchResponse::default() }
    }

    /// The rules of the copy's leader.
    fn append(&mut self, append: &MirrorAppend) -> MirrorOutcome {
        let start = append.source_start.unwrap_or_default();
        assert!(start <= self.source.start, "the copy's start would pass the source's");
        let mut result = Ok(());
        if append.expected_end.is_some_and(|end| end != self.copy.end) {
            result = Err(ApiError { code: ErrorCode::OffsetOutOfRange, message: None });
        } else if Batches::new(&append.records).any(|batch| batch.unwrap().verify_crc().is_err()) {
            result = Err(ApiError { code: ErrorCode::CorruptMessage, message: None });
        } else {
            if start > self.copy.end && self.copy.end > Offset::ZERO {
                let covers = |gap: &Gap| gap.start <= self.copy.end && start <= gap.end;
                assert!(self.recorded().gaps.iter().any(covers), "mirror-gaps-are-recorded");
            }
            if append.records.is_empty() {
                self.copy.end.advance_to(start);
            }
            for batch in Batches::new(&append.records).map(Result::unwrap) {
                assert!(batch.base_offset() >= self.copy.end, "a batch begins below the end");
                let passed = self.copy.end.max(start).max(self.recorded().compacted_end);
                assert!(batch.base_offset() <= passed, "mirror-gaps-are-recorded: compaction");
                self.copy.append(batch.bytes().to_vec());
            }
            self.copy.start.advance_to(start);
        }
        MirrorOutcome { result, end: Some(self.copy.end), state: Some(MirrorState::Mirroring) }
    }

    /// Lets time pass, and carries out the pending request that `choose` names. With `is_lost`, its response
    /// is lost.
    fn step(&mut self, process: &mut Process, choose: &mut dyn FnMut(usize) -> usize, is_lost: bool) {
        self.now += 100;
        let Process { copier, pending, session } = process;
        copier.on_tick(Timestamp(self.now));
        copier.amend(Timestamp(self.now), (1, "a"), &mut self.record);
        pending.extend(copier.take_jobs(Timestamp(self.now)));
        if pending.is_empty() {
            return;
        }
        let job = pending.remove(choose(pending.len()));
        if let Job::Fetch(fetch) = &job {
            self.now += i64::try_from(fetch.pause.as_millis()).unwrap();
        }
        let now = Timestamp(self.now);
        let lost = || ClientError::NoBootstrap;
        match job {
            Job::Survey(job) => {
                let mut results = vec![Ok(self.survey())];
                for index in job.judge(&mut results) {
                    job.record(index, &mut results[index], &mut self.record);
                }
                copier.on_surveyed(now, job, results);
            }
            Job::Fetch(Fetch { broker, request, .. }) => {
                request
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .for_each(|asked| *session = asked.clone());
                copier.on_fetched(now, broker, (!is_lost).then_some(self.fetch(session)).ok_or_else(lost));
            }
            Job::Append(job) => {
                let outcomes: Vec<_> = job.appends.iter().map(|append| self.append(append)).collect();
                copier.on_appended(now, job, (!is_lost).then_some(outcomes).ok_or_else(lost));
            }
            Job::Warn(..) | Job::Failed(..) => {}
        }
    }

    fn settle(&mut self, process: &mut Process) {
        (0..300).for_each(|_| self.step(process, &mut |_| 0, false));
    }

    fn code(&self) -> &str {
        self.recorded().failure.as_ref().map_or("", MirrorFailure::code)
    }

    fn recorded(&self) -> &PartitionRecord {
        self.record.partition(copy("a", SOURCE_ID, MirrorState::Mirroring).id, PartitionId(0))
    }

    /// A copy of batches with one record each, at the offsets 0 to 9.
    fn copied() -> (Self, Process) {
        let mut world = Self::default();
        (0..10).for_each(|offset| world.source.append(batch(&[offset], 0, "a")));
        let mut process = world.start(None);
        world.settle(&mut process);
        assert_eq!(world.copy, world.source);
        (world, process)
    }
}

#[test]
fn two_copiers_make_an_exact_copy_whatever_is_lost_reordered_or_killed() {
    for seed in 0..30 {
        let mut random = SplitMix64::new(seed);
        let mut world = World::default();
        world.source.start = Offset(1 << 33);
        world.source.end = world.source.start;
        let mut processes = [world.start(None), world.start(None)];
        for _ in 0..200 {
            if random.one_in(6) {
                // Compaction has left a gap, and has sometimes removed the last records of the batch, or all.
                let first = world.source.end.0 + random.below(3).cast_signed();
                let full = batch(&[first, first + 1, first + 4], 0, "a");
                world.source.append(if random.one_in(3) { emptied(&full) } else { full });
            }
            if random.one_in(20) {
                let overtakes = seed % 2 == 1 && random.one_in(2);
                world.source.start.advance_to(if overtakes { world.source.end } else { world.copy.end });
            }
            let process = &mut processes[random.index(2)];
            if random.one_in(50) {
                *process = world.start(None);
            }
            let is_lost = random.one_in(12);
            world.step(process, &mut |count| random.index(count), is_lost);
        }
        world.settle(&mut processes[0]);
        assert_eq!((world.copy.bounds(), world.code()), (world.source.bounds(), ""), "seed {seed}");
        let from = if seed % 2 == 1 { world.source.start } else { Offset::ZERO };
        assert!(world.copy.read(from).eq(world.source.read(from)), "seed {seed}");
        let totals = processes[0].copier.totals();
        assert_eq!((totals.lag_records, totals.failed_partitions, totals.waiting_partitions), (0, 0, 0));
    }
}

#[test]
fn the_start_follows_without_new_records_and_also_into_an_empty_copy() {
    let (mut world, mut process) = World::copied();
    for (start, end) in [(4, 10), (10, 10), (1 << 40, 1 << 40)] {
        world.source.start = Offset(start);
        world.source.end = Offset(end);
        world.settle(&mut process);
        assert_eq!((world.copy.bounds(), world.code()), (world.source.bounds(), ""));
    }
}

#[test]
fn a_start_inside_a_batch_copies_the_whole_batch() {
    let mut world = World::default();
    world.source.append(batch(&[100, 101, 102], 0, "a"));
    world.source.start = Offset(101);
    world.settle(&mut world.start(None));
    assert_eq!(world.copy, world.source);
}

#[test]
fn a_source_that_has_lost_records_fails_the_partition_and_leaves_the_copy() {
    // After a restore the source may use the same epoch again. The connection to it breaks in any case.
    for (epoch, new_end, is_connection_lost, code) in
        [(1, 15, false, "diverged"), (0, 15, true, "diverged"), (0, 7, false, "source-behind")]
    {
        let (mut world, mut process) = World::copied();
        let before = world.copy.clone();
        world.source.batches.truncate(5);
        (5..new_end).for_each(|offset| world.source.append(batch(&[offset], epoch, "b")));
        world.source.start = Offset(2);
        (0..3).for_each(|_| world.step(&mut process, &mut |_| 0, is_connection_lost));
        for process in [&mut process, &mut world.start(None)] {
            world.settle(process);
            assert_eq!((&world.copy, world.code()), (&before, code));
            assert!(process.copier.verified_ends().is_empty());
        }
        // Retention removes the evidence, and the copy must not take that for a gap.
        world.source.append(batch(&[40], epoch, "b"));
        world.source.start = Offset(40);
        world.settle(&mut world.start(None));
        assert_eq!((&world.copy, world.code()), (&before, code));
    }
}

#[test]
fn records_that_the_source_has_deleted_first_are_a_gap() {
    let (mut world, mut process) = World::copied();
    world.source.append(batch(&[19, 20], 0, "a"));
    world.source.start = Offset(20);
    world.settle(&mut process);
    assert_eq!((world.copy.bounds(), world.code()), (world.source.bounds(), ""));
    assert_eq!(world.recorded().gaps, [Gap { start: Offset(10), end: Offset(20), cause: GapCause::Deleted }]);
}

#[test]
fn only_compaction_of_uncopied_records_asks_for_a_comparison_of_keys() {
    for (offsets, is_asked) in [([10, 11], false), ([11, 12], true), ([10, 12], true)] {
        let (mut world, mut process) = World::copied();
        world.source.append(batch(&offsets, 0, "a"));
        world.settle(&mut process);
        assert_eq!((&world.copy, world.recorded().has_uncompared_keys(false)), (&world.source, is_asked));
    }
}

#[test]
fn a_lasting_error_is_recorded_until_any_copier_gets_past_it() {
    let (mut world, mut process) = World::copied();
    (10..12).for_each(|offset| world.source.append(batch(&[offset], 0, "a")));
    *world.source.batches[11].last_mut().unwrap() ^= 1;
    world.refusal = Some(ErrorCode::TopicAuthorizationFailed);
    world.settle(&mut process);
    assert_eq!(world.code(), "refused");
    world.refusal = None;
    world.settle(&mut process);
    assert_eq!((world.copy.end, world.code()), (Offset(11), "damaged"));
    *world.source.batches[11].last_mut().unwrap() ^= 1;
    world.settle(&mut world.start(None));
    process.copier.amend(Timestamp(world.now), (1, "a"), &mut world.record);
    assert_eq!((&world.copy, world.code()), (&world.source, ""));
}

#[test]
fn a_damaged_batch_that_was_skipped_is_not_recorded_again() {
    let (mut world, mut process) = World::copied();
    world.source.append(batch(&[10], 0, "a"));
    *world.source.batches[10].last_mut().unwrap() ^= 1;
    assert!((0..300).any(|_| {
        world.step(&mut process, &mut |_| 0, false);
        world.code() == "damaged"
    }));
    let known = world.record.partitions.values_mut().find(|it| it.failure.is_some()).unwrap();
    known.add_gap(Gap { start: Offset(10), end: Offset(11), cause: GapCause::Damaged });
    known.failure = None;
    process.copier.amend(Timestamp(world.now), (1, "a"), &mut world.record);
    assert_eq!(world.code(), "");
}

#[test]
fn a_partition_that_keeps_up_costs_no_write_and_one_that_does_not_keeps_its_time() {
    let (mut world, mut process) = World::copied();
    let before = world.recorded().clone();
    let joined_at = world.record.complete_at(&before);
    *world.record.partition_mut(Uuid::ZERO, PartitionId(0)) = before.clone();
    (0..10).for_each(|_| world.settle(&mut process));
    assert_eq!(*world.recorded(), before);
    assert!(world.record.complete_at(&before) > Some(Timestamp(world.now - 90_000)));
    assert_eq!(world.record.complete_at(world.record.partition(Uuid::ZERO, PartitionId(0))), joined_at);
}

#[test]
fn an_old_format_fails_the_partition() {
    let (mut world, mut process) = World::copied();
    let mut old = batch(&[10], 0, "a");
    old[16] = 1;
    let data = PartitionData { records: Some(Bytes::from(old).into()), ..PartitionData::default() };
    let topic =
        FetchableTopicResponse { topic: "orders".to_owned(), partitions: vec![data], ..Default::default() };
    let response = FetchResponse { responses: vec![topic], ..FetchResponse::default() };
    process.copier.on_fetched(Timestamp(world.now), BrokerId(1), Ok(response));
    world.step(&mut process, &mut |_| 0, false);
    assert_eq!(world.code(), "old-format");
}

#[test]
fn the_rate_limit_holds() {
    let mut world = World::default();
    (0..100).for_each(|offset| world.source.append(batch(&[offset], 0, &"a".repeat(1_000))));
    let mut process = world.start(Some(2_000));
    while world.copy.end < world.source.end {
        world.step(&mut process, &mut |_| 0, false);
        assert!(
            world.fetched_bytes as i64 <= 2 * world.now + 2_500,
            "{} at {}",
            world.fetched_bytes,
            world.now
        );
    }
}

#[test]
fn a_lane_fetches_during_appends_but_only_within_its_memory() {
    let mut world = World::default();
    (0..8).for_each(|offset| world.source.append(batch(&[offset], 0, &"a".repeat(2 << 20))));
    let mut process = world.start(None);
    let mut appends = Vec::new();
    for _ in 0..10 {
        world.step(&mut process, &mut |_| 0, false);
        process.pending.extend(process.copier.take_jobs(Timestamp(world.now)));
        appends
            .extend(process.pending.extract_if(.., |job| matches!(job, Job::Append(it) if it.bytes() > 0)));
    }
    assert_eq!((appends.len(), world.fetched_bytes >> 20), (2, 8));
}
