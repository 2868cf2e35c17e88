//! The summary that a log keeps in memory, until the manager writes it to the log directory.

use std::sync::Arc;

use klamm_types::Offset;

/// The encoded state of a log, from which [`Log::open_summarized`](crate::Log::open_summarized) opens it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSummary(pub Arc<[u8]>);

/// Changes whenever a log may need a new summary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LogVersion {
    pub(super) log_start: Offset,
    pub(super) log_end: Offset,
    pub(super) file_changes: u64,
}

#[derive(Debug)]
pub(crate) struct KeptSummary {
    pub(super) version: LogVersion,
    /// `None` if this version of the log cannot have a summary, so that no further attempt is made.
    pub(super) summary: Option<LogSummary>,
}
