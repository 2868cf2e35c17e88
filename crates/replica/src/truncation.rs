//! Finds what a follower must drop: the end of its log where that diverges from its leader's, or all of it if
//! the leader's compaction has removed a tombstone or a transaction marker that it has missed.

use klamm_types::{EpochEndOffset, LeaderEpochCache, Offset};

/// The offset to which a log with this history must be truncated. On the leader, `leader.epoch` is the
/// largest epoch that is not newer than our last one, and it ends at `leader.end_offset` (KIP-101, KIP-279).
///
/// - We have that epoch too: both logs agree in it up to the smaller of its two ends.
/// - We do not: the leader has nothing that we have after our largest epoch before it. The rest must be
///   compared again, which takes at most one round per epoch.
/// - It is newer than all of ours: the response is invalid, `None`.
///
/// ```text
///   ours    1 1 1 1 2 2 2 2            ours    1 1 1 4 4 4
///   leader  1 1 1 1 2 2 3 3 3          leader  1 1 1 2 2 5
///   (2, 6) -> 6                        (2, 5) -> 3, then it is settled
/// ```
pub fn truncation_target(
    ours: &LeaderEpochCache,
    log_end_offset: Offset,
    leader: EpochEndOffset,
) -> Option<Offset> {
    let own = ours.end_offset_for(leader.epoch, log_end_offset)?;
    if own.epoch == leader.epoch { Some(own.end_offset.min(leader.end_offset)) } else { Some(own.end_offset) }
}

/// The offsets of a follower's log that show whether it has missed what compaction has removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompactedLog {
    /// The first offset on the local disk. Records in the object store do not count, since the leader serves
    /// the same ones.
    pub local_start_offset: Offset,
    pub log_end_offset: Offset,
    /// The end of the last tombstone or marker that compaction has removed, here or on a leader that this log
    /// has followed. The log has not missed any below this offset.
    pub removed_end: Offset,
}

/// The result of [`CompactedLog::check`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalCheck {
    /// The log may take the leader's records, and then has at least this `removed_end`.
    Continue { removed_end: Offset },
    /// The follower must copy the log again: see [`FetchResponse::Outdated`](crate::FetchResponse::Outdated).
    Outdated,
}

impl CompactedLog {
    /// Compares the log with a leader that has removed tombstones or markers up to `removed_end`.
    ///
    /// Compaction waits for the replicas that it knows of. A log that was restored from an old copy, or was
    /// not assigned for a while, may end before such a tombstone and have the value that it has deleted. A
    /// log that is being copied from scratch ends before it too, but is sound: it has taken over the leader's
    /// `removed_end` with its first records. `high_watermark` is the leader's.
    pub fn check(self, removed_end: Offset, high_watermark: Offset) -> RemovalCheck {
        let is_empty = self.local_start_offset == self.log_end_offset;
        if is_empty || removed_end <= self.log_end_offset.max(self.removed_end) {
            RemovalCheck::Continue { removed_end }
        } else if self.log_end_offset < high_watermark {
            RemovalCheck::Outdated
        } else {
            // The follower may be in sync, so it keeps its log. The next response is checked again.
            RemovalCheck::Continue { removed_end: self.removed_end }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use klamm_types::LeaderEpoch;

    fn target(ours: &[(i32, i64)], log_end: i64, leader: (i32, i64)) -> Option<i64> {
        let mut cache = LeaderEpochCache::new();
        for &(epoch, start) in ours {
            assert!(cache.assign(LeaderEpoch(epoch), Offset(start)));
        }
        let leader = EpochEndOffset { epoch: LeaderEpoch(leader.0), end_offset: Offset(leader.1) };
        truncation_target(&cache, Offset(log_end), leader).map(|offset| offset.0)
    }

    #[test]
    fn only_a_log_that_has_missed_a_removal_and_is_not_in_sync_is_outdated() {
        let goes_on = |end| RemovalCheck::Continue { removed_end: Offset(end) };
        for (what, start, end, removed, high_watermark, expected) in [
            ("an empty log", 5, 5, 0, 30, goes_on(21)),
            ("a new copy", 0, 10, 21, 30, goes_on(21)),
            ("it has the tombstone", 0, 21, 0, 30, goes_on(21)),
            ("an old copy", 0, 20, 0, 30, RemovalCheck::Outdated),
            ("a copy that began before the removal", 0, 10, 15, 30, RemovalCheck::Outdated),
            ("it has all committed records", 0, 20, 3, 20, goes_on(3)),
        ] {
            let log = CompactedLog {
                local_start_offset: Offset(start),
                log_end_offset: Offset(end),
                removed_end: Offset(removed),
            };
            assert_eq!(log.check(Offset(21), Offset(high_watermark)), expected, "{what}");
        }
    }

    #[test]
    fn a_shared_epoch_ends_at_the_lesser_end() {
        assert_eq!(target(&[(1, 0), (2, 4)], 8, (2, 6)), Some(6));
        assert_eq!(target(&[(1, 0), (2, 4)], 8, (2, 8)), Some(8));
        assert_eq!(target(&[(1, 0), (2, 4)], 8, (1, 6)), Some(4));
        assert_eq!(target(&[(1, 0), (2, 4)], 8, (1, 3)), Some(3));
    }

    #[test]
    fn an_epoch_that_only_the_leader_has_costs_a_round() {
        assert_eq!(target(&[(1, 0), (4, 3)], 6, (2, 5)), Some(3));
        assert_eq!(target(&[(1, 0), (4, 3), (6, 9)], 12, (5, 11)), Some(9));
    }

    #[test]
    fn an_epoch_before_all_of_ours_leaves_nothing() {
        assert_eq!(target(&[(4, 3)], 6, (2, 5)), Some(3));
        assert_eq!(target(&[(4, 3)], 6, (2, 1)), Some(1));
    }

    #[test]
    fn an_epoch_past_all_of_ours_is_no_answer() {
        assert_eq!(target(&[(4, 3)], 6, (5, 5)), None);
        assert_eq!(target(&[], 0, (0, 0)), None);
    }
}
