//! Prints what a file of a log holds, for `klamm log dump`.

use std::io::{self, BufWriter, Write};
use std::path::Path;

use klamm_log::fs::{LogFs as _, RealFs};
use klamm_log::inspect::{
    BATCH_BYTES_MAX, ContentKind, DECOMPRESSED_BYTES_MAX, FoundBatch, IndexEntryValue, IndexFile,
    InspectError, SegmentFile, SegmentItem, StateFile, read_state,
};
use klamm_record::RecordBatch;
use serde::Serialize;

use crate::process::say;
use crate::shown::json_line;

mod rows;
mod table;

use rows::{BatchRow, Row};

/// What a dump shows, and how.
#[derive(Clone, Copy, Debug)]
pub struct DumpOptions {
    pub is_json: bool,
    /// Whether the records of each batch are shown below it.
    pub has_records: bool,
}

/// Why a dump has stopped.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    #[error(transparent)]
    Inspect(#[from] InspectError),
    #[error(transparent)]
    Output(#[from] io::Error),
}

impl From<klamm_log::StorageError> for DumpError {
    fn from(error: klamm_log::StorageError) -> Self {
        Self::Inspect(error.into())
    }
}

/// Prints a file. Returns whether it is damaged.
pub fn print_file(out: &mut dyn Write, path: &Path, options: DumpOptions) -> Result<bool, DumpError> {
    let mut dump = Dump { options, stdout: BufWriter::new(out), path, damaged: false };
    dump.file()?;
    // The caller flushes `out`, and decides what a failure of that means for the exit code.
    dump.stdout.into_inner().map_err(io::IntoInnerError::into_error)?;
    Ok(dump.damaged)
}

/// A row and its file, in JSON.
#[derive(Serialize)]
struct FileRow<'a> {
    file: String,
    #[serde(flatten)]
    row: &'a Row<'a>,
}

/// The dump of one file.
struct Dump<'a> {
    options: DumpOptions,
    stdout: BufWriter<&'a mut dyn Write>,
    path: &'a Path,
    damaged: bool,
}

