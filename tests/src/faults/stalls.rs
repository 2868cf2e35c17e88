//! Faults that slow down or stop a part of a running node. They need root.

use std::ffi::OsStr;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::error::HarnessError;
use crate::tools::python3;

/// The fault lasts until this is dropped. Drop it before the disk, and before killing a process that it may block.
#[derive(Debug)]
pub struct Frozen {
    script: Child,
}

impl Frozen {
    /// Runs Python code that prints a line once its fault is in place, and ends the fault with its standard input.
    pub(crate) fn by_script(code: &str, arguments: [&OsStr; 2]) -> io::Result<Self> {
        let mut command = Command::new(python3().map_err(io::Error::other)?);
        command.args(["-c", code]).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut frozen = Self { script: command.spawn()? };
        let line = frozen.script.stdout.take().and_then(|output| BufReader::new(output).lines().next());
        line.unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into())).map(|_| frozen)
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        drop(self.script.stdin.take());
        let _ = self.script.wait();
    }
}

/// Stops all threads of this name, as a deadlock would.
pub fn stop_threads(pid: u32, name: &str) -> Result<Frozen, HarnessError> {
    Frozen::by_script(include_str!("stop_threads.py"), [pid.to_string().as_ref(), name.as_ref()])
        .map_err(HarnessError::io("stop threads"))
}

/// Evicts the logs in `dir` from the page cache, and throttles the process's reads from their disk.
pub fn slow_reads(pid: u32, dir: &Path) -> Result<Frozen, HarnessError> {
    Frozen::by_script(include_str!("slow_reads.py"), [pid.to_string().as_ref(), dir.as_ref()])
        .map_err(HarnessError::io("throttle reads"))
}
