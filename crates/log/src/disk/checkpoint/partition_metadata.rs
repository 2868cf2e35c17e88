//! `partition.metadata`: the topic id of a partition's directory, the partition's index, and whether it has a
//! segment list. That list names the segments that the log must have, and the note here reveals its loss.

use std::path::Path;

use klamm_types::{PartitionId, TopicId};

use super::table::read_text;
use crate::disk::fs::LogFs;
use crate::error::LogError;

/// The name of the file in a partition's directory.
pub const PARTITION_METADATA_FILE: &str = "partition.metadata";

/// The last line, if the partition has a segment list.
const SEGMENT_LIST_LINE: &str = "segment_list: true\n";

/// Reads `path`; `None` if there is no such file.
pub fn read_topic_id(fs: &dyn LogFs, path: &Path) -> Result<Option<TopicId>, LogError> {
    read_text(fs, path)?.map(|text| parse_topic_id(&text, path)).transpose()
}

/// The topic's id in `text`, which is that of the file at `path`.
pub(crate) fn parse_topic_id(text: &str, path: &Path) -> Result<TopicId, LogError> {
    let damaged = |reason: String| LogError::Damaged {
        path: path.to_owned(),
        reason: format!("{reason}; move this file away and start again, and the broker writes a new one"),
    };
    let mut lines = text.lines();
    if lines.next() != Some("version: 0") {
        return Err(damaged("the first line is not 'version: 0'".to_owned()));
    }
    let id = lines
        .next()
        .and_then(|line| line.strip_prefix("topic_id: "))
        .ok_or_else(|| damaged("the second line is not 'topic_id: '".to_owned()))?;
    // Only a complete line counts: the first write of the file may be torn. With a wrong id the log would be
    // set aside as that of another topic, and an empty one would take its place.
    let checksum =
        text.split_inclusive('\n').find_map(|line| line.strip_prefix("checksum: ")?.strip_suffix('\n'));
    if checksum.is_some_and(|checksum| checksum.trim_end().parse() != Ok(crc32c::crc32c(id.as_bytes()))) {
        return Err(damaged("the topic id does not match its checksum".to_owned()));
    }
    match id.parse() {
        Ok(id) if id != TopicId::ZERO => Ok(id),
        Ok(_) => Err(damaged("the topic id is zero".to_owned())),
        Err(e) => Err(damaged(e.to_string())),
    }
}

/// Fails if `text`, that of the file at `path`, was written for another partition. Kafka and older versions
/// write no index.
pub(crate) fn check_partition(text: &str, path: &Path, partition: PartitionId) -> Result<(), LogError> {
    // Only a complete line counts: the first write of the file may be torn.
    let index = |line: &str| line.strip_prefix("partition: ")?.strip_suffix('\n')?.parse().ok();
    match text.split_inclusive('\n').nth(2).and_then(index).map(PartitionId) {
        Some(found) if found != partition => Err(LogError::Damaged {
            path: path.to_owned(),
            reason: format!("it is a copy of partition {found}; move the directory away and start again"),
        }),
        _ => Ok(()),
    }
}

/// Whether the file at `path` says that the partition has a segment list. Kafka and older versions keep none.
pub(crate) fn expects_segment_list(fs: &dyn LogFs, path: &Path) -> Result<bool, LogError> {
    match read_text(fs, path) {
        Err(LogError::Damaged { .. }) => Ok(false),
        read => Ok(read?.is_some_and(|text| names_segment_list(&text))),
    }
}

/// The same for the text of the file.
pub(crate) fn names_segment_list(text: &str) -> bool {
    text.ends_with(SEGMENT_LIST_LINE)
}

/// The content of the file. Kafka reads only the first two lines (`PartitionMetadataReadBuffer`).
pub(crate) fn render_topic_id(id: TopicId, partition: PartitionId, has_segment_list: bool) -> String {
    let checksum = crc32c::crc32c(id.to_string().as_bytes());
    let last_line = if has_segment_list { SEGMENT_LIST_LINE } else { "" };
    format!("version: 0\ntopic_id: {id}\npartition: {partition}\nchecksum: {checksum}\n{last_line}")
}
