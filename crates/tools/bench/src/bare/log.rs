//! The files of a bare node, and the ways to make them durable.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use anyhow::{Context, ensure};

use super::next_batch;

/// The bytes before a batch's checksum, and before what it covers (KIP-98).
const CRC_AT: usize = 17;
const CRC_COVERS_FROM: usize = 21;
const JOURNAL_BYTES: u64 = 64 << 20;

/// What a node does before it acknowledges the batches of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Design {
    /// It appends each to the file of its partition, and syncs nothing
    Cached,
    /// It also syncs these files
    Segments,
    /// It also writes them to a journal, whose blocks exist already, and syncs only that
    Journal,
    /// It appends them to one file for all partitions, and syncs that
    OneFile,
}

#[derive(Debug, clap::Args)]
pub(crate) struct LogOptions {
    /// The directory to create
    pub(super) directory: PathBuf,
    #[arg(long, value_enum, default_value = "cached")]
    pub(super) design: Design,
    /// The batches go to so many partitions in turn
    #[arg(long, default_value_t = 1)]
    pub(super) partitions: usize,
}

pub(super) struct BareLog {
    design: Design,
    segments: Vec<Written>,
    journal: Option<Written>,
    batches: usize,
}

struct Written {
    file: File,
    end: u64,
    is_synced: bool,
}

impl BareLog {
    pub(super) fn create(options: &LogOptions) -> anyhow::Result<Self> {
        let LogOptions { directory, design, partitions } = options;
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        let files = if *design == Design::OneFile { 1 } else { (*partitions).max(1) };
        let segments = (0..files).map(|index| Written::create(directory.join(index.to_string())));
        let segments = segments.collect::<anyhow::Result<_>>()?;
        let journal = (*design == Design::Journal).then(|| Written::zeroed(directory.join("journal")));
        Ok(Self { design: *design, segments, journal: journal.transpose()?, batches: 0 })
    }

    /// Checks and stores batches, each behind its length. Returns how many there were.
    pub(super) fn append(&mut self, framed: &[u8]) -> anyhow::Result<usize> {
        let before = self.batches;
        let mut rest = framed;
        while let Some(batch) = next_batch(rest) {
            let stored = batch.get(CRC_AT..CRC_COVERS_FROM).context("a batch is short")?;
            let crc = crc32c::crc32c(batch.get(CRC_COVERS_FROM..).unwrap_or_default());
            ensure!(stored == crc.to_be_bytes(), "a checksum is wrong");
            if self.design != Design::OneFile {
                self.next_segment()?.write(batch)?;
            }
            rest = rest.get(4 + batch.len()..).unwrap_or_default();
            self.batches += 1;
        }
        if self.batches > before {
            self.make_durable(framed)?;
        }
        Ok(self.batches - before)
    }

    fn next_segment(&mut self) -> anyhow::Result<&mut Written> {
        let index = self.batches % self.segments.len();
        self.segments.get_mut(index).context("no such partition")
    }

    fn make_durable(&mut self, framed: &[u8]) -> anyhow::Result<()> {
        match (&mut self.journal, self.design) {
            (_, Design::Cached) => return Ok(()),
            (Some(journal), _) if journal.end + framed.len() as u64 <= JOURNAL_BYTES => {
                journal.write(framed)?;
                return journal.sync();
            }
            (Some(journal), _) => journal.end = 0,
            (None, Design::OneFile) => self.next_segment()?.write(framed)?,
            (None, _) => {}
        }
        self.segments.iter_mut().try_for_each(Written::sync)
    }
}

impl Written {
    fn create(path: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&path).with_context(move || path.display().to_string())?;
        Ok(Self { file, end: 0, is_synced: true })
    }

    /// A journal whose syncs need not change the file system's metadata.
    fn zeroed(path: PathBuf) -> anyhow::Result<Self> {
        let mut journal = Self::create(path)?;
        // Page by page: a larger write would get a larger unit of the page cache, all of which each sync then visits.
        while journal.end < JOURNAL_BYTES {
            journal.write(&[0; 4096])?;
        }
        journal.sync()?;
        Ok(Self { end: 0, ..journal })
    }

    fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.file.write_all_at(bytes, self.end)?;
        self.end += bytes.len() as u64;
        self.is_synced = false;
        Ok(())
    }

    fn sync(&mut self) -> anyhow::Result<()> {
        if !self.is_synced {
            self.file.sync_data()?;
            self.is_synced = true;
        }
        Ok(())
    }
}

#[cfg(test)]
impl LogOptions {
    pub(super) fn cached(directory: PathBuf) -> Self {
        Self { directory, design: Design::Cached, partitions: 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{batch, framed};
    use super::*;

    #[test]
    fn a_durable_design_syncs_every_batch_in_some_file() {
        let batch = batch(100, 1000).unwrap().0;
        let three = framed(&batch).unwrap().repeat(3);
        for (design, bytes) in [
            (Design::Cached, 0),
            (Design::Segments, 3 * batch.len()),
            (Design::Journal, three.len()),
            (Design::OneFile, three.len()),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let options = LogOptions { directory: dir.path().to_owned(), design, partitions: 2 };
            let mut log = BareLog::create(&options).unwrap();
            assert_eq!(log.append(&three).unwrap(), 3);
            let synced = log.segments.iter().chain(&log.journal).filter(|file| file.is_synced);
            assert_eq!(synced.map(|file| file.end).sum::<u64>(), bytes as u64, "{design:?}");
        }
    }
}
