//! Makes chosen calls of the in-memory file system fail, so that tests can reach the handling of disk errors.

use std::io;
use std::path::Path;

use rustix::io::Errno;

/// The calls of `LogFs` and `LogFile`, for counting them and for making them fail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Operation {
    /// [`LogFs::open`](crate::disk::fs::LogFs::open).
    Open,
    /// [`LogFs::stat`](crate::disk::fs::LogFs::stat).
    Stat,
    /// [`LogFs::list`](crate::disk::fs::LogFs::list).
    List,
    /// [`LogFs::create_dir_all`](crate::disk::fs::LogFs::create_dir_all).
    CreateDir,
    /// [`LogFs::rename`](crate::disk::fs::LogFs::rename); the path is the old one.
    Rename,
    /// [`LogFs::remove_file`](crate::disk::fs::LogFs::remove_file).
    RemoveFile,
    /// [`LogFs::remove_dir`](crate::disk::fs::LogFs::remove_dir).
    RemoveDir,
    /// [`LogFs::sync_dir`](crate::disk::fs::LogFs::sync_dir).
    SyncDir,
    /// [`LogFs::try_lock`](crate::disk::fs::LogFs::try_lock).
    Lock,
    /// [`LogFile::len`](crate::disk::fs::LogFile::len).
    Len,
    /// [`LogFile::read_at`](crate::disk::fs::LogFile::read_at).
    Read,
    /// [`LogFile::write_at`](crate::disk::fs::LogFile::write_at).
    Write,
    /// [`LogFile::set_len`](crate::disk::fs::LogFile::set_len).
    SetLen,
    /// [`LogFile::sync_data`](crate::disk::fs::LogFile::sync_data).
    SyncData,
}

impl Operation {
    /// Every operation, so that a test can fail each call of each.
    pub const ALL: [Self; 14] = [
        Self::Open,
        Self::Stat,
        Self::List,
        Self::CreateDir,
        Self::Rename,
        Self::RemoveFile,
        Self::RemoveDir,
        Self::SyncDir,
        Self::Lock,
        Self::Len,
        Self::Read,
        Self::Write,
        Self::SetLen,
        Self::SyncData,
    ];
}

/// How a call fails. A failed call changes nothing, except for a sync.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FaultKind {
    /// `EIO`. A sync that fails so also marks the unsynced pages clean: see the module of
    /// [`MemoryFs`](crate::disk::fs::MemoryFs).
    Io,
    /// `ENOSPC`; for a sync as [`Io`](Self::Io).
    NoSpace,
    /// `EINTR`.
    Interrupted,
    /// A read or write of at most this many bytes; other calls are not affected.
    Short(usize),
    /// The calling thread panics, as after a bug.
    Panic,
}

/// Selects calls that fail.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultRule {
    pub operation: Operation,
    /// Only calls whose path contains this text match; an empty text matches all. The path of an open file is
    /// the one that it was opened with.
    pub path_contains: String,
    /// The number of the first failing call, from 1, among matching calls since the rule was added.
    pub first: u64,
    /// Whether all later matching calls fail as well.
    pub repeats: bool,
    pub kind: FaultKind,
}

impl FaultRule {
    /// The `nth` call of `operation`, from 1, fails once, whatever its path.
    pub fn once(operation: Operation, nth: u64, kind: FaultKind) -> Self {
        Self { operation, path_contains: String::new(), first: nth, repeats: false, kind }
    }

    /// Every call of `operation` fails.
    pub fn always(operation: Operation, kind: FaultKind) -> Self {
        Self { operation, path_contains: String::new(), first: 1, repeats: true, kind }
    }

    /// The same rule, for paths that contain `text` only.
    #[must_use]
    pub fn on_paths_with(mut self, text: &str) -> Self {
        text.clone_into(&mut self.path_contains);
        self
    }
}

/// The rules in force, and how often each operation was called.
#[derive(Default)]
pub(super) struct Faults {
    rules: Vec<(FaultRule, u64)>,
    calls: [u64; Operation::ALL.len()],
    injected: u64,
}

impl Faults {
    pub(super) fn add(&mut self, rule: FaultRule) {
        self.rules.push((rule, 0));
    }

    pub(super) fn clear(&mut self) {
        self.rules.clear();
    }

    pub(super) fn calls(&self, operation: Operation) -> u64 {
        self.calls[operation as usize]
    }

    pub(super) fn injected(&self) -> u64 {
        self.injected
    }

    /// Counts a call for all rules. The first rule that applies decides. `Ok` has the number of bytes that
    /// the call may transfer.
    pub(super) fn on_call(&mut self, operation: Operation, path: &Path) -> io::Result<usize> {
        self.calls[operation as usize] += 1;
        let mut struck = None;
        for (rule, seen) in &mut self.rules {
            if rule.operation != operation || !path.to_string_lossy().contains(&rule.path_contains) {
                continue;
            }
            *seen += 1;
            if *seen == rule.first || (rule.repeats && *seen > rule.first) {
                struck = struck.or(Some(rule.kind));
            }
        }
        let Some(kind) = struck else { return Ok(usize::MAX) };
        self.injected += 1;
        match kind {
            FaultKind::Io => Err(Errno::IO.into()),
            FaultKind::NoSpace => Err(Errno::NOSPC.into()),
            FaultKind::Interrupted => Err(Errno::INTR.into()),
            FaultKind::Short(len) => Ok(len),
            FaultKind::Panic => std::panic::resume_unwind(Box::new("an injected panic")),
        }
    }
}
