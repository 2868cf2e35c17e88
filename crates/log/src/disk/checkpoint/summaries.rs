//! `log-summaries`: the [summaries](crate::summary) of the idle logs in a log directory.
//!
//! ```text
//!   klamm log summaries 1
//!   100000                        the number of summaries
//!   checksum u64 | entries        XXH3 of the entries, which are (topic, partition, summary) in bincode
//! ```

use std::collections::BTreeMap;
use std::path::Path;

use bincode::Options as _;
use klamm_types::{PartitionId, TopicName, TopicPartition};
use twox_hash::XxHash3_64;

use crate::disk::fs::{LogFs, read_file, replace_file};
use crate::error::{Describe as _, StorageError};
use crate::summary::kept::LogSummary;

/// The name of the file in a log directory.
pub const SUMMARIES_FILE: &str = "log-summaries";

const FIRST_LINE: &str = "klamm log summaries 1\n";
const FILE_LEN_MAX: u64 = 1 << 30;

type Entry<'a> = (&'a str, i32, &'a [u8]);

/// The file of one log directory.
#[derive(Debug, Default)]
pub(crate) struct SummariesFile {
    /// The checksum in the file, if this process has read or written a valid one.
    checksum: Option<u64>,
}

impl SummariesFile {
    /// Reads the summaries of `dir`. A file that is missing, damaged or of another version has none.
    pub(crate) fn read(fs: &dyn LogFs, dir: &Path) -> (Self, BTreeMap<TopicPartition, LogSummary>) {
        let bytes = read_file(fs, &dir.join(SUMMARIES_FILE), FILE_LEN_MAX).unwrap_or_default();
        let Some((checksum, entries)) = parse(&bytes) else { return Default::default() };
        let named = |(topic, partition, summary): Entry<'_>| {
            let partition = TopicPartition::new(TopicName::new(topic).ok()?, PartitionId(partition));
            Some((partition, LogSummary(summary.into())))
        };
        (Self { checksum: Some(checksum) }, entries.into_iter().filter_map(named).collect())
    }

    /// Durably replaces the file, unless it has these summaries already. Returns whether it did.
    pub(crate) fn write(
        &mut self,
        fs: &dyn LogFs,
        dir: &Path,
        summaries: &[(&TopicPartition, LogSummary)],
    ) -> Result<bool, StorageError> {
        if summaries.is_empty() && self.checksum.is_none() {
            return Ok(false);
        }
        let entries: Vec<Entry<'_>> = summaries
            .iter()
            .map(|(name, summary)| (name.topic.as_str(), name.partition.0, &*summary.0))
            .collect();
        let body = bincode::options().serialize(&entries).expect("a vector accepts all bytes");
        let checksum = XxHash3_64::oneshot(&body);
        if self.checksum == Some(checksum) {
            return Ok(false);
        }
        let head = format!("{FIRST_LINE}{}\n", entries.len());
        let path = dir.join(SUMMARIES_FILE);
        let written = replace_file(fs, &path, &[head.as_bytes(), &checksum.to_be_bytes(), &body].concat());
        if written.is_err() {
            // The temporary file may be large, and a full disk needs its space.
            _ = fs.remove_file(&path.with_added_extension("tmp"));
        }
        written.describe("replace", &path)?;
        self.checksum = Some(checksum);
        Ok(true)
    }
}

fn parse(bytes: &[u8]) -> Option<(u64, Vec<Entry<'_>>)> {
    let after_count = bytes.strip_prefix(FIRST_LINE.as_bytes())?.splitn(2, |byte| *byte == b'\n').nth(1)?;
    let (checksum, body) = after_count.split_first_chunk()?;
    let checksum = Some(u64::from_be_bytes(*checksum)).filter(|found| *found == XxHash3_64::oneshot(body))?;
    Some((checksum, bincode::options().deserialize(body).ok()?))
}
