//! The clock and standard error, for this crate and for the rest of the command line.

use std::collections::BTreeSet;
use std::io::{self, Write as _};

use klamm_types::Timestamp;

/// The current time, for timestamps of records and for relative times such as "15m".
#[expect(clippy::disallowed_methods, reason = "the one place where the command line reads the clock")]
pub fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Prints a line to stderr, and ignores that it may be closed.
pub fn say(line: &str) {
    let _ = writeln!(io::stderr(), "klamm: {line}");
}

/// Keeps warnings about single records from flooding standard error.
#[derive(Debug, Default)]
pub(crate) struct WarningLimit(BTreeSet<String>);

impl WarningLimit {
    /// Whether a warning of this kind should be printed, which is true only once.
    pub(crate) fn admits(&mut self, kind: &str) -> bool {
        const KINDS_MAX: usize = 20;
        self.0.len() < KINDS_MAX && self.0.insert(kind.to_owned())
    }
}
