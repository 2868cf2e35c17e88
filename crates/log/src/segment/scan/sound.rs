//! Reads a segment file that may be damaged: decides which batches are valid, and where to continue after
//! damage. The node and the tools that [inspect](crate::inspect) its files both read through this.
//!
//! A batch's checksum does not cover its base offset, length, leader epoch and magic byte. A batch is
//! therefore accepted only once its successor is consistent with it; if two neighbours contradict each other,
//! the following ones decide. After invalid bytes, a [`BatchSearch`] finds the batch at which reading
//! continues.
//!
//! Invalid bytes are *damage* if they had been flushed, and otherwise a *torn tail*: a write that a crash has
//! interrupted. A `Promise` says which bytes had been flushed, and a `Fit` which offsets and leader epochs
//! the next batch may have. A [flipped bit](super::flipped) is damage wherever it is.

use std::collections::VecDeque;
use std::io;

use klamm_record::{BatchError, BatchHeader};
use klamm_types::{LeaderEpochCache, Offset, mutant};

use super::fit::{Fit, Promise};
use super::flipped::end_if_flipped;
use super::search::{BatchSearch, verify};
use super::{BatchScanner, ScanError, Scanned};
use crate::disk::fs::LogFile;

/// An item found by a [`SoundScanner`].
#[derive(Debug)]
pub(crate) enum Sound {
    /// A batch that is accepted as valid.
    Batch(Scanned),
    /// Damage to flushed bytes. The next item is the batch after it, more damage, or the end.
    Damage { position: u64, reason: BatchError },
    /// The flushed bytes end here, and the rest is a torn tail. This is the last item. `followed` says
    /// whether a complete batch comes after the invalid bytes.
    Torn { position: u64, followed: bool },
}

impl Sound {
    /// The start of the item in the file, in bytes.
    pub(crate) fn position(&self) -> u64 {
        match self {
            Self::Batch(batch) => batch.position,
            Self::Damage { position, .. } | Self::Torn { position, .. } => *position,
        }
    }
}

/// Walks a segment file past damage.
pub(crate) struct SoundScanner<'f> {
    file: &'f dyn LogFile,
    scanner: BatchScanner<'f>,
    size: u64,
    buffer_capacity: usize,
    verify: bool,
    promise: Promise,
    epochs: Option<&'f LeaderEpochCache>,
    /// `epochs` may be incomplete from this offset on.
    epochs_end: Offset,
    /// What the batch in `held` had to be consistent with, in case it is rejected.
    fit: Fit,
    /// The batch whose successor has not been read yet.
    held: Option<Scanned>,
    ready: VecDeque<Sound>,
    is_done: bool,
    /// Whether the base offset of the first batch can be trusted, although the batch before it is unknown.
    is_start_known: bool,
    /// Whether the log is known to have no gaps after its flushed offsets; see `dense`.
    is_dense: bool,
    search: BatchSearch<'f>,
}

impl<'f> SoundScanner<'f> {
    /// Reads `range` of the file, which should start with a batch consistent with `fit`. Without
    /// [`promised`](Self::promised), checksums are not verified and all bytes count as flushed.
    pub(crate) fn new(
        file: &'f dyn LogFile,
        range: std::ops::Range<u64>,
        fit: Fit,
        buffer_capacity: usize,
    ) -> Self {
        Self {
            file,
            scanner: BatchScanner::new(file, range.start, range.end, buffer_capacity),
            size: range.end,
            buffer_capacity,
            verify: false,
            promise: Promise::Everything,
            epochs: None,
            epochs_end: Offset(i64::MAX),
            fit,
            held: None,
            ready: VecDeque::with_capacity(3),
            is_done: false,
            is_start_known: false,
            is_dense: false,
            search: BatchSearch::new(file, range.end, Promise::Everything),
        }
    }

    /// Verifies checksums, and uses `promise` to distinguish damage from a torn tail. `epochs` are the log's
    /// stored leader epochs.
    pub(crate) fn promised(mut self, promise: Promise, epochs: Option<&'f LeaderEpochCache>) -> Self {
        self.verify = true;
        self.promise = promise;
        self.search = BatchSearch::new(self.file, self.size, promise);
        self.epochs = epochs;
        self
    }

    /// Relies on the stored leader epochs only below `end`: an interrupted truncation may have removed later
    /// ones.
    pub(crate) fn with_epochs_below(mut self, end: Offset) -> Self {
        self.epochs_end = end;
        self
    }

