//! Keeps the known damage of remote records in the log directories, so that a restart does not make the
//! cluster look healthy. The file has a line `TOPIC-ID PARTITION START END` for each range of offsets, and
//! exists only while there is damage.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::ops::Range;

use klamm_log::fs::{read_file, replace_file};
use klamm_log::{LogManager, REMOTE_DAMAGE_FILE};
use klamm_tier::segment::PartitionKey;
use klamm_types::{Offset, PartitionId};

const FILE_BYTES_MAX: u64 = 256 << 20;

pub(super) type KnownRanges = BTreeMap<PartitionKey, Vec<Range<Offset>>>;

/// Reads the files of all directories. Waits for the disks.
pub(super) fn load(logs: &LogManager) -> KnownRanges {
    let mut known = KnownRanges::new();
    for (dir, _) in logs.directories() {
        let path = dir.path().join(REMOTE_DAMAGE_FILE);
        match read_file(dir.fs().as_ref(), &path, FILE_BYTES_MAX) {
            Ok(bytes) => {
                for (partition, offsets) in String::from_utf8_lossy(&bytes).lines().filter_map(parse_line) {
                    known.entry(partition).or_default().push(offsets);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the known remote damage");
            }
        }
    }
    known
}

/// Writes the file of each directory in service. Waits for the disks.
pub(super) fn store(logs: &LogManager, known: &KnownRanges) -> io::Result<()> {
    let mut text = String::new();
    for (PartitionKey { topic, partition }, ranges) in known {
        for offsets in ranges {
            let _ = writeln!(text, "{topic} {partition} {} {}", offsets.start, offsets.end);
        }
    }
    let mut result = Ok(());
    for (dir, _) in logs.directories().into_iter().filter(|(_, state)| state.is_ok()) {
        let path = dir.path().join(REMOTE_DAMAGE_FILE);
        let written = if text.is_empty() {
            let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
            dir.fs().remove_file(&path).or_else(|error| if is_gone(&error) { Ok(()) } else { Err(error) })
        } else {
            replace_file(dir.fs().as_ref(), &path, text.as_bytes())
        };
        result = result.and(written);
    }
    result
}

fn parse_line(line: &str) -> Option<(PartitionKey, Range<Offset>)> {
    let mut fields = line.split(' ');
    let topic = fields.next()?.parse().ok()?;
    let partition = PartitionId(fields.next()?.parse().ok()?);
    let mut offset = || fields.next()?.parse().ok().map(Offset);
    let offsets = offset()?..offset()?;
    (!offsets.is_empty()).then_some((PartitionKey::new(topic, partition), offsets))
}
