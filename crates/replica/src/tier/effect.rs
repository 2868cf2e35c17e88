//! The effects and tasks that [`Tiering`](super::Tiering) asks its caller for, and the outcomes of these
//! tasks.

use std::ops::Range;

use klamm_types::{LeaderEpoch, Offset, TierPointer, Timestamp};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierEffect {
    /// Raise the log start, if this replica still leads in this epoch. Followers learn it by fetching.
    AdvanceLogStart { leader_epoch: LeaderEpoch, offset: Offset },
    /// Apply local retention to the segments that this pointer covers, as far as the replica
    /// [has seen](super::Evidence::trimmable) their records in the store.
    Trim(TierPointer),
    /// Look up the newest backup of the metadata, and then check that the bucket belongs to this cluster. The
    /// caller passes the results to later polls, as `backup_offset` and `aged_pointer` of `TierView`.
    FindBackup,
    /// Start a task. At most one runs at a time.
    Start(TierTask),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierTask {
    /// Upload a range. The task ends with [`TierOutcome::Uploaded`].
    Upload(Upload),
    /// Compute from the manifest of `pointer` what retention leaves. The task ends with
    /// [`TierOutcome::Retained`].
    Retain { pointer: TierPointer, log_start: Offset, expired_before: Option<Timestamp>, excess_bytes: u64 },
    /// Send a new pointer to the controller. The task ends with [`TierOutcome::Accepted`] or
    /// [`TierOutcome::Rejected`].
    Propose(PointerProposal),
    /// List the partition's objects, and delete those that are dead for `pointer`. The task ends with
    /// [`TierOutcome::Collected`].
    Collect { pointer: TierPointer },
}

/// Store a range of the log as one remote segment, if the bucket belongs to this cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upload {
    /// The sequence, the leader epoch and a random number form the name of the segment.
    pub sequence: u64,
    pub leader_epoch: LeaderEpoch,
    /// The range to upload. In a compacted log, the upload may continue past its end.
    pub offsets: Range<Offset>,
    /// The pointer whose manifest the segment continues; `None` if the segment begins a new manifest. If this
    /// pointer describes the copy of a compacted log, the upload must fail when compaction has removed a
    /// tombstone or a marker above its end.
    pub previous: Option<TierPointer>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PointerProposal {
    pub leader_epoch: LeaderEpoch,
    pub pointer: TierPointer,
    /// The first offset of the pointer's new segment; `None` if it has no new one.
    pub uploaded_from: Option<Offset>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TierOutcome {
    /// All objects are stored, and the segment's writer has computed this pointer.
    Uploaded(TierPointer),
    /// Retention has computed the next pointer; `None` if nothing can be dropped.
    Retained(Option<TierPointer>),
    Accepted,
    Rejected,
    /// The dead objects are deleted.
    Collected {
        /// The highest sequence in the listing; 0 if it was empty.
        highest_sequence: u64,
    },
    /// The task failed or timed out.
    Failed,
}
