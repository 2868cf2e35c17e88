//! Finds the batch at which a [`SoundScanner`](super::SoundScanner) continues after invalid bytes.
//!
//! A record may contain whole batches, for example of a mirrored log, and they must not be taken for batches
//! of this log. The search therefore prefers the end that the damaged batch's length gives, as stored or with
//! one bit flipped, and tries every byte only if there is none. A destroyed length may in turn point to a
//! later batch by chance, so an end that the checksum does not confirm must not skip batches of the log.

use std::io;
use std::ops::Range;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN, LOG_OVERHEAD};

use super::fit::{Fit, Promise};
use super::{BatchScanner, ScanError, Scanned};
use crate::disk::fs::{LogFile, read_up_to_at};

/// The position of the length in a batch.
pub(super) const LENGTH_AT: usize = 8;
/// The position of the checksum in a batch; the bytes that it covers follow.
pub(super) const CRC_AT: u64 = 17;
/// The position of the magic byte in a batch.
pub(super) const MAGIC_AT: usize = 16;
/// The magic byte of a batch.
pub(super) const MAGIC: u8 = 2;
/// This many consecutive batches cannot be a coincidence.
const CHAIN_MAX: usize = 64;
/// A walk spends at most this many times the file's size on searching for the next valid batch ...
const SEARCH_FACTOR: u64 = 4;
/// ... and this many bytes, whatever the size.
const SEARCH_FLOOR: u64 = 16 << 20;

/// Batches that follow each other.
pub(super) struct Chain {
    pub(super) len: usize,
    end: u64,
    fit: Fit,
    /// The chain reaches the end of the file, or is long enough to be trusted.
    is_full: bool,
}

/// The searches of one walk through a file.
pub(super) struct BatchSearch<'f> {
    file: &'f dyn LogFile,
    size: u64,
    promise: Promise,
    /// The bytes that may still be read. Without a limit, bytes that look like many large batches could keep
    /// the search busy forever.
    budget: u64,
}

impl<'f> BatchSearch<'f> {
    /// Searches the first `size` bytes of `file`.
    pub(super) fn new(file: &'f dyn LogFile, size: u64, promise: Promise) -> Self {
        Self { file, size, promise, budget: size.saturating_mul(SEARCH_FACTOR).saturating_add(SEARCH_FLOOR) }
    }

    /// Counts the consistent batches from `position` on.
    pub(super) fn chain(&mut self, position: u64, mut fit: Fit) -> io::Result<Chain> {
        let mut scanner = BatchScanner::new(self.file, position, self.size, BatchScanner::LOOKUP_BUFFER);
        let mut len = 0;
        let mut end = position;
        while len < CHAIN_MAX && end < self.size {
            match scanner.next() {
                Ok(Some(batch)) if fit.takes(&batch.header) => {
                    let read = (batch.header.size() as u64).min(BatchScanner::LOOKUP_BUFFER as u64);
                    self.budget = self.budget.saturating_sub(read);
                    fit = fit.after(&batch.header);
                    end = batch.end();
                    len += 1;
                }
                Ok(_) | Err(ScanError::Damaged { .. }) => break,
                Err(ScanError::Io(error)) => return Err(error),
            }
        }
        Ok(Chain { len, end, fit, is_full: len == CHAIN_MAX || end == self.size })
    }

