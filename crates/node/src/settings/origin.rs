//! Where a setting comes from.

use std::path::PathBuf;

#[derive(Clone, PartialEq, Eq, Debug, derive_more::Display)]
pub enum Origin {
    #[display("{} line {line}", path.display())]
    File {
        path: PathBuf,
        /// The line, from 1.
        line: usize,
    },
    /// In the environment.
    #[display("variable {_0}")]
    Variable(String),
    #[display("--override")]
    CommandLine,
    #[display("default")]
    Default,
}
