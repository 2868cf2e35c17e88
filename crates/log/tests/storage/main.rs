//! The log on a disk that forgets, tears, fills up and fails.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod batches;
mod cleaning;
mod compacted;
mod crash;
mod faults;
mod model;
mod moves;
mod node;
mod oracle;
mod plain_log;
mod repair;
mod rot;
mod tiered;
mod timeline;
mod workload;
