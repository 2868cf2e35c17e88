//! Derives the content of a file from its name.

use std::path::Path;

use klamm_types::Offset;

use crate::disk::checkpoint::{LEADER_EPOCH_FILE, MetaProperties, PARTITION_METADATA_FILE};
use crate::disk::log_dir::{
    CLEANED_FILE, FINGERPRINT_FILE, FLUSHED_END_FILE, LOG_START_FILE, RECOVERY_POINT_FILE,
};
use crate::disk::names::FileKind;
use crate::manager::HIGH_WATERMARK_FILE;

/// The marker of a clean shutdown.
pub(super) const CLEAN_SHUTDOWN_FILE: &str = ".kafka_cleanshutdown";
/// Suffixes of files that are being created, swapped or removed. They do not change the kind of content.
const PASSING_SUFFIXES: [&str; 3] = [".deleted", ".cleaned", ".swap"];

/// The kind of content of a file in a log or a log directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ContentKind {
    /// `.log`: batches.
    Batches,
    /// `.checkpoint`: a snapshot of Kafka's metadata log (KIP-630), as batches.
    MetadataSnapshot,
    /// `.index`: offset to position.
    OffsetIndex,
    /// `.timeindex`: timestamp to offset.
    TimeIndex,
    /// `.txnindex`: aborted transactions.
    TxnIndex,
    /// `.snapshot`: the producers' state at an offset.
    Producers,
    /// `leader-epoch-checkpoint`.
    LeaderEpochs,
    /// `partition.metadata`: the topic's id.
    TopicId,
    /// A checkpoint with an offset per partition.
    Offsets,
    MetaProperties,
    /// `.kafka_cleanshutdown`.
    CleanShutdown,
}

impl ContentKind {
    /// The kind of content by file name; `None` if no such file exists in a log. Ignores the suffixes
    /// `.deleted`, `.cleaned` and `.swap`.
    pub fn of_name(name: &str) -> Option<Self> {
        let name = PASSING_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
        match name {
            LEADER_EPOCH_FILE => return Some(Self::LeaderEpochs),
            PARTITION_METADATA_FILE => return Some(Self::TopicId),
            RECOVERY_POINT_FILE | HIGH_WATERMARK_FILE | LOG_START_FILE | CLEANED_FILE | FINGERPRINT_FILE
            | FLUSHED_END_FILE => {
                return Some(Self::Offsets);
            }
            MetaProperties::FILE => return Some(Self::MetaProperties),
            CLEAN_SHUTDOWN_FILE => return Some(Self::CleanShutdown),
            _ => {}
        }
        if name.ends_with(".checkpoint") {
            return Some(Self::MetadataSnapshot);
        }
        FileKind::parse_name(name).map(|(_, kind)| match kind {
            FileKind::Log => Self::Batches,
            FileKind::OffsetIndex => Self::OffsetIndex,
            FileKind::TimeIndex => Self::TimeIndex,
            FileKind::TxnIndex => Self::TxnIndex,
            FileKind::Snapshot => Self::Producers,
        })
    }

    /// [`of_name`](Self::of_name) of the last part of `path`.
    pub fn of_path(path: &Path) -> Option<Self> {
        Self::of_name(path.file_name()?.to_str()?)
    }

    /// The offset that the name of a segment's file, or of a producer snapshot, begins with; `None` for other
    /// names.
    pub fn offset_of_path(path: &Path) -> Option<Offset> {
        let name = path.file_name()?.to_str()?;
        let name = PASSING_SUFFIXES.iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(name);
        FileKind::parse_name(name).map(|(offset, _)| offset)
    }

    /// A stable name in lower case with underscores, for output that programs read.
    pub fn name(self) -> &'static str {
        match self {
            Self::Batches => "batches",
            Self::MetadataSnapshot => "metadata_snapshot",
            Self::OffsetIndex => "offset_index",
            Self::TimeIndex => "time_index",
            Self::TxnIndex => "txn_index",
            Self::Producers => "producers",
            Self::LeaderEpochs => "leader_epochs",
            Self::TopicId => "topic_id",
            Self::Offsets => "offsets",
            Self::MetaProperties => "meta_properties",
            Self::CleanShutdown => "clean_shutdown",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_determines_the_kind_of_a_file() {
        let of = ContentKind::of_name;
        assert_eq!(of("00000000000000000042.log"), Some(ContentKind::Batches));
        assert_eq!(of("00000000000000000042.log.deleted"), Some(ContentKind::Batches));
        assert_eq!(of("00000000000000000042.timeindex.swap"), Some(ContentKind::TimeIndex));
        assert_eq!(of("00000000000000000000-0000000000.checkpoint"), Some(ContentKind::MetadataSnapshot));
        assert_eq!(of("replication-offset-checkpoint"), Some(ContentKind::Offsets));
        assert_eq!(of("leader-epoch-checkpoint"), Some(ContentKind::LeaderEpochs));
        assert_eq!(of("42.log"), None);
        assert_eq!(of("notes.txt"), None);
        let path = Path::new("/data/t-0/00000000000000000042.index");
        assert_eq!(ContentKind::offset_of_path(path), Some(Offset(42)));
    }
}
