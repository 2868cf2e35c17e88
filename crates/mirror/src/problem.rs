//! The reasons why a partition is not copied, each with its fix.

use std::fmt;

use klamm_types::Offset;

/// A copy may be the only place that has some records, so no advice deletes it without this.
pub(crate) const REPLACE: &str =
    "save the records that only this cluster has, and then delete the topic here";
const KEEP: &str = "keep the copy with `klamm mirror stop --force`";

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
        /// Whether the source has an open transaction, behind which a reader of committed records gets none.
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
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diverged(offset) => write!(
                f,
                "the source has other records than the copy at offset {offset} and perhaps before, as after a \
                 restore or an unclean election; {KEEP}, or {REPLACE} to copy it again"
            ),
            Self::SourceBehind { source_end, end } => write!(
                f,
                "the source ends at offset {source_end} and the copy at {end}, so the source has lost records; \
                 {KEEP}, or {REPLACE} to copy it again"
            ),
            Self::Recreated => write!(
                f,
                "the source's topic was deleted and created again; {KEEP}, or {REPLACE} to copy it again"
            ),
            Self::Deleted => {
                write!(
                    f,
                    "the source has no such topic, or hides it from the mirror's user; {KEEP}, or {REPLACE}"
                )
            }
            Self::Overtaken { source_start, end } => write!(
                f,
                "the source has deleted the records from offset {end} up to {source_start} before they were copied; \
                 {KEEP}, or {REPLACE} to copy it again"
            ),
            Self::Compacted => write!(
                f,
                "the copy is more than delete.retention.ms behind, so it may miss deletions of keys; \
                 {KEEP}, or {REPLACE} to copy it again"
            ),
            Self::OldFormat(offset) => write!(
                f,
                "the batch at offset {offset} has a format from before Kafka 0.11; add the topic to topics.exclude, \
                 and copy it with MirrorMaker"
            ),
            Self::Exists => write!(
                f,
                "this cluster has a topic of this name that is not a mirror of the source; add it to \
                 topics.exclude (and for schemas use `klamm schema import`), or {REPLACE}"
            ),
            Self::OtherSource(cluster) => write!(
                f,
                "the topic here mirrors the cluster {cluster}, and can have only one source; add it to topics.exclude"
            ),
            Self::Circular => write!(
                f,
                "the source's topic is a mirror of this cluster; add it to topics.exclude, or stop that \
                 mirror, {REPLACE}"
            ),
            Self::NotCopied { from, aborted_from, is_open } => {
                write!(
                    f,
                    "the mirror is stopped, and the source's records from offset {from} on are not here"
                )?;
                if let Some(offset) = aborted_from {
                    write!(f, ", and transactions from offset {offset} on were aborted here")?;
                }
                if *is_open {
                    f.write_str(
                        "; wait until the source has ended its open transaction, which hides records",
                    )?;
                }
                f.write_str(
                    "; move the producers that still write there, and send these records again (for schemas \
                     use `klamm schema import`)",
                )
            }
            Self::Incomparable => f.write_str(
                "the mirror is stopped, and retention or compaction has removed the records that would show \
                 what is missing; the source's records from the offset that `klamm mirror stop` has printed \
                 are not here; if there are none, add the topic to topics.exclude",
            ),
            Self::OtherTopic => write!(
                f,
                "the mirror is stopped, and the source has another topic of this name, of which nothing is \
                 copied; add it to topics.exclude, or {REPLACE}"
            ),
            Self::Missing => {
                f.write_str("it has no copy; `klamm mirror run` creates it, or says why it cannot")
            }
            Self::ExtraPartitions => write!(
                f,
                "the copy has more partitions than the source, so keys would change their partition; add as \
                 many at the source, or {REPLACE} to copy it again"
            ),
            Self::Interrupted { is_forced } => write!(
                f,
                "a stop has begun, so nothing is copied and producers wait; unless it still runs, repeat \
                 `klamm mirror stop{}`",
                if *is_forced { " --force" } else { "" }
            ),
            Self::Stalled => f.write_str("no copier has served it for a minute; start `klamm mirror run`"),
            Self::Unavailable(error) => f.write_str(error),
            Self::Reported(text) => f.write_str(text.split_once(": ").map_or(text, |(_, reason)| reason)),
        }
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
