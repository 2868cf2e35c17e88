//! Tests of reads through the cache. The clock is paused, so measured times consist only of the store's
//! delay.

use std::ops::Range;
use std::time::Duration;

use klamm_types::{PartitionId, SplitMix64, Timestamp};
use tokio::time::{Instant, sleep};

use super::*;
use crate::segment::tests::{PARTITION, Uploads, aborted, base_offsets, batch, emptied, from, singles};
use crate::segment::{CHUNK_BYTES, PAGE_SEGMENTS, Selection};
use crate::store::{Call, Fault, MemoryStore};

const DELAY: Duration = Duration::from_millis(50);
const MIB: usize = 1 << 20;

struct Bed {
    memory: MemoryStore,
    store: Store,
    remote: Remote,
    pointer: TierPointer,
}

impl Bed {
    fn new(uploads: &Uploads) -> Self {
        Self::with_cache(uploads, TierLimits::default().cache_bytes)
    }

    fn with_cache(uploads: &Uploads, cache_bytes: u64) -> Self {
        let memory = MemoryStore::new();
        memory.set_delay(DELAY);
        let store = memory.store();
        let remote = Remote::new(store.clone(), &TierLimits { cache_bytes, ..TierLimits::default() });
        let bed = Self { memory, store, remote, pointer: uploads.pointer };
        bed.add(uploads);
        bed
    }

    fn add(&self, uploads: &Uploads) {
        uploads.objects.iter().for_each(|(key, bytes)| self.memory.insert(key, bytes.clone()));
    }

    fn selection(&self, offset: i64, bytes_max: usize) -> Selection {
        Selection::all(Offset(offset)..self.pointer.end, bytes_max)
    }

    async fn read(&self, offset: i64, bytes_max: usize) -> Result<RemoteRead, RemoteError> {
        self.remote.read(PARTITION, &self.pointer, self.selection(offset, bytes_max)).await
    }

    /// The base offsets of all batches from `offset` on.
    async fn read_to_end(&self, mut offset: i64, bytes_max: usize) -> Vec<i64> {
        let mut offsets = Vec::new();
        while offset < self.pointer.end.0 {
            let read = self.read(offset, bytes_max).await.unwrap();
            offsets.extend(base_offsets(&read.records));
            offset = read.end.0;
        }
        offsets
    }

    async fn verify(&self) -> Result<Vec<Range<i64>>, RemoteError> {
        let mut damage = Vec::new();
        let mut start = Offset::ZERO;
        while start < self.pointer.end {
            let step = self.remote.verify(PARTITION, &self.pointer, start).await?;
            damage.extend(step.damage.iter().map(|(offsets, _)| offsets.start.0..offsets.end.0));
            start = step.end;
        }
        Ok(damage)
    }

    fn fetched_per_served(&self) -> f64 {
        self.store.stats(Call::Get).bytes as f64 / self.remote.stats().served_bytes as f64
    }
}

/// Segments of `each` batches with one record of `value_len` bytes.
fn uploaded(mut uploads: Uploads, segments: i64, each: i64, value_len: usize) -> Uploads {
    for start in (0..segments).map(|segment| segment * each) {
        uploads.add(start..start + each, &singles(start..start + each, value_len));
    }
    uploads
}

/// Offsets 0 to 100 in ten segments of several chunks, and three pages.
fn small() -> Uploads {
    uploaded(Uploads::new(250, 3), 10, 10, 10)
}

