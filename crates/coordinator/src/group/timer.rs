//! The timers of a group shard.

use super::{GroupId, MemberId};
use crate::RequestId;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum TimerKey {
    /// The next search for expired offsets, or its continuation.
    OffsetExpiry,
    /// Continues to delete the offsets of deleted topics.
    TopicDeletion,
    /// Checks whether the members that an undelete has fenced are back.
    Rejoin(GroupId),
    /// Moves the offsets of a group whose topics were deleted or have come back.
    OffsetMoves(GroupId),
    /// Continues to delete a group for a DeleteGroups request.
    GroupDeletion(GroupId, RequestId),
    Classic(GroupId, ClassicTimer),
    Consumer(GroupId, ConsumerTimer),
    Share(GroupId, ShareTimer),
    Streams(GroupId, StreamsTimer),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ClassicTimer {
    /// The group stops waiting for members to join.
    Join,
    /// Members that have not sent SyncGroup are removed.
    Sync,
    /// The group stops waiting for a client to join with the member id that it received. The id stays valid.
    Handshake(MemberId),
    /// The member is removed. If no member has joined with this id yet, the id becomes invalid.
    Session(MemberId),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ConsumerTimer {
    /// The member is removed unless it sends a heartbeat.
    Session(MemberId),
    /// The member is removed unless it has revoked its partitions.
    Revocation(MemberId),
    /// The classic member is removed unless it has rejoined.
    Join(MemberId),
    /// The classic member is removed unless it has sent SyncGroup.
    Sync(MemberId),
    /// Until this deadline, the member gets its assignment again if it does not report it as owned.
    Confirmation(MemberId),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ShareTimer {
    /// The member is removed unless it sends a heartbeat.
    Session(MemberId),
    /// The group stops waiting for the outcome of its state change.
    StateChange,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum StreamsTimer {
    /// A group that was empty waits for more members until this deadline. The next heartbeat after it
    /// computes the target.
    InitialDelay,
    /// The member is removed unless it sends a heartbeat.
    Session(MemberId),
    /// The member is removed unless it has revoked its tasks.
    Revocation(MemberId),
}
