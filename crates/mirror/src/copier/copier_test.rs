//! Runs copiers against a model of a source and a copy, with one partition each.

use bytes::Bytes;
use klamm_protocol::messages::fetch_request::FetchPartition;
use klamm_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use klamm_record::{BatchHeader, Batches};
use klamm_types::{LeaderEpoch, SplitMix64};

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
    tombstones_kept: Option<Duration>,
    failure: Option<String>,
    fetched_bytes: usize,
}

impl World {
    fn start(&self, rate_limit: Option<u64>) -> Process {
        let source = SourceTopic {
            id: SOURCE_ID,
            partition_count: 1,
            tombstones_kept: self.tombstones_kept,
            ..SourceTopic::default()
        };
        let here = Here::Mirror(copy("a", SOURCE_ID, MirrorState::Mirroring));
        let pair = Pair::new(("a", "b"), TopicName::new("orders").unwrap(), Some(source), here).unwrap();
        let mut copier = Copier::new(rate_limit);
        copier.set_topics(Timestamp(self.now), &[Arc::new(pair)]);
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
            problem: logs.problem(self.tombstones_kept.is_some()),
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
        if let Some(end) = epoch_end.filter(|end| *end < offset) {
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
        self.failure.clone_from(&append.failure);
        let mut result = Ok(());
        if append.expected_end.is_some_and(|end| end != self.copy.end) {
            result = Err(ApiError { code: ErrorCode::OffsetOutOfRange, message: None });
        } else {
            if start > self.copy.end {
                assert!(self.copy.bounds().is_empty(), "a copy with records would skip others");
                self.copy.end = start;
            }
            for batch in Batches::new(&append.records).map(Result::unwrap) {
                assert!(batch.base_offset() >= self.copy.end, "a batch begins below the end");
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
            Job::Survey(job) => copier.on_surveyed(now, job, vec![Ok(self.survey())]),
            Job::Fetch(Fetch { broker, request, .. }) => {
                request
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .for_each(|asked| *session = asked.clone());
                copier.on_fetched(
                    now,
                    broker,
                    Some(self.fetch(session)).filter(|_| !is_lost).ok_or_else(lost),
                );
            }
            Job::Append(job) => {
                let outcomes: Vec<_> = job.appends.iter().map(|append| self.append(append)).collect();
                copier.on_appended(now, job, Some(outcomes).filter(|_| !is_lost).ok_or_else(lost));
            }
            Job::Report(reports) => reports.iter().for_each(|report| _ = self.append(report)),
            Job::Warn(..) => {}
        }
    }

    fn settle(&mut self, process: &mut Process) {
        (0..300).for_each(|_| self.step(process, &mut |_| 0, false));
    }

    fn code(&self) -> &str {
        self.failure.as_deref().and_then(|text| text.split(':').next()).unwrap_or_default()
    }

    /// A copy of batches with one record each, at the offsets 0 to 9.
    fn copied(tombstones_kept: Option<Duration>) -> (Self, Process) {
        let mut world = Self { tombstones_kept, ..Self::default() };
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
                world.source.start.advance_to(world.copy.end);
            }
            let process = &mut processes[random.index(2)];
            if random.one_in(50) {
                *process = world.start(None);
            }
            let is_lost = random.one_in(12);
            world.step(process, &mut |count| random.index(count), is_lost);
        }
        world.settle(&mut processes[0]);
        assert_eq!((&world.copy, world.code()), (&world.source, ""), "seed {seed}");
        let totals = processes[0].copier.totals();
        assert_eq!((totals.lag_records, totals.failed_partitions, totals.waiting_partitions), (0, 0, 0));
    }
}

#[test]
fn the_start_follows_without_new_records_and_also_into_an_empty_copy() {
    let (mut world, mut process) = World::copied(None);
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
        let (mut world, mut process) = World::copied(None);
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
    }
}

#[test]
fn records_that_the_source_has_deleted_first_fail_the_partition() {
    let (mut world, mut process) = World::copied(None);
    let before = world.copy.clone();
    world.source.append(batch(&[20], 0, "a"));
    world.source.start = Offset(20);
    world.settle(&mut process);
    assert_eq!((&world.copy, world.code()), (&before, "overtaken"));
}

#[test]
fn a_gap_fails_a_compacted_copy_only_after_a_long_pause() {
    for (pause_ms, next, code) in [(1_000, 20, ""), (100_000, 10, ""), (100_000, 20, "compacted")] {
        let (mut world, _) = World::copied(Some(Duration::from_secs(60)));
        world.now += pause_ms;
        world.source.append(batch(&[next], 0, "a"));
        world.settle(&mut world.start(None));
        assert_eq!((world.copy == world.source, world.code()), (code.is_empty(), code), "{pause_ms} {next}");
    }
}

#[test]
fn an_old_format_fails_the_partition() {
    let (mut world, mut process) = World::copied(None);
    let mut old = batch(&[10], 0, "a");
    old[16] = 1;
    let data = PartitionData { records: Some(Bytes::from(old).into()), ..PartitionData::default() };
    let topic =
        FetchableTopicResponse { topic: "orders".to_owned(), partitions: vec![data], ..Default::default() };
    let response = FetchResponse { responses: vec![topic], ..FetchResponse::default() };
    process.copier.on_fetched(Timestamp(world.now), BrokerId(1), Ok(response));
    world.settle(&mut process);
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