#[tokio::test(start_paused = true)]
async fn a_read_from_any_offset_gets_every_later_batch_once() {
    for cache_bytes in [1, 1 << 20] {
        let bed = Bed::with_cache(&small(), cache_bytes);
        for (start, bytes_max) in [(0, 1), (29, 200), (30, MIB), (99, MIB)] {
            assert_eq!(bed.read_to_end(start, bytes_max).await, (start..100).collect::<Vec<_>>());
        }
        assert!(matches!(bed.read(100, 1).await, Err(RemoteError::OutOfRange { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_cold_byte_takes_four_calls_at_most_and_readers_share_them() {
    for (uploads, offset, calls) in
        [(small(), 0, 4), (small(), 95, 3), (uploaded(Uploads::new(MIB, 9), 2, 5, 1), 0, 2)]
    {
        let bed = Bed::new(&uploads);
        let started = Instant::now();
        let (one, other) = tokio::join!(bed.read(offset, 1), bed.read(offset, 1));
        assert_eq!(started.elapsed(), DELAY * calls);
        assert_eq!(one.unwrap(), other.unwrap());
        sleep(Duration::from_secs(1)).await;
        assert_eq!(bed.store.stats(Call::Get).calls, u64::from(calls), "a single read prefetches nothing");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sequential_reader_gets_100_mib_a_second_from_large_and_small_segments() {
    for (segments, each) in [(1, 800), (40, 20), (200, 4)] {
        let bed = Bed::new(&uploaded(Uploads::new(CHUNK_BYTES, PAGE_SEGMENTS), segments, each, 250_000));
        let started = Instant::now();
        assert_eq!(bed.read_to_end(0, MIB).await.len(), 800);
        let rate = bed.pointer.bytes as f64 / MIB as f64 / started.elapsed().as_secs_f64();
        assert!(rate >= 100.0, "{rate} MiB/s from {segments} segments");
        assert!(bed.fetched_per_served() < 1.01, "{}", bed.fetched_per_served());
    }
}

#[tokio::test(start_paused = true)]
async fn more_partitions_than_the_cache_holds_take_turns_and_fetch_nothing_twice() {
    const CACHE_BYTES: u64 = 1 << 20;
    let bed = Bed::with_cache(&small(), CACHE_BYTES);
    let mut readers = Vec::new();
    for number in 0..200 {
        let mut uploads = Uploads::new(17_000, PAGE_SEGMENTS);
        uploads.partition.partition = PartitionId(100 + number);
        let uploads = uploaded(uploads, 2, 8, 4_000);
        bed.add(&uploads);
        readers.push((uploads.partition, uploads.pointer, Offset::ZERO));
    }
    let waiter = LoadWaiter::default();
    let started = Instant::now();
    while !readers.is_empty() {
        for (partition, pointer, offset) in &mut readers {
            let selection = Selection::all(*offset..pointer.end, 1);
            if let Ok(read) = bed.remote.try_read(*partition, pointer, &selection, &waiter) {
                assert_eq!(base_offsets(&read.records), [offset.0]);
                *offset = read.end;
            }
        }
        assert!(bed.remote.stats().cached_bytes <= CACHE_BYTES * 101 / 100);
        readers.retain(|(_, pointer, offset)| *offset < pointer.end);
        waiter.woken().await;
    }
    assert!(bed.fetched_per_served() < 1.05, "{}", bed.fetched_per_served());
    assert!(started.elapsed() < Duration::from_secs(10), "no pin has had to expire");
}

#[tokio::test(start_paused = true)]
async fn records_in_use_hold_their_room_and_abandoned_ones_give_it_up() {
    let bed = Bed::with_cache(&small(), 1);
    let unsent = bed.read(0, 1).await.unwrap();
    let blocked = tokio::time::timeout(Duration::from_secs(60), bed.read(50, 1)).await;
    assert!(blocked.is_err());
    assert_eq!(bed.remote.stats().queued_loads, 1);
    drop(unsent);
    drop(bed.read(50, 1).await.unwrap());
    let started = Instant::now();
    bed.read(70, 1).await.unwrap();
    assert!((3..5).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unsent_range_gives_up_its_room_and_is_fetched_again() {
    let bed = Bed::with_cache(&small(), 1);
    let unsent = bed.read(1, MIB).await.unwrap().range.unwrap().part(3..20);
    let expected = batch(1, &[1], 10)[3..20].to_vec();
    assert_eq!(unsent.cached().unwrap(), expected);
    let started = Instant::now();
    drop(bed.read(50, MIB).await.unwrap());
    assert_eq!(started.elapsed().as_secs(), 5);
    assert_eq!(unsent.cached(), None);

    bed.memory.set_fault(Some(Fault::Refused));
    assert!(unsent.clone().reload().await.is_err());
    bed.memory.set_fault(None);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(unsent.reload().await.unwrap().cached().unwrap(), expected);
}

#[tokio::test(start_paused = true)]
async fn lookups_by_time_take_turns_on_a_few_threads() {
    let Bed { remote, pointer, .. } = Bed::new(&small());
    let others = remote.0.searches.acquire_many(SEARCHES_MAX as u32).await.unwrap();
    let lookup = || remote.offset_for_timestamp(PARTITION, &pointer, Offset::ZERO..pointer.end, Timestamp(7));
    assert!(tokio::time::timeout(Duration::from_secs(60), lookup()).await.is_err());
    drop(others);
    assert_eq!(lookup().await.unwrap().unwrap().offset, Offset(7));
}

#[tokio::test(start_paused = true)]
async fn a_load_outlives_the_request_that_started_it() {
    let bed = Bed::new(&small());
    bed.memory.set_delay(Duration::from_secs(2));
    let mut attempts = 0;
    while tokio::time::timeout(Duration::from_millis(500), bed.read(0, 1)).await.is_err() {
        attempts += 1;
        assert!(attempts < 20);
    }
    assert_eq!(bed.store.stats(Call::Get).calls, 4);
}

#[tokio::test(start_paused = true)]
async fn the_quota_limits_what_is_fetched() {
    let bed = Bed::new(&uploaded(Uploads::new(10_000, 9), 1, 100, 9_900));
    bed.remote.set_quota(Some(100_000));
    let started = Instant::now();
    assert_eq!(bed.read_to_end(0, MIB).await.len(), 100);
    assert!((9..12).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
    let started = Instant::now();
    bed.read_to_end(0, MIB).await;
    assert_eq!(started.elapsed(), Duration::ZERO, "cached records are free");
}

#[tokio::test(start_paused = true)]
async fn a_failing_store_is_asked_seldom_and_is_not_taken_for_damage() {
    let bed = Bed::new(&small());
    bed.memory.set_fault(Some(Fault::Refused));
    let waiter = LoadWaiter::default();
    for _ in 0..6_000 {
        assert!(bed.remote.try_read(PARTITION, &bed.pointer, &bed.selection(0, 1), &waiter).is_err());
        sleep(Duration::from_millis(10)).await;
    }
    assert!(bed.store.stats(Call::Get).calls < 20);
    assert!(!bed.read(0, 1).await.unwrap_err().is_damage());
    assert!(!bed.verify().await.unwrap_err().is_damage());
    bed.memory.set_fault(None);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(bed.read_to_end(0, MIB).await.len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_missing_or_altered_object_is_an_error_for_its_offsets_alone() {
    let uploads = small();
    let key = |segment: usize| PARTITION.key(uploads.entries[segment].segment.name, 0);
    let bed = Bed::new(&uploads);
    assert_eq!(bed.verify().await, Ok(Vec::new()));
    bed.memory.remove(&key(1));
    let mut altered = uploads.objects[&key(3)].to_vec();
    altered[7] ^= 1;
    bed.memory.insert(&key(3), altered.into());
    bed.memory.insert(&key(4), uploads.objects[&key(4)].slice(..100));
    bed.memory.insert(&key(6), uploads.objects[&key(7)].clone());
    let damaged = [10..20, 30..33, 40..50, 60..70];
    for offset in 0..100 {
        match bed.read(offset, 1).await {
            Ok(read) => assert_eq!(read.records, batch(offset, &[offset], 10)),
            Err(error) => assert!(error.is_damage() && damaged.iter().any(|range| range.contains(&offset))),
        }
    }
    assert!(bed.read(30, 1).await.unwrap_err().to_string().contains(&key(3)));
    assert_eq!(bed.verify().await.unwrap(), damaged);
    bed.memory.remove(&key(9));
    assert_eq!(bed.verify().await.unwrap(), [Range { start: 0, end: 100 }], "verification skips the cache");

    bed.add(&uploads);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(bed.read_to_end(0, MIB).await.len(), 100, "the objects are back");
}

#[tokio::test(start_paused = true)]
async fn damage_that_a_lookup_by_time_finds_is_remembered_until_it_is_gone() {
    let uploads = small();
    let key = |segment: usize| PARTITION.key(uploads.entries[segment].segment.name, 0);
    let bed = Bed::new(&uploads);
    let [first, _] = [1, 4].map(|segment| bed.memory.remove(&key(segment)).unwrap());
    for start in [10, 40] {
        let offsets = Offset(start)..bed.pointer.end;
        bed.remote.offset_for_timestamp(PARTITION, &bed.pointer, offsets, Timestamp(0)).await.unwrap_err();
    }
    let damaged = async || Some(bed.remote.recheck(PARTITION, &bed.pointer).await.unwrap()?.0.start);
    assert_eq!(damaged().await, Some(Offset(10)));
    bed.memory.insert(&key(1), first);
    assert_eq!(damaged().await, Some(Offset(40)));
    bed.add(&uploads);
    assert_eq!((damaged().await, bed.remote.suspects().len()), (None, 0));
}

#[tokio::test(start_paused = true)]
async fn a_read_names_the_aborted_transactions_that_overlap_it() {
    let mut uploads = Uploads::new(250, 3);
    uploads.aborted = vec![aborted(2, 95), aborted(41, 43), aborted(44, 46)];
    let bed = Bed::new(&uploaded(uploads, 10, 10, 10));
    for (offset, firsts) in [(1, &[][..]), (2, &[2]), (43, &[2, 41]), (44, &[2, 44]), (95, &[2]), (96, &[])] {
        let read = bed.read(offset, 1).await.unwrap();
        assert_eq!(read.aborted.iter().map(|txn| txn.first_offset.0).collect::<Vec<_>>(), firsts, "{offset}");
    }
}

#[tokio::test(start_paused = true)]
async fn reads_cross_the_gaps_of_compaction_and_hide_its_empty_batches() {
    let mut uploads = Uploads::new(MIB, 3);
    uploads.add(0..10, &[emptied(0), singles(3..4, 1), emptied(4), emptied(5), singles(6..7, 1)].concat());
    uploads.add(10..20, &[]);
    uploads.add(20..30, &[singles(25..26, 1), emptied(27), emptied(28)].concat());
    let bed = Bed::new(&uploads);
    assert_eq!(bed.read_to_end(0, MIB).await, [0, 3, 4, 5, 6, 25, 27, 28]);
    let cases =
        [(0, &[3, 4][..], 5, None), (5, &[6], 7, None), (7, &[25, 27], 28, None), (26, &[], 30, Some(28))];
    for (offset, bases, end, last_empty) in cases {
        let selection = Selection { for_consumer: true, ..bed.selection(offset, MIB) };
        let read = bed.remote.read(PARTITION, &bed.pointer, selection).await.unwrap();
        assert_eq!(base_offsets(&read.records), bases);
        assert_eq!((read.end.0, read.last_empty), (end, last_empty.map(Offset)));
    }
    assert_eq!(bed.verify().await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn lookups_by_time_find_what_a_scan_finds() {
    let mut random = SplitMix64::new(1);
    let times: Vec<i64> = (0..240).map(|_| (random.next_u64() % 1_000) as i64).collect();
    let mut uploads = Uploads::new(200, 2);
    for start in (0..240).step_by(24) {
        let batches =
            (start..start + 24).step_by(3).map(|base| batch(base as i64, &times[base..base + 3], 1));
        uploads.add(start as i64..start as i64 + 24, &batches.collect::<Vec<_>>().concat());
    }
    uploads.retain(from(4));
    let Bed { remote, pointer, .. } = Bed::new(&uploads);
    for start in 0..240 {
        let scan = |end: usize, target: i64| (start.max(4)..end).find(|offset| times[*offset] >= target);
        for (end, target) in [(240, 0), (240, 900), (200, 985), (240, 1_000)] {
            let offsets = Offset(start as i64)..Offset(end as i64);
            let found = remote.offset_for_timestamp(PARTITION, &pointer, offsets, Timestamp(target)).await;
            assert_eq!(found.unwrap().map(|found| found.offset.0 as usize), scan(end, target));
        }
        let max = *times[start.max(4)..].iter().max().unwrap();
        let found =
            remote.max_timestamp_offset(PARTITION, &pointer, Offset(start as i64)).await.unwrap().unwrap();
        assert_eq!((Some(found.offset.0 as usize), found.timestamp.0), (scan(240, max), max), "from {start}");
    }
}

#[tokio::test(start_paused = true)]
async fn retention_and_garbage_read_the_pages_that_they_need() {
    let uploads = small();
    let bed = Bed::new(&uploads);
    assert_eq!(bed.remote.retain(PARTITION, &bed.pointer, from(0)).await, Ok(None));
    assert_eq!(bed.store.stats(Call::Get).calls, 0);
    let next = bed.remote.retain(PARTITION, &bed.pointer, from(45)).await.unwrap().unwrap();
    assert_eq!(bed.remote.segments(PARTITION, &next).await.unwrap(), uploads.entries[4..]);
    let mut keys: Vec<String> = uploads.objects.keys().cloned().collect();
    keys.push(format!("{PARTITION}/notes.txt"));
    assert_eq!(bed.remote.dead_keys(PARTITION, &next, keys.clone()).await.unwrap(), keys[..4]);
}

#[tokio::test(start_paused = true)]
async fn a_manifest_of_many_pages_is_read_in_two_calls_or_remembered() {
    let mut uploads = uploaded(Uploads::new(MIB, 1), 500, 1, 1);
    let trailer = uploads.add(500..501, &singles(500..501, 1));
    let newest = uploads.pointer.newest.unwrap();
    let bed = Bed::new(&uploads);
    assert_eq!(*bed.remote.manifest(PARTITION, newest).await.unwrap(), trailer.manifest);
    assert_eq!(bed.store.stats(Call::Get).calls, 2);
    assert_eq!(bed.remote.trailer(PARTITION, newest).await.unwrap(), trailer);
    let bed = Bed::new(&uploads);
    bed.remote.remember(PARTITION, &trailer);
    assert_eq!(*bed.remote.manifest(PARTITION, newest).await.unwrap(), trailer.manifest);
    assert_eq!(bed.store.stats(Call::Get).calls, 0);
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_reads_each_object_of_its_offsets_once_and_never_the_cache() {
    let uploads = uploaded(Uploads::new(CHUNK_BYTES, 2), 5, 10, 10);
    let bed = Bed::new(&uploads);
    let confirm = |offsets: Range<i64>| {
        bed.remote.confirm(PARTITION, &bed.pointer, Offset(offsets.start)..Offset(offsets.end))
    };
    confirm(40..50).await.unwrap();
    assert_eq!(bed.store.stats(Call::Get).calls, 1);
    assert_eq!(bed.read_to_end(0, MIB).await.len(), 50);
    confirm(0..50).await.unwrap();
    assert!(matches!(confirm(0..51).await, Err(RemoteError::OutOfRange { .. })));
    let keys: Vec<_> = bed.memory.objects().into_keys().collect();
    let mut altered = bed.memory.objects()[&keys[2]].to_vec();
    altered[70] ^= 1;
    bed.memory.insert(&keys[2], altered.into());
    assert_eq!(bed.verify().await.unwrap().len(), 1);
    assert!(confirm(25..50).await.unwrap_err().is_damage(), "the damage is known");
    bed.memory.remove(&keys[2]);
    confirm(0..20).await.unwrap();
    confirm(30..50).await.unwrap();
    assert!(confirm(0..21).await.unwrap_err().is_damage());
    // Without the newest manifest no object can be found.
    bed.memory.remove(&keys[4]);
    assert!(confirm(0..0).await.unwrap_err().is_damage());
}
