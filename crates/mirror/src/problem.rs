//! The reasons why a mirror does not copy a partition, each with its fix. A *stopped* copy belongs to this
//! cluster's producers.

use std::fmt;

use klamm_types::Offset;

/// The advice for replacing a copy. It begins with saving records, because the copy may be the only place
/// that has them.
pub(crate) const REPLACE: &str =
    "save the records that only this cluster has, and then delete the topic here";
const KEEP: &str = "keep the copy with `klamm mirror stop --force`";
const EXCLUDE: &str = "add it to topics.exclude";
const FOR_SCHEMAS: &str = "(for schemas use `klamm schema import`)";
const STOPPED: &str = "the mirror is stopped";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// Source and copy have different records at this offset, and possibly before it.
    Diverged(Offset),
    SourceBehind {
        source_end: Offset,
        end: Offset,
    },
    Recreated,
    Deleted,
    /// The source has deleted records that were not copied.
    Overtaken {
        source_start: Offset,
        end: Offset,
    },
    /// The source may have removed tombstones and markers that were not copied.
    Compacted,
    OldFormat(Offset),
    /// A topic that is not a mirror has the name of the source's.
    Exists,
    /// The copy mirrors the cluster with this id.
    OtherSource(String),
    /// The source's topic mirrors this cluster.
    Circular,
    /// The copy is stopped, and lacks the source's records from an offset on.
    NotCopied {
        from: Offset,
        /// The first offset of the transactions that were open at `from`, and that this cluster has aborted.
        aborted_from: Option<Offset>,
        /// Whether the source has an open transaction, which hides later records from `read_committed`
        /// consumers.
        is_open: bool,
    },
    /// The copy is stopped, and has lost the records by which it could be compared with the source.
    Incomparable,
    /// The copy is stopped, and the source has another topic of its name.
    OtherTopic,
    /// The partition has no copy.
    Missing,
    /// The copy has got partitions that the source lacks.
    ExtraPartitions,
    /// A stop has begun and not ended, so neither the copier nor producers can write.
    Interrupted {
        is_forced: bool,
    },
    /// The copy's leader has had no request from a copier for a minute.
    Stalled,
    /// A request has failed with this error.
    Unavailable(String),
    /// What a copier has reported to the leader, in the form of [`Problem::report`].
    Reported(String),
}

impl Problem {
    /// The stable name for programs.
    pub fn code(&self) -> &str {
        match self {
            Self::Diverged(_) => "diverged",
            Self::SourceBehind { .. } => "source-behind",
            Self::Recreated => "recreated",
            Self::Deleted => "deleted",
            Self::Overtaken { .. } => "overtaken",
            Self::Compacted => "compacted",
            Self::OldFormat(_) => "old-format",
            Self::Exists => "exists",
            Self::OtherSource(_) => "other-source",
            Self::Circular => "circular",
            Self::NotCopied { .. } => "not-copied",
            Self::Incomparable => "incomparable",
            Self::OtherTopic => "other-topic",
            Self::Missing => "missing",
            Self::ExtraPartitions => "extra-partitions",
            Self::Interrupted { .. } => "interrupted",
            Self::Stalled => "stalled",
            Self::Unavailable(_) => "unavailable",
            Self::Reported(text) => text.split_once(": ").map_or("failed", |(code, _)| code),
        }
    }

    /// The text that the leader keeps for `klamm why` and the console.
    pub(crate) fn report(&self) -> String {
        format!("{}: {self}", self.code())
    }

