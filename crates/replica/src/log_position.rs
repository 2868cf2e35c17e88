//! The offsets that describe this replica's log.

use std::hash::{Hash, Hasher};

use klamm_types::{LeaderEpoch, LeaderEpochCache, Offset, mutant};

use crate::event::TieredStart;
use crate::registration::Durability;

/// The offsets of one replica's log.
///
/// ```text
///   log_start  <=  high_watermark  <=  log_end          flushed_end  <=  log_end
/// ```
///
/// All but `log_start` are exclusive ends. The picture is the invariant `offsets-in-order`. No cached epoch
/// starts past `log_end` (`epoch-history-in-order`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogPosition {
    pub(crate) log_start_offset: Offset,
    /// After a crash the log starts here or later. It is at most the log start.
    pub(crate) flushed_start_offset: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) flushed_end_offset: Offset,
    pub(crate) log_end_offset: Offset,
    pub(crate) epochs: LeaderEpochCache,
    /// The epoch of the deleted record just before the log start. It is unknown after a recovery.
    pub(crate) last_deleted_epoch: LeaderEpoch,
    /// The number of truncations, to ignore a flush that began before one.
    pub(crate) generation: u64,
}

/// Why the offsets of a recovered log are invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogPositionError {
    /// The log ends before it starts.
    #[error("log end {log_end_offset} lies before log start {log_start_offset}")]
    EndBeforeStart {
        /// First offset kept.
        log_start_offset: Offset,
        /// Exclusive end.
        log_end_offset: Offset,
    },
    /// More is flushed than written.
    #[error("flushed end {flushed_end_offset} lies past log end {log_end_offset}")]
    FlushedPastEnd {
        /// Exclusive end of what is on disk.
        flushed_end_offset: Offset,
        /// Exclusive end of what is written.
        log_end_offset: Offset,
    },
    /// A cached epoch starts after the end of the log.
    #[error("leader epoch {epoch} starts past log end {log_end_offset}")]
    EpochPastEnd {
        epoch: LeaderEpoch,
        /// Exclusive end of what is written.
        log_end_offset: Offset,
    },
}

impl LogPosition {
    /// An empty log that starts at offset 0.
    pub fn empty() -> Self {
        Self {
            log_start_offset: Offset::ZERO,
            flushed_start_offset: Offset::ZERO,
            high_watermark: Offset::ZERO,
            flushed_end_offset: Offset::ZERO,
            log_end_offset: Offset::ZERO,
            epochs: LeaderEpochCache::new(),
            last_deleted_epoch: LeaderEpoch::NONE,
            generation: 0,
        }
    }

    /// A recovered log. Recovery ends with a flush, so all of it is on disk. The checkpointed
    /// `high_watermark` may lie outside the log and is clamped to it.
    pub fn recovered(
        log_start_offset: Offset,
        high_watermark: Offset,
        log_end_offset: Offset,
        epochs: LeaderEpochCache,
    ) -> Result<Self, LogPositionError> {
        if log_end_offset < log_start_offset {
            return Err(LogPositionError::EndBeforeStart { log_start_offset, log_end_offset });
        }
        if let Some(latest) = epochs.latest().filter(|latest| latest.start_offset > log_end_offset) {
            return Err(LogPositionError::EpochPastEnd { epoch: latest.epoch, log_end_offset });
        }
        let high_watermark = high_watermark.clamp(log_start_offset, log_end_offset);
        let flushed_end_offset = log_end_offset;
        Ok(Self {
            log_start_offset,
            flushed_start_offset: log_start_offset,
            high_watermark,
            flushed_end_offset,
            log_end_offset,
            epochs,
            last_deleted_epoch: LeaderEpoch::NONE,
            generation: 0,
        })
    }

    /// The same log with only the part before `flushed_end_offset` on disk, for a caller whose recovery does
    /// not flush (`write.caching=true`).
    pub fn with_flushed_end(mut self, flushed_end_offset: Offset) -> Result<Self, LogPositionError> {
        let log_end_offset = self.log_end_offset;
        if flushed_end_offset > log_end_offset {
            return Err(LogPositionError::FlushedPastEnd { flushed_end_offset, log_end_offset });
        }
        self.flushed_end_offset = flushed_end_offset;
        Ok(self)
    }

