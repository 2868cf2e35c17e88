//! What can go wrong in the harness.

use std::io;
use std::time::Duration;

use klamm_client::ClientError;

/// Errors of the test cluster.
#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    /// A file or process of the harness failed.
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
    /// The program could not be built.
    #[error("cannot build klamm: {output}")]
    Build {
        /// The end of the compiler's output.
        output: String,
    },
    /// The cluster returned an error or did not respond.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A node ended by itself.
    #[error("node {node} ended with {status}; the end of its log:\n{log}")]
    Ended {
        node: u16,
        /// Its exit code, or the signal.
        status: String,
        /// The last lines of its log.
        log: String,
    },
    /// A condition was not reached in time.
    #[error("{what} did not happen within {} s; last: {last}", .limit.as_secs())]
    Late {
        what: String,
        /// How long it was waited for.
        limit: Duration,
        /// The last observed state.
        last: String,
    },
}

impl HarnessError {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        |source| Self::Io { what, source }
    }
}
