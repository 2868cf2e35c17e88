//! Keeps the page cache full, as on a server that has run for a while.
//!
//! A virtual machine may give memory that is free back to its host, which takes it again page by page when a file is written: five
//! times the cost of a write into pages that the machine has. What is measured then is what was free, and for how long.
//! Pages of a file that is not needed are not given back, and make room at once for those of files that are written.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use anyhow::Context;

use crate::machine;

/// The memory to leave free: the kernel's own reserve, and a little more.
const FREE_KIB: u64 = 256 << 10;
/// How much is read at a time.
const READ_LEN: usize = 4 << 20;
/// The number of reads between two checks of the free memory.
const STRIDE: usize = 32;

/// A sparse file that is kept open while its cached pages fill the free memory.
pub(crate) struct Ballast {
    /// `None` if the memory is not to be filled.
    file: Option<File>,
    /// The end of the last read.
    end: u64,
}

impl Ballast {
    pub(crate) fn new(is_wanted: bool) -> anyhow::Result<Self> {
        if !is_wanted {
            return Ok(Self { file: None, end: 0 });
        }
        let file =
            tempfile::tempfile_in(std::env::temp_dir()).context("make the file that fills the memory")?;
        let len = machine::meminfo_kib("MemTotal")? << 10;
        file.set_len(len).context("make the file that fills the memory")?;
        Ok(Self { file: Some(file), end: 0 })
    }

    /// Reads until hardly any memory is free, or no less than before, because other data would then be evicted.
    pub(crate) fn fill(&mut self) -> anyhow::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let mut block = vec![0; READ_LEN];
        let mut free = machine::meminfo_kib("MemFree")?;
        while free > FREE_KIB {
            for _ in 0..STRIDE {
                let read = file.read_at(&mut block, self.end).context("fill the memory")?;
                self.end = if read == 0 { 0 } else { self.end + read as u64 };
            }
            let before = std::mem::replace(&mut free, machine::meminfo_kib("MemFree")?);
            if free >= before {
                break;
            }
        }
        Ok(())
    }
}
