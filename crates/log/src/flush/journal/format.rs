//! The format of the journal, the file that holds copies of small appends until their segments are synced. A
//! reset empties it by writing a header with a new salt. All numbers are big-endian.
//!
//! ```text
//! file    header (512 bytes), frames
//! header  magic (8), version (2), salt (8), CRC-32C of these (4), laps in version 2, zeros
//! laps    start of the current lap (8); salt (8), start (8) and end (8) of the previous one, or zeros;
//!         CRC-32C of the header up to here (4)
//! frame   salt (8), CRC-32C (4), length of the entries (4), entries
//! entry   length of the name (2), name of the partition's directory, base offset of the segment (8),
//!         position in the segment (8), length of the bytes (4), bytes
//! ```
//!
//! A frame is one write, and is synced before the next one begins. Its checksum covers its position in the
//! file, its length and its entries.
//!
//! The header has version 1 while the frames begin right after it, and there is no previous lap.

use std::io::Write as _;

use klamm_types::{Offset, TopicPartition};
use uuid::Uuid;

use crate::segment::scan::flipped_bit;

/// A power cut tears a write only between sectors of this size.
const SECTOR_LEN: usize = 512;
/// A whole sector, so that a torn frame cannot damage the header.
pub(super) const HEADER_LEN: u64 = SECTOR_LEN as u64;
const MAGIC: &[u8; 8] = b"KLAMMJNL";
const VERSION_WITHOUT_LAPS: u16 = 1;
const VERSION_WITH_LAPS: u16 = 2;
const FRAME_HEADER_LEN: usize = 16;
/// A wrong bit counts as damage only if the frame has at least this many bytes in that bit's sector. With
/// fewer, the write may be torn, and the sector's old bytes may differ from the new ones in one bit by
/// chance.
const DISTINCT_LEN: usize = 16;

/// Marks the frames of one lap. It is random, because older frames contain records, and a producer
/// could otherwise send a record that looks like a future frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Salt([u8; 8]);

impl Salt {
    pub(super) fn random() -> Self {
        let (high, low) = Uuid::new_v4().as_u64_pair();
        Self((high ^ low).to_be_bytes())
    }

    /// The positions in `file` from `from` on at which a frame may start.
    pub(super) fn positions_in(self, file: &[u8], from: usize) -> impl Iterator<Item = usize> {
        let windows = file.windows(self.0.len()).enumerate().skip(from);
        windows.filter(move |(_, window)| *window == self.0).map(|(position, _)| position)
    }
}

/// Frames with one salt, which follow each other in the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Lap {
    pub(super) salt: Salt,
    pub(super) start: u64,
    pub(super) end: u64,
}

/// The frames that a replay needs. [`ring`](super::ring) shows their places.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Laps {
    /// The header does not have its end.
    pub(super) current: Lap,
    pub(super) previous: Option<Lap>,
}

/// Why a header cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HeaderError {
    Invalid,
    UnknownVersion(u16),
}

pub(super) fn header(laps: &Laps) -> Vec<u8> {
    let Laps { current, previous } = laps;
    let has_laps = current.start > HEADER_LEN || previous.is_some();
    let version = if has_laps { VERSION_WITH_LAPS } else { VERSION_WITHOUT_LAPS };
    let mut bytes = [MAGIC.as_slice(), &version.to_be_bytes(), &current.salt.0].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    if has_laps {
        let previous = previous.unwrap_or(Lap { salt: Salt([0; 8]), start: 0, end: 0 });
        bytes.extend(current.start.to_be_bytes());
        bytes.extend(previous.salt.0);
        bytes.extend(previous.start.to_be_bytes());
        bytes.extend(previous.end.to_be_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    }
    bytes.resize(HEADER_LEN as usize, 0);
    bytes
}

/// In the result, the current lap ends where it starts.
pub(super) fn parse_header(file: &[u8]) -> Result<Laps, HeaderError> {
    let mut rest = file;
    let check = |rest: &mut &[u8]| {
        let crc = crc32c::crc32c(&file[..file.len() - rest.len()]);
        (take(rest)? == crc.to_be_bytes()).then_some(())
    };
    let parse_start = |rest: &mut &[u8]| {
        take(rest).filter(|magic| magic == MAGIC)?;
        let fields = (u16::from_be_bytes(take(rest)?), Salt(take(rest)?));
        check(rest).map(|()| fields)
    };
    let (version, salt) = parse_start(&mut rest).ok_or(HeaderError::Invalid)?;
    let starting_at = |start: u64| Lap { salt, start, end: start };
    let parse_laps = |rest: &mut &[u8]| {
        let current = starting_at(u64::from_be_bytes(take(rest)?));
        let previous = Lap {
            salt: Salt(take(rest)?),
            start: u64::from_be_bytes(take(rest)?),
            end: u64::from_be_bytes(take(rest)?),
        };
        check(rest).map(|()| Laps { current, previous: Some(previous).filter(|lap| lap.end > 0) })
    };
    match version {
        VERSION_WITHOUT_LAPS => Ok(Laps { current: starting_at(HEADER_LEN), previous: None }),
        VERSION_WITH_LAPS => parse_laps(&mut rest).ok_or(HeaderError::Invalid),
        unknown => Err(HeaderError::UnknownVersion(unknown)),
    }
}

/// Where the bytes of an entry belong.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) partition: TopicPartition,
    pub(crate) base_offset: Offset,
    pub(crate) position: u64,
}

