//! Decides what a broker does when it opens a replica and finds a log with that partition's name on its disk.
//! The log may belong to an earlier topic with the same name, or be outdated. But an empty log must not
//! replace one with which the replica may be elected (the invariant `missing-log-not-recreated`).

use klamm_types::mutant;

/// A log with the name of the replica's partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundLog {
    /// Whether it belongs to the replica's topic; `None` if no file says so.
    pub is_of_topic: Option<bool>,
    /// Whether it has its `partition.metadata`.
    pub has_id: bool,
    /// Whether it was kept after a reassignment had removed its replica.
    pub was_removed: bool,
    /// Whether the replica is in the ISR, the ELR or the last known ELR, and so may be elected with its log.
    pub is_counted_on: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opening {
    Use,
    /// Use it, and write its `partition.metadata` again.
    Adopt,
    /// Keep it under another name, for this reason.
    SetAside(&'static str),
    /// Delete it: it was kept after a reassignment, and belongs to an earlier topic with the same name.
    Delete,
}

impl FoundLog {
    pub fn opening(self) -> Opening {
        match self.is_of_topic {
            Some(false) if self.was_removed => Opening::Delete,
            Some(false) => Opening::SetAside("the log belongs to another topic with the same name"),
            // Compaction did not wait for this replica while it was not assigned, so its log may have missed
            // tombstones.
            _ if self.was_removed => Opening::SetAside("the replica was removed and has been added again"),
            Some(true) if self.has_id => Opening::Use,
            Some(true) => Opening::Adopt,
            // The broker has served this topic, and would have set aside the log of an earlier topic with the
            // same name then. So this log belongs to the current topic.
            None if self.is_counted_on && !mutant!("empty-log-stands-in") => Opening::Adopt,
            None => Opening::SetAside("the log names no topic, and other replicas have the partition"),
        }
    }
}