    /// The complete batch at which to continue after the damaged one at `position`.
    pub(super) fn next_whole(&mut self, position: u64, fit: Fit) -> io::Result<Option<Scanned>> {
        let mut head = [0; MAGIC_AT + 1];
        read_up_to_at(self.file, &mut head, position)?;
        let stored = u32::from_be_bytes(std::array::from_fn(|i| head[LENGTH_AT + i]));
        let has_magic = head[MAGIC_AT] == MAGIC;
        // Try the stored length, then with each bit flipped.
        let lengths = std::iter::once(stored).chain((0..u32::BITS - 1).map(|bit| stored ^ (1 << bit)));
        let mut best: Option<(Scanned, Chain)> = None;
        let mut is_last = false;
        for length in lengths {
            let end = position + LOG_OVERHEAD as u64 + u64::from(length);
            if end < position + HEADER_LEN as u64 {
                continue;
            }
            let next = self.whole_at(end, &fit)?;
            if next.is_none() && end != self.size {
                continue;
            }
            if self.has_crc(position, end)? {
                return Ok(next);
            }
            // A flipped bit of the length does not explain a header that has lost its magic byte too.
            if length != stored && !has_magic {
                continue;
            }
            let Some(batch) = next else {
                is_last = true;
                continue;
            };
            let chain = self.chain(batch.end(), fit.after(&batch.header))?;
            if length == stored || chain.is_full && best.as_ref().is_none_or(|(_, known)| !known.is_full) {
                best = Some((batch, chain));
            }
        }
        let next = match best {
            Some((batch, chain)) if chain.is_full => Some(batch),
            None if is_last => None,
            best => return self.search(position + 1, fit, best),
        };
        // A header that looks intact is overruled only by its checksum, because the last bytes of a batch may
        // be those of a batch in a record's header.
        match self.first_leading_to(next, position + HEADER_LEN as u64, fit)? {
            Some(first) if !has_magic || self.has_crc(position, first.position)? => Ok(Some(first)),
            _ => Ok(next),
        }
    }

    /// The first batch at or after `position` from which consistent batches lead without a break to `next`,
    /// or to the end of the file if that is `None`. Batches in a record's value never do, since the record's
    /// count of headers follows them.
    fn first_leading_to(
        &mut self,
        next: Option<Scanned>,
        mut position: u64,
        fit: Fit,
    ) -> io::Result<Option<Scanned>> {
        let fit = Fit { end: next.map(|next| next.header.base_offset()).or(fit.end), ..fit };
        let mut before = Self { size: next.map_or(self.size, |next| next.position), ..*self };
        let mut found = None;
        while let Some(batch) = before.first_whole(position, &fit)? {
            let mut chain = before.chain(batch.end(), fit.after(&batch.header))?;
            while chain.len == CHAIN_MAX {
                chain = before.chain(chain.end, chain.fit)?;
            }
            position = chain.end;
            if position == before.size && !self.is_value(batch.position..position)? {
                found = Some(batch);
            }
        }
        self.budget = before.budget;
        Ok(found)
    }

