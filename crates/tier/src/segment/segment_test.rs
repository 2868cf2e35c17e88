//! Tests of the format of remote segments, and the fixtures that the tests of reads share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::AbortedTxn;
use klamm_record::{BatchBuilder, Batches, Compression, NewRecord, RecordBatch, empty_batch};
use klamm_types::{
    LeaderEpoch, Offset, PartitionId, ProducerId, SegmentName, SplitMix64, TierPointer, Timestamp, TopicId,
};

use super::*;

pub(crate) const PARTITION: PartitionKey =
    PartitionKey { topic: TopicId([7; 16]), partition: PartitionId(1) };
const NOW: Timestamp = Timestamp(5_000_000);

/// A batch with a record for each timestamp.
pub(crate) fn batch(base: i64, timestamps: &[i64], value_len: usize) -> Vec<u8> {
    let mut builder =
        BatchBuilder::new(Compression::NONE).base_offset(Offset(base)).leader_epoch(LeaderEpoch(3));
    let value = vec![base as u8; value_len];
    for timestamp in timestamps {
        builder.append(&NewRecord::new(Timestamp(*timestamp), None, Some(&value))).unwrap();
    }
    builder.build().unwrap()
}

/// A batch whose only record compaction has removed.
pub(crate) fn emptied(base: i64) -> Vec<u8> {
    empty_batch(&RecordBatch::parse(&batch(base, &[NOW.0], 1)).unwrap(), true).to_vec()
}

/// A batch of one record for each offset, with the offset as its timestamp.
pub(crate) fn singles(offsets: Range<i64>, value_len: usize) -> Vec<u8> {
    offsets.map(|offset| batch(offset, &[offset], value_len)).collect::<Vec<_>>().concat()
}

pub(crate) fn base_offsets(bytes: &[u8]) -> Vec<i64> {
    Batches::new(bytes).map(|batch| batch.unwrap().base_offset().0).collect()
}

pub(crate) fn aborted(first: i64, last: i64) -> AbortedTxn {
    AbortedTxn {
        producer_id: ProducerId(first),
        first_offset: Offset(first),
        last_offset: Offset(last),
        last_stable_offset: Offset(last + 1),
    }
}

/// A partition's uploads, with a map as the store.
pub(crate) struct Uploads {
    pub(crate) partition: PartitionKey,
    pub(crate) pointer: TierPointer,
    pub(crate) objects: BTreeMap<String, Bytes>,
    pub(crate) aborted: Vec<AbortedTxn>,
    /// Every segment that was ever uploaded.
    pub(crate) entries: Vec<SegmentEntry>,
    sizes: (usize, usize),
    manifests: Pages,
}

impl Uploads {
    pub(crate) fn new(chunk_bytes: usize, page_segments: usize) -> Self {
        Self {
            partition: PARTITION,
            pointer: TierPointer::EMPTY,
            objects: BTreeMap::new(),
            aborted: Vec::new(),
            entries: Vec::new(),
            sizes: (chunk_bytes, page_segments),
            manifests: Pages::new(),
        }
    }

    pub(crate) fn add(&mut self, offsets: Range<i64>, batches: &[u8]) -> Trailer {
        self.try_add(offsets, batches).unwrap()
    }

    fn try_add(&mut self, offsets: Range<i64>, batches: &[u8]) -> Result<Trailer, FormatError> {
        let name =
            SegmentName { sequence: self.pointer.sequence + 1, leader_epoch: LeaderEpoch(3), nonce: 99 };
        let writer = SegmentWriter::new(self.partition, name, Offset(offsets.start));
        let mut writer = writer.with_sizes(self.sizes.0, self.sizes.1);
        let pieces = writer.push(batches)?;
        let end = SegmentEnd {
            end: Offset(offsets.end),
            last_epoch: LeaderEpoch(3),
            aborted: self.aborted.clone(),
            state: Bytes::from_static(b"producers"),
            now: NOW,
        };
        let written = writer.finish(end, Some((&self.pointer, &self.manifest())))?;
        self.objects.extend(pieces.into_iter().chain(written.pieces).map(|piece| (piece.key, piece.bytes)));
        self.pointer = written.pointer;
        self.entries.extend(written.trailer.manifest.recent.last());
        self.manifests.insert(name, Arc::new(written.trailer.manifest.clone()));
        Ok(written.trailer)
    }