    /// The same log with a log start that is on disk only up to `flushed_start_offset`.
    #[must_use]
    pub fn with_flushed_start(mut self, flushed_start_offset: Offset) -> Self {
        self.flushed_start_offset = flushed_start_offset.min(self.log_start_offset);
        self
    }

    /// First offset kept.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset
    }

    /// The log start that is known to be on disk.
    pub fn flushed_start_offset(&self) -> Offset {
        self.flushed_start_offset
    }

    /// Exclusive end of what this replica knows to be committed. More may be committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Exclusive end of what is known to be on disk.
    pub fn flushed_end_offset(&self) -> Offset {
        self.flushed_end_offset
    }

    /// Exclusive end of what is written.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset
    }

    /// The history of leader epochs.
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// How far this replica counts as having the log under `durability`.
    pub fn held_end_offset(&self, durability: Durability) -> Offset {
        match durability {
            Durability::Flushed if !mutant!("unflushed-counts-as-held") => self.flushed_end_offset,
            Durability::Flushed | Durability::PageCache => self.log_end_offset,
        }
    }

    /// The epoch of the record just before `offset`, or [`LeaderEpoch::NONE`] if the log holds none there.
    pub fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        if offset <= self.log_start_offset {
            return LeaderEpoch::NONE;
        }
        self.epochs.epoch_at(Offset(offset.0 - 1)).unwrap_or(LeaderEpoch::NONE)
    }

    /// Whether `epoch` is older than the oldest epoch in the history.
    pub(crate) fn is_before_history(&self, epoch: LeaderEpoch) -> bool {
        let earliest = self.epochs.entries().first();
        earliest.is_some_and(|earliest| epoch < earliest.epoch)
    }

    /// Records that the log now ends at `log_end_offset`: drops epochs and the flushed end after it.
    pub(crate) fn truncate_to(&mut self, log_end_offset: Offset) {
        assert!(
            self.log_start_offset <= log_end_offset && log_end_offset <= self.log_end_offset,
            "offsets-in-order: a truncation to {log_end_offset} leaves {self:?}"
        );
        self.log_end_offset = log_end_offset;
        self.flushed_end_offset = self.flushed_end_offset.min(log_end_offset);
        self.high_watermark = self.high_watermark.min(log_end_offset);
        self.epochs.truncate_from_end(log_end_offset);
        self.generation += 1;
    }

    /// Records that the log is empty and starts at `offset`.
    pub(crate) fn restart_at(&mut self, offset: Offset) {
        self.log_start_offset = offset;
        self.flushed_start_offset = offset;
        self.log_end_offset = offset;
        self.flushed_end_offset = offset;
        // KAFKA-9491: move the high watermark along, or it would lie outside the log.
        self.high_watermark = offset;
        self.epochs.clear();
        self.last_deleted_epoch = LeaderEpoch::NONE;
        self.generation += 1;
    }

    /// Records that the log is empty at the offset of `start`, and that the records before it are remote.
    pub(crate) fn restart_with_state(&mut self, start: TieredStart) {
        self.restart_at(start.offset);
        self.log_start_offset = start.log_start_offset;
        self.flushed_start_offset = start.log_start_offset;
        self.epochs = start.epochs;
        self.epochs.truncate_from_start(start.log_start_offset);
        self.epochs.truncate_from_end(start.offset);
    }

    pub(crate) fn advance_log_start(&mut self, to: Offset) -> bool {
        assert!(
            to <= self.high_watermark,
            "offsets-in-order: log start {to} would pass high watermark {self:?}"
        );
        if to > self.log_start_offset {
            self.last_deleted_epoch = self.epoch_before(to);
        }
        self.epochs.truncate_from_start(to);
        self.log_start_offset.advance_to(to)
    }
}

/// Leaves out the number of truncations, which only identifies flushes.
impl Hash for LogPosition {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.log_start_offset.hash(state);
        self.flushed_start_offset.hash(state);
        self.high_watermark.hash(state);
        self.flushed_end_offset.hash(state);
        self.log_end_offset.hash(state);
        self.last_deleted_epoch.hash(state);
        for entry in self.epochs.entries() {
            (entry.epoch, entry.start_offset).hash(state);
        }
    }
}
