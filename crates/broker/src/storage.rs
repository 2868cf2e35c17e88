//! The log directories and their disks, and the background work on logs: compaction, moves and repair.

pub mod cleaner;
pub(crate) mod compaction_watch;
pub mod cordon;
pub(crate) mod disk_watch;
pub(crate) mod disks;
pub mod log_dirs;
pub mod moves;
pub(crate) mod repair;