/// A frame that is being built. Its buffer can be reused.
#[derive(Debug, Default)]
pub(crate) struct Frame(Vec<u8>);

impl Frame {
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn len(&self) -> u64 {
        self.0.len() as u64
    }

    /// Adds an entry of `len` bytes, which `fill` provides. If it fails, the frame is unchanged.
    pub(crate) fn add<E>(
        &mut self,
        entry: &Entry,
        len: u32,
        fill: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.0.len().max(FRAME_HEADER_LEN);
        self.0.resize(start + 2, 0);
        write!(self.0, "{}", entry.partition).expect("a vector accepts all bytes");
        let name_len = (self.0.len() - start - 2) as u16;
        self.0[start..start + 2].copy_from_slice(&name_len.to_be_bytes());
        self.0.extend(entry.base_offset.0.to_be_bytes());
        self.0.extend(entry.position.to_be_bytes());
        self.0.extend(len.to_be_bytes());
        let bytes_start = self.0.len();
        self.0.resize(bytes_start + len as usize, 0);
        fill(&mut self.0[bytes_start..]).inspect_err(|_| self.0.truncate(start))
    }

    /// The bytes to write at `position`. The frame must have an entry.
    pub(super) fn finish(&mut self, salt: Salt, position: u64) -> &[u8] {
        let len = (self.0.len() - FRAME_HEADER_LEN) as u32;
        self.0[..8].copy_from_slice(&salt.0);
        self.0[12..FRAME_HEADER_LEN].copy_from_slice(&len.to_be_bytes());
        let crc = frame_crc(position, &self.0[12..]);
        self.0[8..12].copy_from_slice(&crc.to_be_bytes());
        &self.0
    }
}

fn frame_crc(position: u64, length_and_entries: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&position.to_be_bytes()), length_and_entries)
}

/// A frame that was read.
#[derive(Debug)]
pub(super) struct ParsedFrame<'a> {
    pub(super) entries: Vec<(Entry, &'a [u8])>,
    /// The position of the next frame.
    pub(super) end: usize,
}

/// The frame at `position`; `None` if there is no valid one.
pub(super) fn parse_frame(file: &[u8], position: usize, salt: Salt) -> Option<ParsedFrame<'_>> {
    let mut rest = file.get(position..)?;
    let (found, crc, len) = (take(&mut rest)?, take(&mut rest)?, take(&mut rest)?);
    let mut rest = rest.get(..u32::from_be_bytes(len) as usize).filter(|_| found == salt.0)?;
    let end = position + FRAME_HEADER_LEN + rest.len();
    if frame_crc(position as u64, &file[position + 12..end]) != u32::from_be_bytes(crc) {
        return None;
    }
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let name_len = usize::from(u16::from_be_bytes(take(&mut rest)?));
        let partition = TopicPartition::parse_dir_name(str::from_utf8(rest.split_off(..name_len)?).ok()?)?;
        let base_offset = Offset(i64::from_be_bytes(take(&mut rest)?));
        let position = u64::from_be_bytes(take(&mut rest)?);
        let len = u32::from_be_bytes(take(&mut rest)?) as usize;
        entries.push((Entry { partition, base_offset, position }, rest.split_off(..len)?));
    }
    Some(ParsedFrame { entries, end })
}

/// Whether a frame at `position` is valid except for one bit. Such a frame was not torn: that leaves whole
/// sectors with their former bytes.
pub(super) fn has_flipped_bit(file: &[u8], position: usize, salt: Salt) -> bool {
    find_flipped_byte(file, position, salt).is_some_and(|(byte, end)| {
        let sector = byte - byte % SECTOR_LEN;
        end.min(sector + SECTOR_LEN) - position.max(sector) >= DISTINCT_LEN
    })
}