    /// Trusts the base offset of the first batch, because an index entry has it, too.
    pub(crate) fn starting_known(mut self, is_known: bool) -> Self {
        self.is_start_known = is_known;
        self
    }

    /// Declares that the log has no gaps after its flushed offsets. An unflushed last batch that follows a
    /// gap then counts as torn: no neighbour confirms its base offset, and a wrong one could make this log
    /// look like the longest of its partition.
    pub(crate) fn dense(mut self, is_dense: bool) -> Self {
        self.is_dense = is_dense;
        self
    }

    /// The next item; `None` at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<Sound>> {
        loop {
            match self.ready.pop_front() {
                Some(Sound::Torn { position, .. }) if self.promise_if_flipped(position)? => {}
                Some(item) => return Ok(Some(item)),
                None if self.is_done => return Ok(None),
                None => self.step()?,
            }
        }
    }

    /// The end of the offsets whose damage is no torn tail, as far as the walk has come.
    pub(crate) fn promised_end(&self) -> Option<Offset> {
        match self.promise {
            Promise::Below(promised) => Some(promised),
            Promise::Everything | Promise::IfFollowed => None,
        }
    }

    /// If the batch at `position` has a flipped bit, extends the promise to it and reads it again. Returns whether it has.
    fn promise_if_flipped(&mut self, position: u64) -> io::Result<bool> {
        let end = end_if_flipped(self.file, position..self.size, self.fit.expected)?;
        let Some(end) = end.filter(|end| Some(*end) > self.promised_end()) else { return Ok(false) };
        self.promise = Promise::Below(end);
        self.search = BatchSearch::new(self.file, self.size, self.promise);
        self.scanner = BatchScanner::new(self.file, position, self.size, self.buffer_capacity);
        self.is_done = false;
        Ok(true)
    }

    fn step(&mut self) -> io::Result<()> {
        let position = self.scanner.position();
        let read = match self.scanner.next() {
            Ok(Some(batch)) if self.verify => verify(&mut self.scanner, &batch).map(|()| Some(batch)),
            read => read,
        };
        if std::mem::take(&mut self.is_start_known)
            && let Ok(Some(batch)) = &read
        {
            self.fit.expected.advance_to(batch.header.base_offset());
        }
        match read {
            Ok(None) => {
                self.settle_last();
                self.is_done = true;
            }
            Ok(Some(batch)) if self.ahead().takes(&batch.header) => {
                self.settle();
                self.held = Some(batch);
            }
            Ok(Some(batch)) => self.on_contradiction(batch)?,
            Err(ScanError::Damaged { reason, .. }) => self.on_damage(position, reason)?,
            Err(ScanError::Io(error)) => return Err(error),
        }
        Ok(())
    }

    /// What the batch after the held one must be consistent with.
    fn ahead(&self) -> Fit {
        self.held.as_ref().map_or(self.fit, |held| self.fit.after(&held.header))
    }

    /// Accepts the held batch.
    fn settle(&mut self) {
        if let Some(held) = self.held.take() {
            self.fit = self.fit.after(&held.header);
            self.ready.push_back(Sound::Batch(held));
        }
    }

    /// Accepts the held batch, which no complete one follows, unless it contradicts what is known of the log.
    fn settle_last(&mut self) {
        match self.held.take() {
            Some(held) if self.is_displaced(&held.header) => self.report(&held),
            Some(held) if self.follows_unknown_gap(&held.header) => {
                self.ready.push_back(Sound::Torn { position: held.position, followed: false });
                self.is_done = true;
            }
            held => {
                self.held = held;
                self.settle();
            }
        }
    }

    fn report(&mut self, batch: &Scanned) {
        let reason = BatchError::OffsetRange {
            base_offset: batch.header.base_offset(),
            last_offset_delta: batch.header.last_offset_delta(),
        };
        self.ready.push_back(Sound::Damage { position: batch.position, reason });
    }

    /// Whether the last batch has a wrong base offset or leader epoch. The offset is wrong if it differs in
    /// one bit from the expected one, with which the batch would end right at the flush point (the end of the
    /// flushed offsets). The epoch is wrong if the stored epochs, which are durable up to there, contradict
    /// it.
    fn is_displaced(&self, header: &BatchHeader) -> bool {
        let Promise::Below(promised) = self.promise else { return false };
        let (base, expected) = (header.base_offset(), self.fit.expected);
        let is_moved = base > expected
            && (base.0 ^ expected.0).count_ones() == 1
            && expected.checked_plus(i64::from(header.last_offset_delta()) + 1) == Some(promised);
        is_moved || header.last_offset() < promised.min(self.epochs_end) && self.is_foreign(header)
    }

    fn follows_unknown_gap(&self, header: &BatchHeader) -> bool {
        self.is_dense && !self.is_promised(self.fit.expected) && header.base_offset() > self.fit.expected
    }

    /// Whether the batch is of a newer leader epoch than the batches before it and than the stored ones say.
    fn is_foreign(&self, header: &BatchHeader) -> bool {
        let base = header.base_offset();
        let stored = |epochs: &LeaderEpochCache| {
            epochs.entries().iter().rfind(|entry| entry.start_offset <= base).map(|entry| entry.epoch)
        };
        header.leader_epoch() > self.fit.epoch
            && self.epochs.and_then(stored).is_some_and(|epoch| epoch < header.leader_epoch())
    }

    fn is_promised(&self, offset: Offset) -> bool {
        match self.promise {
            Promise::Below(promised) => offset < promised,
            Promise::Everything | Promise::IfFollowed => true,
        }
    }

    /// Whether damage after the accepted batches affects flushed bytes.
    fn is_rot(&self, followed: bool) -> bool {
        let is_flushed = match self.promise {
            Promise::Everything => true,
            Promise::Below(promised) => self.fit.expected < promised,
            Promise::IfFollowed => followed,
        };
        is_flushed && !(self.verify && mutant!("log-truncated-at-damage"))
    }

    /// The offset or epoch of a complete batch decreases: either this batch or the previous one is wrong.
    fn on_contradiction(&mut self, batch: Scanned) -> io::Result<()> {
        if let Some(held) = self.held
            && self.is_wrong(&held, &batch)?
        {
            if self.is_promised(self.fit.expected) {
                self.report(&held);
                self.held = Some(batch);
            } else {
                self.held = None;
                self.ready.push_back(Sound::Torn { position: held.position, followed: true });
                self.is_done = true;
            }
            return Ok(());
        }
        self.settle();
        let followed = self.search.chain(batch.end(), self.fit)?.len > 0;
        if self.is_rot(followed) {
            self.report(&batch);
        } else {
            self.ready.push_back(Sound::Torn { position: batch.position, followed });
            self.is_done = true;
        }
        Ok(())
    }

    /// Whether `held` is wrong and not `next`, which contradicts it: more of the following batches agree with
    /// `next`, or equally many do and `held` does not continue the batches before it.
    fn is_wrong(&mut self, held: &Scanned, next: &Scanned) -> io::Result<bool> {
        if !self.fit.takes(&next.header) {
            return Ok(false);
        }
        let with_held = self.search.chain(next.end(), self.fit.after(&held.header))?.len;
        let with_next = self.search.chain(next.end(), self.fit.after(&next.header))?.len;
        let is_odd = !self.fit.is_continued_by(&held.header) || self.is_foreign(&held.header);
        Ok(with_next > with_held || with_next == with_held && is_odd)
    }

    /// Handles an invalid or incomplete batch at `position`.
    fn on_damage(&mut self, position: u64, reason: BatchError) -> io::Result<()> {
        let mut found = self.search.next_whole(position, self.ahead())?;
        if let Some(held) = self.held
            && found.is_none()
            && self.is_promised(self.fit.expected)
            && !self.fit.is_continued_by(&held.header)
        {
            // A wrong length of the held batch may hide the batches after it.
            found = self.search.next_whole(position, self.fit)?;
            if found.is_some() {
                self.report(&held);
                self.held = None;
            }
        }
        self.settle_last();
        if self.is_done {
            return Ok(());
        }
        if !self.is_rot(found.is_some()) {
            self.ready.push_back(Sound::Torn { position, followed: found.is_some() });
            self.is_done = true;
            return Ok(());
        }
        self.ready.push_back(Sound::Damage { position, reason });
        match found {
            Some(batch) => {
                self.scanner = BatchScanner::new(self.file, batch.end(), self.size, self.buffer_capacity);
                self.held = Some(batch);
            }
            None => self.is_done = true,
        }
        Ok(())
    }
}
