//! Changes a log: appends, rolls and truncations, all under the writer's lock.

pub(crate) mod active_segment;
pub(crate) mod append;
mod duplicates;
mod mirrored;
pub(crate) mod preallocation;
pub(crate) mod ready;
pub(crate) mod roll;
pub(crate) mod truncate;
mod undeleted;
pub(crate) mod writer;
