//! Decides from a group's commits whether it has skipped the deleted records of a partition.
//!
//! The cluster does not record when a log start offset moved. A commit that passes it looks the same whether the
//! consumer has read the records or reset its offset, so only the operator's time of the deletion tells them apart.

use klamm_types::{Offset, Timestamp};

use super::commits::Commit;

/// The difference between two consecutive commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Jump {
    pub(super) from: Offset,
    pub(super) to: Commit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The group had passed the records before their deletion.
    Unaffected,
    /// Its committed offset is below the log start offset.
    Behind(Offset),
    /// It has jumped since the deletion. Unless it has resumed at the log start offset, it may also have skipped
    /// records that the topic still has.
    Skipped { jump: Jump, has_resumed_at_start: bool },
    /// It has passed the log start offset, with this jump if its earlier commits are known.
    Unknown(Option<Jump>),
}

pub(super) fn judge(
    committed: Offset,
    commits: &[Commit],
    log_start: Offset,
    deleted_at: Option<Timestamp>,
) -> Verdict {
    if committed < log_start {
        return Verdict::Behind(committed);
    }
    let jumps = commits.windows(2).map(|pair| Jump { from: pair[0].offset, to: pair[1] });
    let mut jumps = jumps.filter(|jump| jump.from < log_start);
    let Some(deleted_at) = deleted_at else { return Verdict::Unknown(jumps.next_back()) };
    // A consumer first finishes the records that it has fetched, and retention may have deleted more since the reset.
    let later = jumps.filter(|jump| jump.to.time >= deleted_at);
    match later.max_by_key(|jump| jump.to.offset.0.saturating_sub(jump.from.0)) {
        Some(jump) => {
            let has_resumed_at_start =
                commits.iter().any(|it| it.offset == log_start && it.time >= jump.to.time);
            Verdict::Skipped { jump, has_resumed_at_start }
        }
        None if commits.first().is_some_and(|first| first.time < deleted_at) => Verdict::Unaffected,
        None => Verdict::Unknown(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log starts at 30, and the time of a commit is its index.
    fn verdict(offsets: &[i64], deleted_at: Option<i64>) -> Verdict {
        let commits =
            (0..).zip(offsets).map(|(time, it)| Commit { offset: Offset(*it), time: Timestamp(time) });
        let commits: Vec<_> = commits.collect();
        judge(commits.last().unwrap().offset, &commits, Offset(30), deleted_at.map(Timestamp))
    }

    #[test]
    fn only_a_jump_after_the_deletion_counts_as_a_skip() {
        let jump = |from, to, time| Jump {
            from: Offset(from),
            to: Commit { offset: Offset(to), time: Timestamp(time) },
        };
        let skipped = |jump, has_resumed_at_start| Verdict::Skipped { jump, has_resumed_at_start };
        assert_eq!(verdict(&[5, 10], None), Verdict::Behind(Offset(10)));
        assert_eq!(verdict(&[5, 10, 50, 60], None), Verdict::Unknown(Some(jump(10, 50, 2))));
        assert_eq!(verdict(&[5, 10, 50, 99], Some(3)), Verdict::Unaffected);
        assert_eq!(verdict(&[5, 10, 50, 99], Some(1)), skipped(jump(10, 50, 2), false));
        assert_eq!(verdict(&[5, 28, 29, 31], Some(1)), skipped(jump(5, 28, 1), false));
        assert_eq!(verdict(&[10, 50, 30, 60], Some(1)), skipped(jump(10, 50, 1), true));
        assert_eq!(verdict(&[50], Some(1)), Verdict::Unaffected);
        assert_eq!(verdict(&[50], Some(0)), Verdict::Unknown(None));
    }
}
