//! The reasons why a partition is not copied, each with its fix.

use std::fmt;

use klamm_types::Offset;

const START_AGAIN: &str =
    "delete the topic here to copy it again, or keep it with `klamm mirror stop --force`";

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
    /// The copy is stopped, and lacks the source's records from this offset on.
    NotCopied(Offset),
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
            Self::NotCopied(_) => "not-copied",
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
                "the source has other records than the copy at offset {offset}, as after a restore or an unclean \
                 election; {START_AGAIN}"
            ),
            Self::SourceBehind { source_end, end } => write!(
                f,
                "the source ends at offset {source_end} and the copy at {end}, so the source has lost records; \
                 {START_AGAIN}"
            ),
            Self::Recreated => write!(f, "the source's topic was deleted and created again; {START_AGAIN}"),
            Self::Deleted => f.write_str(
                "the source has no such topic, or hides it from the mirror's user; delete the topic here, or keep it \
                 with `klamm mirror stop --force`",
            ),
            Self::Overtaken { source_start, end } => write!(
                f,
                "the source has deleted the records from offset {end} up to {source_start} before they were copied; \
                 {START_AGAIN}"
            ),
            Self::Compacted => write!(
                f,
                "the copy is more than delete.retention.ms behind, so it may miss deletions of keys; {START_AGAIN}"
            ),
            Self::OldFormat(offset) => write!(
                f,
                "the batch at offset {offset} has a format from before Kafka 0.11; add the topic to topics.exclude, \
                 and copy it with MirrorMaker"
            ),
            Self::Exists => f.write_str(
                "this cluster has a topic of this name that is not a mirror of the source; delete it here, or add \
                 it to topics.exclude (and for schemas use `klamm schema import`)",
            ),
            Self::OtherSource(cluster) => write!(
                f,
                "the topic here mirrors the cluster {cluster}, and can have only one source; add it to topics.exclude"
            ),
            Self::Circular => f.write_str(
                "the source's topic is a mirror of this cluster; add it to topics.exclude, or stop that mirror and \
                 delete the topic here",
            ),
            Self::NotCopied(offset) => write!(
                f,
                "the mirror is stopped, and the source's records from offset {offset} on are not here; move the \
                 producers that still write there, and send these records again"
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
