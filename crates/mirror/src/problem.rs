//! The reasons why a mirror does not copy a partition, each with its fix. A *stopped* copy belongs to this
//! cluster's producers.

use std::fmt;

use klamm_client::ClientError;
use klamm_protocol::ErrorCode;
use klamm_types::{MirrorFailure, Offset};

use crate::mirror::MirrorError;

/// The advice for replacing a copy. It begins with saving records, because the copy may be the only place
/// that has them.
pub(crate) const REPLACE: &str =
    "save the records that only this cluster has, and then delete the topic here";
pub(crate) const AFTER_CUTOVER: &str = "after a planned cutover, also run `klamm mirror restart`";
const KEEP: &str = "keep the copy with `klamm mirror stop --force`";
const RESTART: &str = "copy the partition again with `klamm mirror restart`";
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
    /// The source has erased the record at this offset, and has removed its tombstone or marker uncopied.
    Compacted(Offset),
    /// The source has compacted records before they were copied, and the keys are not compared yet.
    Uncompared,
    Damaged(Offset),
    /// A cluster keeps refusing the copier with this error.
    Refused(String),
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
    /// The copy is stopped, and the source differs from it before the recorded stop, or none is recorded.
    Incomparable,
    /// The copy is stopped, and the source has another topic of its name.
    OtherTopic,
    /// `mirror back` has written to the source.
    SentBack,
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
    /// What a copier has reported, as the leader has it.
    Reported(String),
    /// A failure in the record that still holds.
    Recorded(MirrorFailure),
}

impl Problem {
    /// The problem of a copy that ends at `end`, if `error` keeps coming and waiting cannot help. With other
    /// errors the leader hears nothing, and so the partition counts as stalled.
    pub(crate) fn of_lasting(error: &MirrorError, end: Offset) -> Option<Self> {
        match error {
            MirrorError::Source(ClientError::Api(it)) if it.code == ErrorCode::CorruptMessage => {
                Some(Self::Damaged(end))
            }
            MirrorError::Source(ClientError::Api(it)) if it.code == ErrorCode::OffsetOutOfRange => None,
            MirrorError::Source(it) if it.is_denied() => {
                Some(Self::Refused(format!("{error}; allow the mirror's user Read on the topic there")))
            }
            MirrorError::Source(it) | MirrorError::Target(it) if !it.is_retryable() => {
                Some(Self::Refused(error.to_string()))
            }
            _ => None,
        }
    }

    /// The stable name for programs.
    pub fn code(&self) -> &str {
        match self {
            Self::Diverged(_) => "diverged",
            Self::SourceBehind { .. } => "source-behind",
            Self::Recreated => "recreated",
            Self::Deleted => "deleted",
            Self::Compacted(_) => "compacted",
            Self::Uncompared => "uncompared",
            Self::Damaged(_) => "damaged",
            Self::Refused(_) => "refused",
            Self::OldFormat(_) => "old-format",
            Self::Exists => "exists",
            Self::OtherSource(_) => "other-source",
            Self::Circular => "circular",
            Self::NotCopied { .. } => "not-copied",
            Self::Incomparable => "incomparable",
            Self::OtherTopic => "other-topic",
            Self::SentBack => "sent-back",
            Self::Missing => "missing",
            Self::ExtraPartitions => "extra-partitions",
            Self::Interrupted { .. } => "interrupted",
            Self::Stalled => "stalled",
            Self::Unavailable(_) => "unavailable",
            Self::Reported(text) | Self::Recorded(MirrorFailure { text, .. }) => {
                text.split_once(": ").map_or("failed", |(code, _)| code)
            }
        }
    }

    /// The form in the record, for `klamm why`, the console and other copiers.
    pub(crate) fn failure(&self) -> MirrorFailure {
        let offset = match self {
            Self::Recorded(failure) => return failure.clone(),
            Self::Diverged(offset) | Self::Compacted(offset) => Some(*offset),
            Self::SourceBehind { end, .. } => Some(end.plus(-1)),
            _ => None,
        };
        MirrorFailure::new(&format!("{}: {self}", self.code()), offset)
    }

    /// What to do about it. The text of an error or a report has its own advice.
    fn fix(&self) -> Option<String> {
        Some(match self {
            Self::Diverged(_) | Self::SourceBehind { .. } => {
                format!("{KEEP}, or save the records that only this cluster has, and {RESTART}")
            }
            Self::Recreated => format!("{KEEP}, or {REPLACE} to copy it again"),
            Self::Compacted(_) => {
                format!("{RESTART}; if that fails too, raise delete.retention.ms at the source")
            }
            Self::Uncompared => "erase the keys again that were erased at the source lately".to_owned(),
            Self::Damaged(_) => {
                "let a healthy replica lead there, or skip it with `klamm mirror skip`".to_owned()
            }
            Self::Deleted => format!("{KEEP}, or {REPLACE}"),
            Self::OldFormat(_) => {
                "begin after such batches with `klamm mirror restart --from-offset`, or add the \
                topic to topics.exclude and copy it with MirrorMaker"
                    .to_owned()
            }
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
            Self::OtherTopic => format!("{EXCLUDE}, or {REPLACE}; {AFTER_CUTOVER}"),
            Self::SentBack => {
                "lock the producers out here, repeat `klamm mirror back`, and then delete the topic here"
                    .to_owned()
            }
            Self::Missing => "`klamm mirror run` creates it, or says why it cannot".to_owned(),
            Self::ExtraPartitions => format!("add as many at the source, or {REPLACE} to copy it again"),
            Self::Interrupted { is_forced } => {
                let flag = if *is_forced { " --force" } else { "" };
                format!("unless it still runs, repeat `klamm mirror stop{flag}`")
            }
            Self::Stalled => "start `klamm mirror run`".to_owned(),
            Self::Unavailable(_) | Self::Refused(_) | Self::Reported(_) | Self::Recorded(_) => return None,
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
            Self::Compacted(offset) => {
                write!(f, "the source has erased the record at offset {offset}, and the copy has missed that")
            }
            Self::Uncompared => f.write_str("the copy may have missed tombstones, and is not compared yet"),
            Self::Damaged(offset) => write!(f, "the source's batch at offset {offset} is corrupt"),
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
            Self::Incomparable => write!(f, "{STOPPED}, and it is unknown up to where the logs agree"),
            Self::OtherTopic => write!(f, "{STOPPED}, and the source has another topic of this name"),
            Self::SentBack => f.write_str("this cluster's records have been sent back to the source"),
            Self::Missing => f.write_str("it has no copy"),
            Self::ExtraPartitions => f.write_str(
                "the copy has more partitions than the source, so keys would change their partition",
            ),
            Self::Interrupted { .. } => {
                f.write_str("a stop has begun, so nothing is copied and producers wait")
            }
            Self::Stalled => f.write_str("no copier has served it for a minute"),
            Self::Unavailable(error) | Self::Refused(error) => f.write_str(error),
            Self::Reported(text) | Self::Recorded(MirrorFailure { text, .. }) => {
                f.write_str(text.split_once(": ").map_or(text, |(_, reason)| reason))
            }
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
        let reported = Problem::Reported(problem.failure().text);
        assert_eq!((reported.code(), reported.to_string()), ("diverged", problem.to_string()));
    }
}
