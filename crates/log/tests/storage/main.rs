//! The log through its public interface, mostly on a disk that forgets, tears, fills up and fails.
//!
//! A test needs a program of its own only if it replaces the allocator.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod batches;
mod cleaning;
mod compacted;
mod crash;
mod damaged_fields;
mod faults;
mod flushed_ends;
mod foreign_segments;
mod inspect;
mod journal;
mod log;
mod manager;
mod model;
mod moves;
mod node;
mod oracle;
mod plain_log;
mod races;
mod recent;
mod repair;
mod rot;
mod small_logs;
mod summaries;
mod tiered;
mod timeline;
mod times;
mod trash;
mod workload;
