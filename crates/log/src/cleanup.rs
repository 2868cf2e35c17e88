//! Removes what a log no longer needs: replaced records, old segments, open files.

pub(crate) mod backlog;
pub(crate) mod compaction;
pub(crate) mod expiry;
pub(crate) mod maintenance;
pub(crate) mod retention;
