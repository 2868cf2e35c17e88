//! Finds partition directories that were removed while the node was stopped.
//!
//! Without this check the broker would create empty logs in their place, and register as one that has lost
//! nothing.

use std::collections::BTreeSet;
use std::path::PathBuf;

use klamm_types::{Offset, TopicPartition};

use super::deletion::was_taken_away;
use crate::disk::checkpoint::OffsetCheckpoint;
use crate::disk::log_dir::{LogDir, OffsetKind};
use crate::error::LogError;

/// The partitions that had flushed records in `dir`, and now have a directory in none of `all_dirs`. `names`
/// are the directories in `dir`; they show which partitions the broker itself has deleted or set aside.
pub(super) fn find(
    dir: &LogDir,
    names: &BTreeSet<String>,
    all_dirs: &[PathBuf],
) -> Result<Vec<TopicPartition>, LogError> {
    let points =
        match OffsetCheckpoint::read(dir.fs().as_ref(), &dir.path().join(OffsetKind::RecoveryPoint.file())) {
            Err(LogError::Damaged { .. }) => return Ok(Vec::new()),
            read => read?,
        };
    let is_missing = |partition: &TopicPartition| {
        let name = partition.to_string();
        let is_in = |other: &PathBuf| dir.fs().stat(&other.join(&name)).is_ok_and(|found| found.is_some());
        !names.contains(&name) && !was_taken_away(partition, names) && !all_dirs.iter().any(is_in)
    };
    let with_records = points.0.into_iter().filter(|(_, point)| *point > Offset::ZERO);
    Ok(with_records.map(|(partition, _)| partition).filter(is_missing).collect())
}
