//! What lies below a log: the file system, directories, file names, open files and checkpoints.

pub(crate) mod cached_file;
pub mod checkpoint;
pub(crate) mod file_cache;
pub mod fs;
pub(crate) mod log_dir;
pub(crate) mod names;
pub(crate) mod parallel;
pub(crate) mod partition_dir;
pub(crate) mod room;
pub(crate) mod volume;
