//! The file `segment-list`: which files a log must have. Without it, a lost file looks like one that
//! retention or compaction has removed.
//!
//! ```text
//!   version 0
//!   owner 2596069104                      a checksum of the topic's id and the partition's index
//!   start 0                               the base offset of the first segment
//!   trimmed 0                             the segments below this offset were left to the object store
//!   segment 0 929 1048311 1700000000 928  a flushed, sealed segment: base, end, bytes, largest timestamp, its offset
//!   first 0 0 1985229328                  the fingerprint of a sealed segment: base, offset, checksum
//!   gaps 0 2882400001                     a sealed segment with gaps: base, the checksum of its offset index
//!   dated 0                               a sealed segment whose largest timestamp comes from its batches
//!   doubtful 929                          a segment whose time index may have lost entries
//!   aborted 0 2 3735928559                a transaction index: base, number of entries, their checksum
//!   damaged 100 120                       offsets that await repair
//!   incomplete 90                         the producer state after this offset was replayed across damage
//!   removed 800                           compaction has removed tombstones or markers below this offset
//!   kept 1700000000 -1                    of the tombstones and markers that compaction has kept: when the last
//!                                         expires, and the first expired one; -1 for none
//!   outdated 700                          the files are older than a compaction up to this offset
//!   sparse 1                              segments that begin below this offset were copied with gaps
//!   checksum 305419896
//! ```

mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::path::Path;

use klamm_types::{Offset, PartitionId, Timestamp, TopicId};

use crate::cleanup::compaction::KeptTombstones;
use crate::disk::fs::{LogFs, read_file};
use crate::error::{Describe as _, LogError};
use crate::read::offsets::DamagedRange;
use crate::segment::MaxTimestamp;
use crate::segment::fingerprint::Fingerprint;
use crate::segment::txn_digest::TxnDigest;

/// The name of the file in a partition's directory.
pub(crate) const SEGMENT_LIST_FILE: &str = "segment-list";

const FILE_BYTES_MAX: u64 = 256 << 20;
const FIRST_LINE: &str = "version 0";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct SegmentList {
    pub(crate) owner: Option<u32>,
    pub(crate) start: Offset,
    pub(crate) trimmed_end: Offset,
    pub(crate) sealed: Vec<SealedSegment>,
    pub(crate) fingerprints: BTreeMap<Offset, Fingerprint>,
    pub(crate) gaps: BTreeMap<Offset, u32>,
    pub(crate) dated: BTreeSet<Offset>,
    pub(crate) doubtful: BTreeSet<Offset>,
    pub(crate) aborted: Vec<(Offset, TxnDigest)>,
    pub(crate) damage: Vec<DamagedRange>,
    pub(crate) incomplete_from: Option<Offset>,
    pub(crate) removed_end: Offset,
    pub(crate) kept: Option<KeptTombstones>,
    pub(crate) outdated_end: Offset,
    pub(crate) sparse_end: Offset,
}

/// What the log knows to be in its file `segment-list`.
#[derive(Debug, Default)]
pub(crate) struct StoredList {
    /// The list as it was last written; `None` if there is no valid file, as in most logs of a large node.
    pub(crate) content: Option<Box<SegmentList>>,
    /// Whether `partition.metadata` says that the log has a list.
    pub(crate) is_expected: bool,
}

