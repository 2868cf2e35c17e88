//! Opens an unchanged log without reading its files.
//!
//! A *summary* is what recovery would find in the files of an idle, checkpointed log. It includes the
//! [stamp](crate::fs::DirStamp) of the log's directory, and is used only while the directory has that stamp
//! (`summary-of-unchanged-files`). So no change of a log has to remove its summary, and a summary that is old or
//! lost only costs a recovery.
//!
//! A log that is opened from its summary is like one that was never closed: reads and the scrub find the
//! damage that the disk has caused meanwhile.

mod content;
pub(crate) mod kept;
mod opening;
mod taking;
