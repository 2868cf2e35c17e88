//! The first step of opening a log: creates the partition's directory, and reads or writes the topic id in
//! its `partition.metadata`.

use klamm_types::TopicId;

use crate::disk::checkpoint::{
    PARTITION_METADATA_FILE, check_partition, names_segment_list, parse_topic_id, read_text, render_topic_id,
};
use crate::disk::fs::write_file;
use crate::disk::partition_dir::PartitionDir;
use crate::error::{Describe as _, LogError};
use crate::flush::state::Creation;

pub(super) struct Identity {
    /// `None` if neither the caller nor the directory knows it.
    pub(super) topic_id: Option<TopicId>,
    /// For the first flush of a new log, which makes its files durable.
    pub(super) created: Option<Creation>,
    pub(super) is_list_expected: bool,
}

/// Makes sure that the directory exists and belongs to the topic `wanted`. `is_new` means that the log has no
/// recovery point, so that none of its files is known to be durable.
pub(super) fn identify(
    dir: &PartitionDir,
    wanted: Option<TopicId>,
    is_new: bool,
) -> Result<Identity, LogError> {
    let path = dir.path();
    let metadata = path.join(PARTITION_METADATA_FILE);
    let text = unless_torn(read_text(dir.fs(), &metadata), is_new)?;
    // Even a `mkdir` that fails locks the parent, for which all other threads of a start would wait.
    if text.is_none() {
        dir.fs().create_dir_all(&path).describe("create", &path)?;
    }
    let parent_syncs = dir.log_dir().syncs_begun();
    let created = |is_id_fresh| is_new.then_some(Creation { parent_syncs, is_id_fresh });
    let found = unless_torn(text.as_ref().map(|text| parse_topic_id(text, &metadata)).transpose(), is_new)?;
    let text = text.unwrap_or_default();
    check_partition(&text, &metadata, dir.partition.partition)?;
    match (wanted, found) {
        (Some(wanted), Some(found)) if wanted != found => Err(LogError::Damaged {
            path: metadata,
            reason: format!("it belongs to topic {found}, not {wanted}"),
        }),
        (Some(id), None) => {
            let text = render_topic_id(id, dir.partition.partition, false);
            write_file(dir.fs(), &metadata, text.as_bytes()).describe("write", &metadata)?;
            Ok(Identity { topic_id: wanted, created: created(true), is_list_expected: false })
        }
        _ => Ok(Identity {
            topic_id: found,
            created: created(false),
            is_list_expected: names_segment_list(&text),
        }),
    }
}

/// Any file of a log that was never flushed may be incomplete, and then counts as missing.
fn unless_torn<T>(read: Result<Option<T>, LogError>, is_new: bool) -> Result<Option<T>, LogError> {
    match read {
        Err(LogError::Damaged { .. }) if is_new => Ok(None),
        read => read,
    }
}