/// The byte in which one bit keeps the frame at `position` from being valid, and the end of that frame.
fn find_flipped_byte(file: &[u8], position: usize, salt: Salt) -> Option<(usize, usize)> {
    let (header, rest) = file.get(position..)?.split_first_chunk::<FRAME_HEADER_LEN>()?;
    let start = position + FRAME_HEADER_LEN;
    // The difference between the stored checksum and the computed one, and the end of the frame.
    let compare = |mut header: &[u8]| {
        take::<8>(&mut header).filter(|found| *found == salt.0)?;
        let stored = u32::from_be_bytes(take(&mut header)?);
        let len = take::<4>(&mut header)?;
        let entries = rest.get(..u32::from_be_bytes(len) as usize)?;
        let computed = crc32c::crc32c_append(frame_crc(position as u64, &len), entries);
        Some((stored ^ computed, start + entries.len()))
    };
    for bit in 0..FRAME_HEADER_LEN * 8 {
        let mut changed = *header;
        changed[bit / 8] ^= 1 << (bit % 8);
        if let Some((0, end)) = compare(&changed) {
            return Some((position + bit / 8, end));
        }
    }
    let (difference, end) = compare(header)?;
    Some((start + flipped_bit(difference, end - start)? / 8, end))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*taken)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, position: u64) -> Entry {
        Entry { partition: TopicPartition::parse_dir_name(name).unwrap(), base_offset: Offset(7), position }
    }

    fn add(frame: &mut Frame, entry: &Entry, bytes: &[u8]) {
        let filled = frame.add(entry, bytes.len() as u32, |room| {
            room.copy_from_slice(bytes);
            Ok::<_, ()>(())
        });
        filled.unwrap();
    }

    #[test]
    fn a_frame_is_valid_only_unchanged_at_its_position_and_with_its_salt() {
        let (salt, mut frame) = (Salt::random(), Frame::default());
        add(&mut frame, &entry("a-0", 0), b"first");
        assert_eq!(frame.add(&entry("failed-1", 0), 9, |_| Err("no")), Err("no"));
        add(&mut frame, &entry("b.c-12", 900), b"second");
        let file = [&[0; 3], frame.finish(salt, 3)].concat();
        let parsed = parse_frame(&file, 3, salt).unwrap();
        assert_eq!(parsed.entries, [(entry("a-0", 0), &b"first"[..]), (entry("b.c-12", 900), b"second")]);
        assert_eq!(parsed.end, file.len());

        assert!(parse_frame(&file, 3, Salt::random()).is_none());
        assert!(parse_frame(&file[1..], 2, salt).is_none());
        for position in 3..file.len() {
            assert!(parse_frame(&file[..position], 3, salt).is_none());
            let mut damaged = file.clone();
            damaged[position] ^= 4;
            assert!(parse_frame(&damaged, 3, salt).is_none(), "byte {position}");
        }
    }

    #[test]
    fn a_flipped_bit_differs_from_a_torn_write() {
        let salt = Salt::random();
        let mut frame = Frame::default();
        add(&mut frame, &entry("a-0", 0), &[7; 200]);
        let file = [&[0; 400], frame.finish(salt, 400)].concat();
        assert!(!has_flipped_bit(&file, 400, salt));
        for bit in 400 * 8..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(find_flipped_byte(&damaged, 400, salt), Some((bit / 8, file.len())));
            assert!(has_flipped_bit(&damaged, 400, salt), "bit {bit}");
        }
        for sector in [0..SECTOR_LEN, SECTOR_LEN..file.len()] {
            let mut torn = file.clone();
            torn[sector].fill(0);
            assert!(!has_flipped_bit(&torn, 400, salt));
        }
        // Only the last byte is in the second sector, and its former value differs by one bit.
        let position = SECTOR_LEN + 1 - frame.0.len();
        let mut torn = [&vec![0; position][..], frame.finish(salt, position as u64)].concat();
        torn[SECTOR_LEN] ^= 1;
        assert!(!has_flipped_bit(&torn, position, salt));
    }

    #[test]
    fn a_header_of_a_newer_version_differs_from_a_damaged_one() {
        let laps = Laps::empty(Salt::random());
        let mut bytes = header(&laps);
        assert_eq!((parse_header(&bytes), bytes[9]), (Ok(laps), 1));
        bytes[9] = 3;
        assert_eq!(parse_header(&bytes), Err(HeaderError::Invalid));
        let crc = crc32c::crc32c(&bytes[..18]);
        bytes[18..22].copy_from_slice(&crc.to_be_bytes());
        assert_eq!(parse_header(&bytes), Err(HeaderError::UnknownVersion(3)));
    }

    #[test]
    fn a_header_with_laps_is_read_as_written_or_not_at_all() {
        let lap = |start, end| Lap { salt: Salt::random(), start, end };
        for laps in [
            Laps { current: lap(900, 900), previous: None },
            Laps { current: lap(HEADER_LEN, HEADER_LEN), previous: Some(lap(900, 2_000)) },
        ] {
            let bytes = header(&laps);
            assert_eq!((parse_header(&bytes), bytes[9]), (Ok(laps), 2));
            for position in 0..58 {
                let mut damaged = bytes.clone();
                damaged[position] ^= 1;
                assert_eq!(parse_header(&damaged), Err(HeaderError::Invalid), "byte {position}");
            }
        }
    }
}