    fn manifest(&self) -> Arc<Manifest> {
        self.pointer.newest.map_or_else(Arc::default, |newest| Arc::clone(&self.manifests[&newest.name]))
    }

    fn bytes(&self, name: SegmentName, bytes: Range<u64>) -> Bytes {
        let part = |range: PieceRange| {
            self.objects[&range.key].slice(range.bytes.start as usize..range.bytes.end as usize)
        };
        self.partition.locate(name, bytes).into_iter().map(part).collect::<Vec<_>>().concat().into()
    }

    fn chunk(&self, trailer: &Trailer, number: usize) -> Chunk {
        let name = trailer.manifest.recent.last().unwrap().segment.name;
        Chunk::decode(&trailer.index, number, self.bytes(name, trailer.index.chunks[number].bytes())).unwrap()
    }

    /// Gives `compute` only the pages of segments that are kept, since the others may be deleted.
    fn with_pages<T>(&self, compute: impl Fn(&Manifest, &Pages) -> Result<T, PageNeeded>) -> T {
        let mut pages = Pages::new();
        loop {
            let page = match compute(&self.manifest(), &pages) {
                Ok(result) => return result,
                Err(PageNeeded(page)) => page,
            };
            assert!(self.kept().iter().any(|entry| entry.segment == page), "{page:?} is dead");
            pages.insert(page.name, Arc::clone(&self.manifests[&page.name]));
        }
    }

    fn kept(&self) -> Vec<SegmentEntry> {
        self.entries.iter().filter(|entry| entry.end > self.pointer.start).copied().collect()
    }

    pub(crate) fn retain(&mut self, retention: Retention) {
        let next = self.with_pages(|manifest, pages| manifest.retain(&self.pointer, retention, pages));
        assert!(next.is_none() || retention.may_change(&self.pointer));
        self.pointer = next.unwrap_or(self.pointer);
    }
}

pub(crate) fn from(log_start: i64) -> Retention {
    Retention { log_start: Offset(log_start), expired_before: None, excess_bytes: 0 }
}

#[test]
fn only_our_own_keys_are_parsed() {
    let name = SegmentName { sequence: 12, leader_epoch: LeaderEpoch(3), nonce: 0xab };
    let key = PARTITION.key(name, 2);
    assert_eq!(key, "BwcHBwcHBwcHBwcHBwcHBw/1/000000000012-3-00000000000000ab.2");
    assert_eq!(PartitionKey::parse(&key), Some((PARTITION, name, 2)));
    for other in
        [format!("{key}.tmp"), key.replace("/1/", "/01/"), key.replace("ab", "AB"), "owner/1".to_owned()]
    {
        assert_eq!(PartitionKey::parse(&other), None, "{other}");
    }
}

#[test]
fn a_large_segment_is_cut_into_pieces_and_chunks_of_whole_batches() {
    let batches = [singles(0..20, 700_000), singles(20..21, 3 << 20), singles(21..22, 10)].concat();
    let mut uploads = Uploads::new(CHUNK_BYTES, PAGE_SEGMENTS);
    let trailer = uploads.add(0..22, &batches);
    let segment = uploads.pointer.newest.unwrap();
    let lens: Vec<u64> = uploads.objects.values().map(|bytes| bytes.len() as u64).collect();
    assert_eq!(lens, [PIECE_BYTES, Trailer::bytes(segment).end - PIECE_BYTES]);
    let stored = uploads.bytes(segment.name, Trailer::bytes(segment));
    assert_eq!(Trailer::decode(PARTITION, segment, &stored).unwrap(), trailer);
    let ends: Vec<i64> = trailer.index.chunks.iter().map(|chunk| chunk.end.0).collect();
    assert_eq!(ends, [2, 4, 6, 8, 10, 12, 14, 16, 18, 20, 21, 22]);
    let chunks: Vec<_> =
        (0..ends.len()).map(|number| uploads.chunk(&trailer, number).bytes().to_vec()).collect();
    assert!(chunks.concat() == batches);
}