impl Dump<'_> {
    fn file(&mut self) -> Result<(), DumpError> {
        let path = self.path;
        // Report a missing file or a directory before an unknown name.
        let stat = RealFs.stat(path).and_then(|stat| stat.ok_or_else(|| io::ErrorKind::NotFound.into()));
        let stat =
            stat.map_err(|source| klamm_log::StorageError { verb: "open", path: path.into(), source })?;
        if stat.is_dir {
            return Err(InspectError::IsDirectory { path: path.into() }.into());
        }
        let unknown = || InspectError::UnknownKind { path: path.into() };
        let kind = ContentKind::of_path(path).ok_or_else(unknown)?;
        match kind {
            ContentKind::Batches | ContentKind::MetadataSnapshot => {
                let file = SegmentFile::open(&RealFs, path)?;
                self.title(kind, file.len())?;
                self.batches(&file)
            }
            ContentKind::OffsetIndex | ContentKind::TimeIndex | ContentKind::TxnIndex => {
                let index = IndexFile::open(&RealFs, path)?;
                self.title(kind, stat.len)?;
                self.entries(index)
            }
            ContentKind::Producers
            | ContentKind::LeaderEpochs
            | ContentKind::TopicId
            | ContentKind::Offsets
            | ContentKind::MetaProperties
            | ContentKind::CleanShutdown => {
                let state = read_state(&RealFs, path)?;
                self.title(kind, stat.len)?;
                self.state(&state)
            }
        }
    }

    /// In a table the file is printed once above its rows; in JSON it is part of each row.
    fn title(&mut self, kind: ContentKind, bytes: u64) -> Result<(), DumpError> {
        if !self.options.is_json {
            table::title(&mut self.stdout, self.path, kind.name(), bytes)?;
        }
        Ok(())
    }

    fn row(&mut self, row: &Row<'_>) -> Result<(), DumpError> {
        self.damaged |= row.is_damage();
        if self.options.is_json {
            json_line(&mut self.stdout, &FileRow { file: self.path.display().to_string(), row })?;
        } else {
            table::row(&mut self.stdout, row)?;
        }
        Ok(())
    }

    fn batches(&mut self, file: &SegmentFile) -> Result<(), DumpError> {
        let mut walk = file.walk();
        while let Some(item) = walk.next_item()? {
            match item {
                SegmentItem::Damage(damage) => {
                    let end = damage.resumes_at.unwrap_or(file.len());
                    self.row(&Row::damage(damage.position, end - damage.position, &damage.reason))?;
                }
                SegmentItem::Batch(batch) => {
                    self.row(&Row::Batch(BatchRow::new(&batch)))?;
                    if self.options.has_records {
                        self.records(file, &batch)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn records(&mut self, file: &SegmentFile, batch: &FoundBatch) -> Result<(), DumpError> {
        let Some(bytes) = file.read(batch)? else {
            say(&format!(
                "{}: the batch at byte {} has more than {BATCH_BYTES_MAX} bytes; its records are not shown",
                self.path.display(),
                batch.position
            ));
            return Ok(());
        };
        let size = bytes.len() as u64;
        let records = RecordBatch::parse(&bytes)
            .and_then(|parsed| parsed.records(DECOMPRESSED_BYTES_MAX).map(|records| (parsed, records)));
        let (parsed, mut records) = match records {
            Ok(both) => both,
            Err(reason) => return self.row(&Row::damage(batch.position, size, &reason)),
        };
        loop {
            match records.next_record() {
                Ok(Some(record)) => self.row(&Row::record(&parsed, &record))?,
                Ok(None) => return Ok(()),
                Err(reason) => return self.row(&Row::damage(batch.position, size, &reason)),
            }
        }
    }

    fn entries(&mut self, mut index: IndexFile) -> Result<(), DumpError> {
        let base_offset = index.base_offset();
        let absolute = |relative: u32| base_offset.0.saturating_add(i64::from(relative));
        while let Some(item) = index.next_item()? {
            let position = item.position;
            let row = match item.entry {
                None => Row::InvalidEntry { position },
                Some(IndexEntryValue::Offset(entry)) => Row::OffsetEntry {
                    position,
                    offset: absolute(entry.relative_offset),
                    target: entry.position,
                },
                Some(IndexEntryValue::Time(entry)) => Row::TimeEntry {
                    position,
                    timestamp_ms: entry.timestamp.0,
                    offset: absolute(entry.relative_offset),
                },
                Some(IndexEntryValue::Txn(entry)) => Row::TxnEntry {
                    position,
                    producer_id: entry.producer_id.0,
                    first_offset: entry.first_offset.0,
                    last_offset: entry.last_offset.0,
                    last_stable_offset: entry.last_stable_offset.0,
                },
            };
            self.row(&row)?;
        }
        Ok(())
    }

    fn state(&mut self, state: &StateFile) -> Result<(), DumpError> {
        match state {
            StateFile::LeaderEpochs(epochs) => epochs.entries().iter().try_for_each(|entry| {
                let epoch = entry.epoch.0;
                let start_offset = entry.start_offset.0;
                self.row(&Row::LeaderEpoch { epoch, start_offset })
            }),
            StateFile::TopicId(id) => self.row(&Row::TopicId { topic_id: id.to_string() }),
            StateFile::Offsets(offsets) => offsets.0.iter().try_for_each(|(partition, offset)| {
                let topic = partition.topic.as_str();
                let partition = partition.partition.0;
                self.row(&Row::PartitionOffset { topic, partition, offset: offset.0 })
            }),
            StateFile::MetaProperties(meta) => self.row(&Row::MetaProperties {
                cluster_id: &meta.cluster_id,
                node_id: meta.node_id.0,
                // Kafka writes directory ids in the same form as topic ids.
                directory_id: klamm_types::TopicId(*meta.directory_id.as_bytes()).to_string(),
                quorum_id: meta.quorum_id.map(|quorum| quorum.to_string()),
            }),
            StateFile::CleanShutdown(marker) => {
                self.row(&Row::CleanShutdown { broker_epoch: marker.broker_epoch.0 })
            }
            StateFile::Producers(producers) => producers
                .iter()
                .try_for_each(|(producer_id, entry)| self.row(&Row::producer(*producer_id, entry))),
        }
    }
}
