//! Compares a log with the records that the object store has of its partition.
//!
//! A replica may lead or trim only if its log agrees with the store.

use klamm_types::{Offset, TierPointer};

use crate::error::ReadError;
use crate::log::Log;
use crate::read::reader::LogReader;

/// How a log relates to the tiered records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Agreement {
    /// The log has the same records, or has deleted or trimmed them.
    Agrees,
    /// The log ends before the tiered end.
    Behind,
    /// The log's record before the tiered end was written by another leader than the store's.
    Diverged,
}

impl LogReader {
    /// Compares leader epochs, without reading the disk. Logs with the same epoch at an offset are equal up
    /// to there.
    pub fn agreement(&self, tiered: &TierPointer) -> Agreement {
        // The log has trimmed these offsets when it agreed with the store, or has restarted after them.
        if self.local_start_offset() >= tiered.end {
            return Agreement::Agrees;
        }
        if self.log_end_offset() < tiered.end {
            return Agreement::Behind;
        }
        let last_epoch = self.epochs.read().epoch_at(Offset(tiered.end.0 - 1));
        match tiered.newest.is_none() || last_epoch == Some(tiered.last_epoch) {
            true => Agreement::Agrees,
            false => Agreement::Diverged,
        }
    }

    /// Like [`agreement`](Self::agreement), but a divergence must also show in the batch. The file of leader
    /// epochs has no checksum, and damage to it must not make a leader drop its log.
    ///
    /// # Errors
    /// Fails if the batch contradicts the epochs or is damaged. Its segment is then marked as suspect.
    pub fn confirmed_agreement(&self, tiered: &TierPointer) -> Result<Agreement, ReadError> {
        let agreement = self.agreement(tiered);
        if agreement == Agreement::Diverged {
            self.read_checked(Offset(tiered.end.0 - 1), 1)?;
        }
        Ok(agreement)
    }
}

impl Log {
    /// Whether a replica may lead with this log as it is. The log must agree with the store. It must also
    /// have the marker of every transaction that began below the tiered end, since the store has recorded
    /// their outcomes.
    pub fn continues_tiered(&self, tiered: &TierPointer) -> bool {
        // Damage may hide a marker that the repair brings back.
        let has_markers = || {
            tiered.newest.is_none()
                || self.needs_repair()
                || self.writer().state.producers.open_before(tiered.end).is_empty()
        };
        self.agreement(tiered) == Agreement::Agrees && has_markers()
    }
}