#[test]
fn every_changed_or_missing_byte_of_a_segment_is_noticed() {
    let mut uploads = Uploads::new(200, 4);
    uploads.aborted = vec![aborted(1, 9)];
    uploads.add(0..4, &singles(0..4, 8));
    let segment = uploads.pointer.newest.unwrap();
    let check = |partition, bytes: &[u8]| {
        let trailer =
            Trailer::decode(partition, segment, bytes.get(segment.batches_len as usize..).unwrap_or(&[]))?;
        trailer.index.chunks.iter().enumerate().try_for_each(|(number, chunk)| {
            let bytes = Bytes::copy_from_slice(&bytes[chunk.position as usize..][..chunk.len as usize]);
            Chunk::decode(&trailer.index, number, bytes).map(drop)
        })
    };
    let stored = uploads.objects.values().next().unwrap().to_vec();
    assert_eq!(check(PARTITION, &stored), Ok(()));
    assert!(check(PartitionKey::new(PARTITION.topic, PartitionId(2)), &stored).is_err(), "another key");
    for position in 0..stored.len() {
        let mut changed = stored.clone();
        changed[position] ^= 1 << (position % 8);
        assert!(check(PARTITION, &changed).is_err(), "byte {position}");
        assert!(check(PARTITION, &stored[..position]).is_err(), "{position} bytes");
    }
}

#[test]
fn the_stored_bytes_do_not_change_without_a_new_version() {
    let mut uploads = Uploads::new(200, 1);
    uploads.aborted = vec![aborted(1, 9)];
    uploads.add(0..4, &singles(0..4, 8));
    uploads.add(4..8, &singles(4..8, 8));
    let stored = uploads.objects.values().last().unwrap();
    assert_eq!((stored.len(), crc32c::crc32c(stored)), (583, 569_884_955));
}

#[test]
fn batches_that_do_not_fit_their_range_are_refused() {
    let whole = singles(5..7, 1);
    let cases: [(Range<i64>, Vec<u8>); 6] = [
        (5..9, singles(4..6, 1)),
        (5..9, [singles(5..7, 1), singles(6..7, 1)].concat()),
        (5..6, whole.clone()),
        (5..5, Vec::new()),
        (5..7, whole[..whole.len() - 1].to_vec()),
        (4..7, singles(4..7, 1)),
    ];
    for (offsets, batches) in cases {
        let mut uploads = Uploads::new(200, 4);
        uploads.add(0..5, &singles(0..5, 1));
        assert!(uploads.try_add(offsets.clone(), &batches).is_err(), "{offsets:?}");
    }
}

#[test]
fn a_segment_above_the_end_begins_anew_even_inside_a_batch() {
    let mut uploads = Uploads::new(200, 4);
    uploads.add(0..5, &singles(0..5, 1));
    let batches = batch(7, &[1, 2, 3], 1);
    let trailer = uploads.add(8..10, &batches);
    assert_eq!(trailer.manifest.recent.len(), 1);
    assert_eq!((uploads.pointer.start, uploads.pointer.bytes), (Offset(8), batches.len() as u64));
}

