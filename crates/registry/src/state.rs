//! The registry as a pure state machine over the records of `_schemas`.

mod error;

pub(crate) use error::RegistryError;

/// A record of `_schemas`. No value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

impl Record {
    /// The record that changes nothing. A new writer appends it to find the end of the topic.
    pub(crate) fn noop() -> Self {
        Self { key: br#"{"keytype":"NOOP","magic":0}"#.to_vec(), value: None }
    }
}

/// Records to append, and the response to send once they are applied. There may be no records.
#[derive(Debug)]
#[must_use]
pub(crate) struct Decision<T> {
    pub records: Vec<Record>,
    pub outcome: T,
}

/// Why a record was not applied, or only in part. The record stays in the topic.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Skipped {
    #[error("the record is not JSON of a schema registry: {0}")]
    Unreadable(#[from] serde_json::Error),
}

/// Sizes, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Subjects with a version that is not deleted.
    pub subjects: usize,
    /// Versions that are not deleted.
    pub versions: usize,
    /// Ids, of all contexts.
    pub schemas: usize,
    /// The texts of those.
    pub schema_bytes: usize,
}

/// What the records of `_schemas` say.
#[derive(Debug, Default)]
pub(crate) struct State {
    counts: Counts,
}

impl State {
    /// Applies the next record of the topic.
    pub(crate) fn apply(&mut self, key: &[u8], _value: Option<&[u8]>) -> Result<(), Skipped> {
        serde_json::from_slice::<serde::de::IgnoredAny>(key)?;
        Ok(())
    }

    pub(crate) fn counts(&self) -> Counts {
        self.counts
    }
}