    /// Whether these bytes are preceded by their length, as a key or a value in a record is.
    fn is_value(&self, bytes: Range<u64>) -> io::Result<bool> {
        // The length is a zigzag varint.
        let mut rest = (bytes.end - bytes.start) << 1;
        let mut length = Vec::new();
        while rest >= 0x80 {
            length.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        length.push(rest as u8);
        let Some(position) = bytes.start.checked_sub(length.len() as u64) else { return Ok(false) };
        let mut stored = vec![0; length.len()];
        read_up_to_at(self.file, &mut stored, position)?;
        Ok(stored == length)
    }

    /// Whether the batch at `position` has the right checksum if it ends at `end`.
    fn has_crc(&mut self, position: u64, end: u64) -> io::Result<bool> {
        let Some(left) = self.budget.checked_sub(end - position) else { return Ok(false) };
        self.budget = left;
        let mut stored = [0; 4];
        let mut buffer = vec![0; BatchScanner::BULK_BUFFER];
        let mut at = position + CRC_AT + stored.len() as u64;
        let mut computed = 0;
        read_up_to_at(self.file, &mut stored, position + CRC_AT)?;
        while at < end {
            let room = usize::try_from(end - at).unwrap_or(usize::MAX).min(buffer.len());
            let read = read_up_to_at(self.file, &mut buffer[..room], at)?;
            if read == 0 {
                return Ok(false);
            }
            computed = crc32c::crc32c_append(computed, &buffer[..read]);
            at += read as u64;
        }
        Ok(computed == u32::from_be_bytes(stored))
    }

    /// Searches byte by byte. Continues at the first batch found, unless it is part of a record: its length
    /// precedes it, or the batches after it contradict it. `claimed` is the batch to which the damaged one's
    /// length points.
    fn search(
        &mut self,
        mut position: u64,
        fit: Fit,
        claimed: Option<(Scanned, Chain)>,
    ) -> io::Result<Option<Scanned>> {
        let mut best = None;
        if let Some((batch, chain)) = claimed {
            position = chain.end;
            best = (!self.is_value(batch.position..chain.end)?).then_some((batch, chain));
        }
        while let Some(batch) = self.first_whole(position, &fit)? {
            let chain = self.chain(batch.end(), fit.after(&batch.header))?;
            position = chain.end;
            if self.is_value(batch.position..chain.end)? {
                continue;
            }
            match &best {
                Some((first, known)) if known.fit.takes(&batch.header) => return Ok(Some(*first)),
                Some((_, known)) if chain.len < known.len && !chain.is_full => {}
                _ if chain.is_full => return Ok(Some(batch)),
                _ => best = Some((batch, chain)),
            }
        }
        Ok(best.map(|(batch, _)| batch))
    }

    /// Searches byte by byte for the first batch at or after `position` that fits and has the right checksum.
    fn first_whole(&mut self, mut position: u64, fit: &Fit) -> io::Result<Option<Scanned>> {
        let mut buffer = vec![0; BatchScanner::BULK_BUFFER];
        while position + HEADER_LEN as u64 <= self.size && self.budget > 0 {
            let room = usize::try_from(self.size - position).unwrap_or(usize::MAX).min(buffer.len());
            let read = read_up_to_at(self.file, &mut buffer[..room], position)?;
            let windows = buffer[..read].windows(HEADER_LEN);
            let searched = windows.len() as u64;
            for (at, window) in (position..).zip(windows) {
                if window[MAGIC_AT] == MAGIC
                    && BatchHeader::parse(window).is_ok()
                    && let Some(batch) = self.whole_at(at, fit)?
                {
                    return Ok(Some(batch));
                }
            }
            if searched == 0 {
                break;
            }
            self.budget = self.budget.saturating_sub(searched);
            position += searched;
        }
        Ok(None)
    }

    /// The batch at `position`, if there is a complete and consistent one.
    fn whole_at(&mut self, position: u64, fit: &Fit) -> io::Result<Option<Scanned>> {
        if position + HEADER_LEN as u64 > self.size {
            return Ok(None);
        }
        let mut scanner = BatchScanner::new(self.file, position, self.size, BatchScanner::LOOKUP_BUFFER);
        let batch = match scanner.next() {
            Ok(Some(batch)) if fit.takes(&batch.header) && self.is_near(fit, &batch.header) => batch,
            Ok(_) | Err(ScanError::Damaged { .. }) => return Ok(None),
            Err(ScanError::Io(error)) => return Err(error),
        };
        // Limit the work for bytes that look like many overlapping batches.
        let Some(left) = self.budget.checked_sub(batch.header.size() as u64) else { return Ok(None) };
        self.budget = left;
        let mut scanner = BatchScanner::new(self.file, position, batch.end(), BatchScanner::BULK_BUFFER);
        match verify(&mut scanner, &batch) {
            Ok(()) => Ok(Some(batch)),
            Err(ScanError::Damaged { .. }) => Ok(None),
            Err(ScanError::Io(error)) => Err(error),
        }
    }

    /// Whether the batch is plausibly close to the expected offset. A gap that begins among the flushed
    /// offsets must not reach past their end, and any other gap must fit into 32 bits.
    fn is_near(&self, fit: &Fit, header: &BatchHeader) -> bool {
        match self.promise {
            Promise::Below(promised) if fit.expected < promised => header.base_offset() <= promised,
            _ => fit.expected.distance_to(header.base_offset()) <= u64::from(u32::MAX),
        }
    }
}

/// Checks a batch's checksum. A file that has become too short for it, as a truncation makes it, has no such
/// batch.
pub(super) fn verify(scanner: &mut BatchScanner<'_>, batch: &Scanned) -> Result<(), ScanError> {
    match scanner.verify_crc(batch) {
        Err(ScanError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
            let reason = BatchError::Truncated { have: 0, need: batch.header.size() };
            Err(ScanError::Damaged { position: batch.position, reason })
        }
        verified => verified,
    }
}