#[test]
fn a_selection_has_whole_batches_within_its_limits() {
    let mut uploads = Uploads::new(CHUNK_BYTES, 4);
    let size = batch(0, &[0], 5_000).len();
    let trailer = uploads.add(0..20, &singles(0..20, 5_000));
    let chunk = uploads.chunk(&trailer, 0);
    let cases = [
        (0..20, 2 * size + 1, false, 0..2),
        (9..20, 1, true, 9..10),
        (9..20, size - 1, false, 9..9),
        (17..19, usize::MAX, false, 17..19),
    ];
    for (offsets, bytes_max, at_least_one, expected) in cases {
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        let selected = chunk.select(&Selection { offsets, bytes_max, at_least_one, for_consumer: true });
        let bytes = expected.start * size..expected.end * size;
        assert_eq!(selected, ChunkSlice::Batches { bytes, end: Offset(expected.end as i64) });
    }
}

/// What retention leaves of a plain list of segments.
fn expected_start(kept: &[SegmentEntry], pointer: &TierPointer, mut retention: Retention) -> Offset {
    let mut start = pointer.start;
    for entry in kept {
        let len = entry.segment.batches_len;
        let is_expired = retention.expired_before.is_some_and(|limit| entry.retention_timestamp() < limit);
        if entry.end > retention.log_start && !is_expired && len > retention.excess_bytes {
            break;
        }
        retention.excess_bytes = retention.excess_bytes.saturating_sub(len);
        start = entry.end;
    }
    start.max(retention.log_start).min(pointer.end)
}

#[test]
fn pages_give_the_same_answers_as_a_plain_list() {
    for seed in 0..40 {
        let mut random = SplitMix64::new(seed);
        let mut below = |bound: i64| (random.next_u64() % bound as u64) as i64;
        let mut uploads = Uploads::new(200, 1 + seed as usize % 4);
        for step in 0..80 {
            let before = uploads.pointer;
            if below(6) > 0 {
                let timestamp = if below(20) == 0 { -1 } else { step * 10 + below(100) };
                let batches = batch(before.end.0, &[timestamp; 3], below(50) as usize);
                uploads.add(before.end.0..before.end.0 + 3, &batches);
            } else {
                let retention = Retention {
                    log_start: Offset(before.start.0 + below(2) * below(20)),
                    expired_before: (below(2) == 0).then_some(Timestamp(step * 10 - 150)),
                    excess_bytes: (below(2) * below(1_000)) as u64,
                };
                let expected = expected_start(&uploads.kept(), &before, retention);
                uploads.retain(retention);
                assert_eq!(uploads.pointer.start, expected, "seed {seed}, step {step}");
            }
            check_against_list(&uploads);
        }
    }
}

fn check_against_list(uploads: &Uploads) {
    let pointer = uploads.pointer;
    let kept = uploads.kept();
    assert!(pointer.is_valid(), "{pointer:?}");
    assert_eq!(uploads.with_pages(|manifest, pages| manifest.segments(pointer.start, pages)), kept);
    assert_eq!(pointer.bytes, kept.iter().map(|entry| entry.segment.batches_len).sum::<u64>());
    assert_eq!(
        pointer.oldest_timestamp,
        kept.first().map_or(Timestamp::NONE, SegmentEntry::retention_timestamp)
    );
    assert_eq!(
        pointer.max_timestamp,
        kept.iter().map(|entry| entry.max_timestamp).fold(Timestamp::NONE, Ord::max)
    );
    let is_dead = |name| uploads.with_pages(|manifest, pages| manifest.is_dead(&pointer, name, pages));
    for entry in &uploads.entries {
        let name = entry.segment.name;
        assert_eq!(is_dead(name), entry.end <= pointer.start);
        assert!(is_dead(SegmentName { nonce: 1, ..name }), "a deposed leader's upload");
    }
    assert!(!is_dead(SegmentName { sequence: pointer.sequence + 1, leader_epoch: LeaderEpoch(0), nonce: 1 }));
    for entry in kept {
        let last = entry.end.plus(-1);
        assert_eq!(uploads.with_pages(|manifest, pages| manifest.find(last, pages)), Some(entry));
    }
}
