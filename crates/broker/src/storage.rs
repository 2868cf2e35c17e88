//! The log directories and their disks, and the background work on logs.
//!
//! The replica manager builds on `log_dirs`, `disks`, `cordon`, `cleaner` and `moves`. The tasks in `repair`,
//! `disk_watch`, `overdue` and `compaction_watch` build on the replica manager, and the broker starts them.

pub mod cleaner;
pub(crate) mod compaction_watch;
pub mod cordon;
pub(crate) mod disk_watch;
pub(crate) mod disks;
pub mod log_dirs;
pub mod moves;
pub(crate) mod overdue;
pub(crate) mod repair;

pub use disks::DISK_READERS_MAX;
