//! The administration of Klamm from the command line: `klamm <noun> <verb>`.
//!
//! **For:** people and scripts. Data goes to stdout, everything else to stderr; `--output json` is stable.
//!
//! **Not for:** decisions: a command only sends requests and prints results.
//!
//! **Called by:** the program `klamm`. **Calls:** `client`, which uses only the public protocol; `security`, for the files of clients;
//! `mirror`; `schema` and the HTTP client of `registry`; and `log`, for the files of a stopped node.
//!
//! This crate is never optimised, so that it compiles quickly. Work that is done for every record therefore belongs in
//! `cli-records`, and the loads of `klamm perf` are in `perf`.
//!
//! Exit codes: 0 done, 1 rejected or damaged, 2 wrong usage, 3 no broker or registry responds. An error is a line
//! with its cause and a line with its fix.
//!
//! If the reader of stdout closes it, as `head` does, that is not an error.

mod clock;
mod commands;
mod dev_clusters;
mod exit;
mod input;
mod kafka;
mod output;
mod reassignment;
mod records;
mod session;

pub use clock::{now, shown as shown_time, time as parse_time};
pub use commands::mirror::MirrorCommand;
pub use commands::{AdminCommand, run};
pub use dev_clusters::{DEFAULT_BROKER, find_dev_clusters_with};
pub use exit::{Exit, without_error_numbers};
pub use input::ask::ConfirmArgs;
pub use input::text_file::first_line;
pub use kafka::KafkaTool;
pub use klamm_client::shell::word as shell_word;
pub use output::columns::{Columns, size as shown_size};
pub use session::ClusterArgs;
pub use session::registry::RegistryArgs;
