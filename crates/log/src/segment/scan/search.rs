//! Finds the next sound batch after invalid bytes, for the node ([`SoundScanner`](super::SoundScanner)) and
//! for the tools that [inspect](crate::inspect) its files.
//!
//! The node continues where the damaged batch would end according to its length, or to its length with one
//! bit flipped. Only if both fail does it search every byte, since a record may contain bytes that look like
//! a batch. The tools show every batch that a file has, so they take the first one.

use std::io;

use klamm_record::{BatchError, BatchHeader, HEADER_LEN, LOG_OVERHEAD};

use super::fit::{Fit, Promise};
use super::{BatchScanner, ScanError, Scanned};
use crate::disk::fs::{LogFile, read_up_to_at};

/// The position of the length in a batch.
const LENGTH_AT: u64 = 8;
/// The position of the checksum in a batch; the bytes that it covers follow.
const CRC_AT: u64 = 17;
/// The position of the magic byte in a batch.
const MAGIC_AT: usize = 16;
/// The magic byte of a batch.
const MAGIC: u8 = 2;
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
pub(crate) struct BatchSearch<'f> {
    file: &'f dyn LogFile,
    size: u64,
    promise: Promise,
    /// The bytes that may still be read. Without a limit, bytes that look like many large batches could keep
    /// the search busy forever.
    budget: u64,
}

impl<'f> BatchSearch<'f> {
    /// Searches the first `size` bytes of `file`.
    pub(crate) fn new(file: &'f dyn LogFile, size: u64, promise: Promise) -> Self {
        Self { file, size, promise, budget: size.saturating_mul(SEARCH_FACTOR).saturating_add(SEARCH_FLOOR) }
    }

    /// Counts the consistent batches from `position` on.
    pub(super) fn chain(&mut self, position: u64, mut fit: Fit) -> io::Result<Chain> {
        let mut scanner = BatchScanner::new(self.file, position, self.size, BatchScanner::LOOKUP_BUFFER);
        let (mut len, mut end) = (0, position);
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
        let mut field = [0; 4];
        let read = read_up_to_at(self.file, &mut field, position + LENGTH_AT)?;
        let stored = if read == field.len() { u32::from_be_bytes(field) } else { 0 };
        // Try the stored length, then with each bit flipped.
        let lengths = std::iter::once(stored).chain((0..u32::BITS - 1).map(|bit| stored ^ (1 << bit)));
        let ends = lengths.map(|length| position + LOG_OVERHEAD as u64 + u64::from(length));
        let ends = ends.filter(|end| *end >= position + HEADER_LEN as u64);
        let mut best: Option<(Scanned, Chain)> = None;
        let mut is_last = false;
        for (i, end) in ends.enumerate() {
            is_last |= end == self.size;
            let Some(batch) = self.whole_at(end, &fit)? else { continue };
            if self.has_crc(position, end)? {
                return Ok(Some(batch));
            }
            let chain = self.chain(batch.end(), fit.after(&batch.header))?;
            let is_better = |known: &Chain| chain.is_full && !known.is_full;
            if i == 0 || chain.is_full && best.as_ref().is_none_or(|(_, known)| is_better(known)) {
                best = Some((batch, chain));
            }
        }
        match best {
            Some((batch, chain)) if chain.is_full => Ok(Some(batch)),
            None if is_last => Ok(None),
            best => self.search(position + 1, fit, best),
        }
    }

    /// Whether the batch at `position` has the right checksum if it ends at `end`.
    fn has_crc(&mut self, position: u64, end: u64) -> io::Result<bool> {
        let Some(left) = self.budget.checked_sub(end - position) else { return Ok(false) };
        self.budget = left;
        let mut stored = [0; 4];
        let mut buffer = vec![0; BatchScanner::BULK_BUFFER];
        let (mut at, mut computed) = (position + CRC_AT + stored.len() as u64, 0);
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

    /// Searches byte by byte. Continues at the first batch found, unless the batches after it contradict it,
    /// since it is then part of a record.
    fn search(
        &mut self,
        mut position: u64,
        fit: Fit,
        mut best: Option<(Scanned, Chain)>,
    ) -> io::Result<Option<Scanned>> {
        if let Some((_, chain)) = &best {
            position = chain.end;
        }
        while let Some(batch) = self.first_whole(position, &fit)? {
            let chain = self.chain(batch.end(), fit.after(&batch.header))?;
            position = chain.end;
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
    pub(crate) fn first_whole(&mut self, mut position: u64, fit: &Fit) -> io::Result<Option<Scanned>> {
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

    /// Whether a gap before the batch is plausible: it is below the flush point, but not after it.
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