impl StoredList {
    fn is_current(&self, list: &SegmentList) -> bool {
        match &self.content {
            Some(content) => **content == *list,
            // Most logs of a large node have one segment and need no file.
            None => !self.is_expected && *list == SegmentList { owner: list.owner, ..SegmentList::default() },
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SealedSegment {
    pub(crate) base_offset: Offset,
    /// The base offset of the next segment.
    pub(crate) end: Offset,
    pub(crate) size: u64,
    pub(crate) max_timestamp: MaxTimestamp,
}

impl SegmentList {
    /// Reads the list of the partition in `dir`; `None` if there is none.
    pub(crate) fn read(fs: &dyn LogFs, dir: &Path) -> Result<Option<Self>, LogError> {
        let path = dir.join(SEGMENT_LIST_FILE);
        let bytes = match read_file(fs, &path, FILE_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.describe("read", &path)?,
        };
        match str::from_utf8(&bytes).ok().and_then(Self::parse) {
            Some(list) => Ok(Some(list)),
            None => Err(LogError::Damaged { path, reason: "its checksum or a line is wrong".to_owned() }),
        }
    }

    pub(crate) fn owner_of(topic_id: Option<TopicId>, partition: PartitionId) -> Option<u32> {
        topic_id.map(|id| crc32c::crc32c_append(crc32c::crc32c(&id.0), &partition.0.to_be_bytes()))
    }

    /// Everything below this offset was flushed.
    pub(crate) fn flushed_end(&self) -> Offset {
        self.sealed.last().map_or(Offset::ZERO, |last| last.end)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (body, checksum) = text.rsplit_once("checksum ")?;
        let mut lines = body.lines();
        if checksum.trim_end().parse() != Ok(crc32c::crc32c(body.as_bytes())) || lines.next()? != FIRST_LINE {
            return None;
        }
        let mut list = Self::default();
        for line in lines {
            let (kind, fields) = line.split_once(' ')?;
            let fields: Vec<i64> = fields.split(' ').map(str::parse).collect::<Result<_, _>>().ok()?;
            match (kind, &fields[..]) {
                ("owner", &[owner]) => list.owner = Some(owner.try_into().ok()?),
                ("start", &[start]) => list.start = Offset(start),
                ("trimmed", &[end]) => list.trimmed_end = Offset(end),
                ("segment", &[base, end, size, timestamp, offset]) => list.sealed.push(SealedSegment {
                    base_offset: Offset(base),
                    end: Offset(end),
                    size: size.try_into().ok()?,
                    max_timestamp: MaxTimestamp { timestamp: Timestamp(timestamp), offset: Offset(offset) },
                }),
                ("first", &[base, offset, crc]) => {
                    let first = Fingerprint { offset: Offset(offset), crc: crc.try_into().ok()? };
                    list.fingerprints.insert(Offset(base), first);
                }
                ("gaps", &[base, checksum]) => _ = list.gaps.insert(Offset(base), checksum.try_into().ok()?),
                ("dated", &[base]) => _ = list.dated.insert(Offset(base)),
                ("doubtful", &[base]) => _ = list.doubtful.insert(Offset(base)),
                ("aborted", &[base, count, checksum]) => {
                    let digest =
                        TxnDigest { count: count.try_into().ok()?, checksum: checksum.try_into().ok()? };
                    list.aborted.push((Offset(base), digest));
                }
                ("damaged", &[start, end]) => {
                    list.damage.push(DamagedRange { start: Offset(start), end: Offset(end) });
                }
                ("incomplete", &[from]) => list.incomplete_from = Some(Offset(from)),
                ("removed", &[end]) => list.removed_end = Offset(end),
                ("kept", &[horizon, first]) => {
                    let last_horizon = (horizon >= 0).then_some(Timestamp(horizon));
                    let first_retained = (first >= 0).then_some(Offset(first));
                    list.kept = Some(KeptTombstones { last_horizon, first_retained });
                }
                ("outdated", &[end]) => list.outdated_end = Offset(end),
                ("sparse", &[end]) => list.sparse_end = Offset(end),
                // A later version may add kinds of lines.
                _ => {}
            }
        }
        Some(list)
    }

    pub(crate) fn render(&self) -> String {
        let owner = self.owner.map(|owner| format!("owner {owner}\n")).unwrap_or_default();
        let mut text = format!("{FIRST_LINE}\n{owner}start {}\n", self.start);
        let mut line = |line: std::fmt::Arguments<'_>| writeln!(text, "{line}").expect("a string can grow");
        if self.trimmed_end > Offset::ZERO {
            line(format_args!("trimmed {}", self.trimmed_end));
        }
        for SealedSegment { base_offset, end, size, max_timestamp: max } in &self.sealed {
            line(format_args!("segment {base_offset} {end} {size} {} {}", max.timestamp.0, max.offset));
        }
        for (base_offset, Fingerprint { offset, crc }) in &self.fingerprints {
            line(format_args!("first {base_offset} {offset} {crc}"));
        }
        for (base_offset, checksum) in &self.gaps {
            line(format_args!("gaps {base_offset} {checksum}"));
        }
        self.dated.iter().for_each(|base_offset| line(format_args!("dated {base_offset}")));
        self.doubtful.iter().for_each(|base_offset| line(format_args!("doubtful {base_offset}")));
        for (base_offset, TxnDigest { count, checksum }) in &self.aborted {
            line(format_args!("aborted {base_offset} {count} {checksum}"));
        }
        for DamagedRange { start, end } in &self.damage {
            line(format_args!("damaged {start} {end}"));
        }
        if let Some(from) = self.incomplete_from {
            line(format_args!("incomplete {from}"));
        }
        if self.removed_end > Offset::ZERO {
            line(format_args!("removed {}", self.removed_end));
        }
        if let Some(KeptTombstones { last_horizon, first_retained }) = self.kept {
            let horizon = last_horizon.map_or(-1, |horizon| horizon.0.max(0));
            line(format_args!("kept {horizon} {}", first_retained.map_or(-1, |first| first.0)));
        }
        if self.outdated_end > Offset::ZERO {
            line(format_args!("outdated {}", self.outdated_end));
        }
        if self.sparse_end > Offset::ZERO {
            line(format_args!("sparse {}", self.sparse_end));
        }
        format!("{text}checksum {}\n", crc32c::crc32c(text.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_read_as_written_or_not_at_all() {
        let list = SegmentList {
            owner: Some(u32::MAX),
            start: Offset(5),
            trimmed_end: Offset(5),
            sealed: vec![SealedSegment {
                base_offset: Offset(5),
                end: Offset(9),
                size: 300,
                max_timestamp: MaxTimestamp::NONE,
            }],
            fingerprints: BTreeMap::from([(Offset(5), Fingerprint { offset: Offset(6), crc: u32::MAX })]),
            gaps: BTreeMap::from([(Offset(5), u32::MAX)]),
            aborted: vec![(Offset(5), TxnDigest { count: 2, checksum: u32::MAX })],
            damage: vec![DamagedRange { start: Offset(6), end: Offset(7) }],
            incomplete_from: Some(Offset(5)),
            removed_end: Offset(8),
            dated: BTreeSet::from([Offset(5)]),
            doubtful: BTreeSet::from([Offset(9)]),
            kept: Some(KeptTombstones { last_horizon: Some(Timestamp(7)), first_retained: None }),
            outdated_end: Offset(9),
            sparse_end: Offset(6),
        };
        let text = list.render();
        assert_eq!(SegmentList::parse(&text).as_ref(), Some(&list));
        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let read = str::from_utf8(&bytes).ok().and_then(SegmentList::parse);
            assert!(read.is_none_or(|read| read == list), "bit {bit}");
        }
    }
}
