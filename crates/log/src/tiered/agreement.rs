//! Compares a log with the records that the object store has of its partition.

use klamm_types::{Offset, TierPointer};

use crate::error::ReadError;
use crate::log::Log;
use crate::read::reader::LogReader;

/// How a log relates to the tiered records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Agreement {
    /// It has the same records, or has deleted or trimmed them.
    Agrees,
    /// It ends before them.
    Behind,
    /// Another leader wrote its record before the tiered end.
    Diverged,
}

impl LogReader {
    /// Compares leader epochs, without reading the disk. Logs with the same epoch at an offset are equal up to there.
    pub fn agreement(&self, tiered: &TierPointer) -> Agreement {
        // It has trimmed these offsets when it agreed, or has restarted after them.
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

    /// Like [`agreement`](Self::agreement), but a divergence must also show in the batch. The file of leader epochs
    /// has no checksum, and damage to it must not make a leader drop its log.
    ///
    /// # Errors
    /// The batch contradicts the epochs, or is damaged. Its segment will be examined.
    pub fn confirmed_agreement(&self, tiered: &TierPointer) -> Result<Agreement, ReadError> {
        let agreement = self.agreement(tiered);
        if agreement == Agreement::Diverged {
            self.read_checked(Offset(tiered.end.0 - 1), 1)?;
        }
        Ok(agreement)
    }
}

impl Log {
    /// Whether a replica may lead with this log as it is. It must agree, and have the marker of every transaction that
    /// began below the tiered end, since the store has recorded their outcomes.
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
