//! What the machine of a tiered partition asks for, and what it learns in return.

use std::ops::Range;

use klamm_types::{LeaderEpoch, Offset, TierPointer, Timestamp};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierEffect {
    /// Raise the log start, if this replica still leads in this epoch. Followers learn it by fetching.
    AdvanceLogStart { leader_epoch: LeaderEpoch, offset: Offset },
    /// Apply local retention to what this pointer covers.
    Trim(TierPointer),
    /// Look up the newest backup and then the owner of the bucket, for the `backup_offset` of later views.
    FindBackup,
    /// At most one task runs at a time.
    Start(TierTask),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TierTask {
    /// Ends with [`TierOutcome::Uploaded`].
    Upload(Upload),
    /// Compute from the manifest of `pointer` what retention leaves. Ends with [`TierOutcome::Retained`].
    Retain { pointer: TierPointer, log_start: Offset, expired_before: Option<Timestamp>, excess_bytes: u64 },
    /// Send it to the controller. Ends with [`TierOutcome::Accepted`] or [`TierOutcome::Rejected`].
    Propose(PointerProposal),
    /// List the partition's objects, and delete those that are dead for `pointer`. Ends with
    /// [`TierOutcome::Collected`].
    Collect { pointer: TierPointer },
}

/// Store a range of the log as one remote segment, if the bucket belongs to this cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upload {
    /// With a new random number, these two name the segment.
    pub sequence: u64,
    pub leader_epoch: LeaderEpoch,
    /// The upload of a compacted log may end later.
    pub offsets: Range<Offset>,
    /// The pointer whose manifest the segment continues; `None` if it begins a new one. If it is a copy, the upload
    /// must fail when compaction has removed a tombstone or a marker above its end.
    pub previous: Option<TierPointer>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PointerProposal {
    pub leader_epoch: LeaderEpoch,
    pub pointer: TierPointer,
    /// If the pointer has a new segment: the offset from which it was uploaded.
    pub uploaded_from: Option<Offset>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TierOutcome {
    /// All objects are stored. The pointer is that of the segment's writer.
    Uploaded(TierPointer),
    /// The next pointer; `None` if its start stays.
    Retained(Option<TierPointer>),
    Accepted,
    Rejected,
    /// The dead objects are gone.
    Collected {
        /// The highest sequence in the listing; 0 if it was empty.
        highest_sequence: u64,
    },
    /// An error or a timeout.
    Failed,
}
