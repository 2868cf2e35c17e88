//! How decisions are returned to the controller, which appends their records to the metadata log.

use klamm_metadata::MetadataRecord;
use klamm_types::Offset;

/// The maximum number of records in one log entry, except for atomic decisions.
pub const ENTRY_RECORDS_MAX: usize = 1_000;

/// A decision: records to append, and the response to send once they are committed and applied.
///
/// A response without records must wait too: the newest entry of the image that the decision was based on may
/// not be committed yet.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use = "a decision has no effect until its records are appended"]
pub struct ControlResult<T> {
    pub records: Vec<MetadataRecord>,
    /// Whether all records must be in one log entry. If not, every prefix of them leads to a valid image.
    pub atomic: bool,
    pub response: T,
}

impl<T> ControlResult<T> {
    /// A decision whose records must be applied together.
    pub fn atomic(records: Vec<MetadataRecord>, response: T) -> Self {
        Self { records, atomic: true, response }
    }

    /// A decision that may be split over several log entries. If the controller fails, perhaps only
    /// the first of them are applied.
    pub fn stepwise(records: Vec<MetadataRecord>, response: T) -> Self {
        Self { records, atomic: false, response }
    }

    /// The records of each log entry to append, and the response. No entry is empty.
    pub fn into_entries(self) -> (Vec<Vec<MetadataRecord>>, T) {
        let Self { records, atomic, response } = self;
        let size = if atomic { records.len() } else { ENTRY_RECORDS_MAX };
        let mut records = records.into_iter();
        let mut entries = Vec::new();
        while records.len() > 0 {
            entries.push(records.by_ref().take(size).collect());
        }
        (entries, response)
    }

    /// The same decision with another response.
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> ControlResult<U> {
        ControlResult { records: self.records, atomic: self.atomic, response: f(self.response) }
    }
}

/// The offset of the last entry of a stepwise decision with `record_count` records, whose first entry gets
/// the offset `next_offset`. Without records, the offset before that.
pub(crate) fn last_entry_offset(next_offset: Offset, record_count: usize) -> Offset {
    let entry_count = record_count.div_ceil(ENTRY_RECORDS_MAX) as i64;
    Offset(next_offset.0.saturating_add(entry_count).saturating_sub(1))
}