    /// What to do about it. The text of an error or a report has its own advice.
    fn fix(&self) -> Option<String> {
        Some(match self {
            Self::Diverged(_)
            | Self::SourceBehind { .. }
            | Self::Recreated
            | Self::Overtaken { .. }
            | Self::Compacted => format!("{KEEP}, or {REPLACE} to copy it again"),
            Self::Deleted => format!("{KEEP}, or {REPLACE}"),
            Self::OldFormat(_) => "add the topic to topics.exclude, and copy it with MirrorMaker".to_owned(),
            Self::Exists => format!("{EXCLUDE} {FOR_SCHEMAS}, or {REPLACE}"),
            Self::OtherSource(_) => EXCLUDE.to_owned(),
            Self::Circular => format!("{EXCLUDE}, or stop that mirror, {REPLACE}"),
            Self::NotCopied { is_open, .. } => {
                let wait = "wait until the source has ended its open transaction, which hides records; ";
                let first = if *is_open { wait } else { "" };
                format!(
                    "{first}move the producers that still write there, and send these records again \
                     {FOR_SCHEMAS}"
                )
            }
            Self::Incomparable => format!(
                "send the source's records from the offset that `klamm mirror stop` has printed again, and \
                 if there are none, {EXCLUDE}"
            ),
            Self::OtherTopic => format!("{EXCLUDE}, or {REPLACE}"),
            Self::Missing => "`klamm mirror run` creates it, or says why it cannot".to_owned(),
            Self::ExtraPartitions => format!("add as many at the source, or {REPLACE} to copy it again"),
            Self::Interrupted { is_forced } => {
                let flag = if *is_forced { " --force" } else { "" };
                format!("unless it still runs, repeat `klamm mirror stop{flag}`")
            }
            Self::Stalled => "start `klamm mirror run`".to_owned(),
            Self::Unavailable(_) | Self::Reported(_) => return None,
        })
    }

    fn write_cause(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged(offset) => write!(
                f,
                "the source has other records than the copy at offset {offset} and perhaps before, as after \
                 a restore or an unclean election"
            ),
            Self::SourceBehind { source_end, end } => write!(
                f,
                "the source ends at offset {source_end} and the copy at {end}, so the source has lost records"
            ),
            Self::Recreated => f.write_str("the source's topic was deleted and created again"),
            Self::Deleted => f.write_str("the source has no such topic, or hides it from the mirror's user"),
            Self::Overtaken { source_start, end } => write!(
                f,
                "the source has deleted the records from offset {end} up to {source_start} before they were \
                 copied"
            ),
            Self::Compacted => f.write_str(
                "the copy is more than delete.retention.ms behind, so it may miss deletions of keys",
            ),
            Self::OldFormat(offset) => {
                write!(f, "the batch at offset {offset} has a format from before Kafka 0.11")
            }
            Self::Exists => {
                f.write_str("this cluster has a topic of this name that is not a mirror of the source")
            }
            Self::OtherSource(cluster) => {
                write!(f, "the topic here mirrors the cluster {cluster}, and can have only one source")
            }
            Self::Circular => f.write_str("the source's topic is a mirror of this cluster"),
            Self::NotCopied { from, aborted_from, .. } => {
                write!(f, "{STOPPED}, and the source's records from offset {from} on are not here")?;
                let aborted =
                    |it: Offset| write!(f, ", and transactions from offset {it} on were aborted here");
                aborted_from.map_or(Ok(()), aborted)
            }
            Self::Incomparable => {
                write!(
                    f,
                    "{STOPPED}, and the records that would show what is missing are deleted or compacted"
                )
            }
            Self::OtherTopic => write!(f, "{STOPPED}, and the source has another topic of this name"),
            Self::Missing => f.write_str("it has no copy"),
            Self::ExtraPartitions => f.write_str(
                "the copy has more partitions than the source, so keys would change their partition",
            ),
            Self::Interrupted { .. } => {
                f.write_str("a stop has begun, so nothing is copied and producers wait")
            }
            Self::Stalled => f.write_str("no copier has served it for a minute"),
            Self::Unavailable(error) => f.write_str(error),
            Self::Reported(text) => f.write_str(text.split_once(": ").map_or(text, |(_, reason)| reason)),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_cause(f)?;
        self.fix().map_or(Ok(()), |fix| write!(f, "; {fix}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_problem_keeps_its_code_and_reason() {
        let problem = Problem::Diverged(Offset(7));
        let reported = Problem::Reported(problem.report());
        assert_eq!((reported.code(), reported.to_string()), ("diverged", problem.to_string()));
    }
}
