//! Reads and writes the checkpoints of a log directory that have one offset for each partition, such as
//! `recovery-point-offset-checkpoint`.

use std::collections::BTreeMap;
use std::path::Path;

use klamm_types::{Offset, PartitionId, TopicName, TopicPartition};

use super::table;
use crate::disk::fs::{LogFs, replace_file};
use crate::error::{Describe as _, LogError};

/// Marks the row with the checksum. Kafka and older versions take it for a deleted partition, and drop it
/// when they write the file.
const CHECKSUM_PARTITION: PartitionId = PartitionId(-1);

/// The content of one of the directory-level checkpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetCheckpoint(pub BTreeMap<TopicPartition, Offset>);

impl OffsetCheckpoint {
    /// Reads `path`; empty if there is no such file.
    pub fn read(fs: &dyn LogFs, path: &Path) -> Result<Self, LogError> {
        let rows = table::read(fs, path, parse_row)?.unwrap_or_default().into_iter();
        let (checksums, rows): (Vec<_>, Vec<_>) =
            rows.partition(|(tp, _)| tp.partition == CHECKSUM_PARTITION);
        let read = Self(rows.into_iter().collect());
        match checksums.iter().all(|(_, stored)| stored.0 == i64::from(checksum(read.rows()))) {
            true => Ok(read),
            false => {
                Err(LogError::Damaged { path: path.to_owned(), reason: "its checksum is wrong".to_owned() })
            }
        }
    }

    /// Replaces `path`. Durable on return.
    ///
    /// # Errors
    /// Errors of the disk; the file then has either the old or the new content.
    pub fn write(&self, fs: &dyn LogFs, path: &Path) -> Result<(), LogError> {
        let text = table::render(self.rows());
        Ok(replace_file(fs, path, text.as_bytes()).describe("replace", path)?)
    }

    /// Like [`write`](Self::write), with a checksum in a last row. A wrong digit in a log start would
    /// otherwise delete records on all replicas.
    pub(crate) fn write_checked(&self, fs: &dyn LogFs, path: &Path) -> Result<(), LogError> {
        let mut rows: Vec<_> = self.rows().collect();
        if !rows.is_empty() {
            let checksum = checksum(&rows);
            rows.push(format!("checksum {CHECKSUM_PARTITION} {checksum}"));
        }
        let text = table::render(rows.into_iter());
        Ok(replace_file(fs, path, text.as_bytes()).describe("replace", path)?)
    }

    fn rows(&self) -> impl ExactSizeIterator<Item = String> {
        self.0.iter().map(|(tp, offset)| format!("{} {} {offset}", tp.topic, tp.partition))
    }
}

fn checksum(rows: impl IntoIterator<Item = impl AsRef<str>>) -> u32 {
    rows.into_iter().fold(0, |crc, row| crc32c::crc32c_append(crc, row.as_ref().as_bytes()))
}

fn parse_row(line: &str) -> Option<(TopicPartition, Offset)> {
    let mut fields = line.split_whitespace();
    let topic = TopicName::new(fields.next()?).ok()?;
    let partition = PartitionId(fields.next()?.parse().ok()?);
    let offset = Offset(fields.next()?.parse().ok()?);
    fields.next().is_none().then_some((TopicPartition::new(topic, partition), offset))
}
