//! The *record* of a mirror: what the cluster remembers of its history, so that copiers need no state.
//!
//! Its entries are texts in the metadata. Clients read and write them in the stored form.

use std::fmt;

use crate::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// A partition with more gaps joins its oldest ones.
const GAPS_MAX: usize = 8;
const FAILURE_CHARS_MAX: usize = 500;

/// The key of an entry. `source` is the id of the mirrored cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, derive_more::Display)]
pub enum MirrorKey<'a> {
    /// A [`PartitionRecord`].
    #[display("log/partition/{_0}/{_1}")]
    Partition(TopicId, PartitionId),
    /// The time of all partitions with [`Completion::Shared`] and this id.
    #[display("log/time/{source}/{id}")]
    SharedTime { source: &'a str, id: u64 },
    /// A fact about groups, rights and the like, which only clients read.
    #[display("fact/{source}/{name}")]
    Fact { source: &'a str, name: &'a str },
}

impl<'a> MirrorKey<'a> {
    /// The prefix of all keys but those of facts.
    pub const OF_LOGS: &'static str = "log/";
    /// The prefix of the facts that name a topic which has cut over. They outlast all copies of their source.
    pub const CUTOVER_FACTS: &'static str = "cutover/";

    pub fn parse(text: &'a str) -> Option<Self> {
        let parts = |prefix: &str| text.strip_prefix(prefix)?.split_once('/');
        if let Some((topic, number)) = parts("log/partition/") {
            return Some(Self::Partition(topic.parse().ok()?, PartitionId(number.parse().ok()?)));
        }
        if let Some((source, id)) = parts("log/time/") {
            return Some(Self::SharedTime { source, id: id.parse().ok()? });
        }
        parts("fact/").map(|(source, name)| Self::Fact { source, name })
    }
}

/// The time up to which a copy has all that its source has got. It is by a copier's clock, and decides nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Completion {
    #[default]
    Unknown,
    At(Timestamp),
    /// The partitions that keep up share one time, so that one write advances all of them.
    Shared(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum GapCause {
    /// The source has deleted the records first.
    Deleted,
    /// An operator has let the copy begin after them.
    Skipped,
    /// An operator has passed records that the source cannot deliver.
    Damaged,
}

impl GapCause {
    const ALL: [Self; 3] = [Self::Deleted, Self::Skipped, Self::Damaged];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Deleted => "deleted",
            Self::Skipped => "skipped",
            Self::Damaged => "damaged",
        }
    }
}

/// Offsets of the source that were not copied.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
#[display("offsets {start} to {} ({})", end.0.saturating_sub(1), cause.as_str())]
pub struct Gap {
    pub start: Offset,
    pub end: Offset,
    pub cause: GapCause,
}

/// A lasting reason why a partition is not copied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorFailure {
    /// A code, a colon, and the reason with its fix.
    pub text: String,
    /// An offset at which the copy has a record that the source lacks. Such a failure outlasts its evidence
    /// at the source.
    pub offset: Option<Offset>,
}

impl MirrorFailure {
    pub fn new(text: &str, offset: Option<Offset>) -> Self {
        Self { text: text.chars().take(FAILURE_CHARS_MAX).collect(), offset }
    }

    pub fn code(&self) -> &str {
        self.text.split(':').next().unwrap_or_default()
    }
}

/// Where a mirror has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorStop {
    /// The first offset that is not the source's.
    pub end: Offset,
    /// The first offset of the transactions that were open then, and that a forced stop has aborted.
    pub aborted_from: Option<Offset>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionRecord {
    /// Grows by one with each change. The controller refuses any other, so no writer undoes another's change.
    pub version: u64,
    pub complete: Completion,
    /// By ascending offsets.
    pub gaps: Vec<Gap>,
    pub failure: Option<MirrorFailure>,
    /// Copiers may pass what the source's compaction has removed only below this offset.
    pub compacted_end: Offset,
    /// The value of `compacted_end` at the last comparison of keys that has found no difference.
    pub compared_end: Option<Offset>,
    /// Raising it makes the controller discard the copy.
    pub restarts: u32,
    /// The leader epoch with which the last restart has begun. Only the controller sets it.
    pub restart_epoch: Option<LeaderEpoch>,
    pub stop: Option<MirrorStop>,
}

impl PartitionRecord {
    pub fn add_gap(&mut self, gap: Gap) {
        self.gaps.extend((gap.start < gap.end).then_some(gap));
        self.gaps.sort_unstable();
        self.gaps.dedup_by(|later, earlier| {
            let touches = later.cause == earlier.cause && later.start <= earlier.end;
            if touches {
                earlier.end.advance_to(later.end);
            }
            touches
        });
        if self.gaps.len() > GAPS_MAX {
            let oldest = self.gaps.remove(0);
            let Gap { end, cause, .. } = self.gaps[0];
            self.gaps[0] =
                Gap { start: oldest.start, end: end.max(oldest.end), cause: cause.min(oldest.cause) };
        }
    }

    /// Whether the copy may have missed a tombstone. A compacted topic is compared at least once, since the
    /// copiers of release 0.4.0 record nothing.
    pub fn has_uncompared_keys(&self, is_compacted: bool) -> bool {
        self.compared_end.unwrap_or_default() < self.compacted_end
            || (is_compacted && self.compared_end.is_none())
    }

    /// Reads `NAME=VALUE` pairs with spaces between them, and after a line break the text of a failure.
    pub fn parse(text: &str) -> Option<Self> {
        let (pairs, failure) =
            text.split_once('\n').map_or((text, None), |(pairs, rest)| (pairs, Some(rest)));
        let mut record =
            Self { failure: failure.map(|text| MirrorFailure::new(text, None)), ..Self::default() };
        let offset = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= 0).map(Offset);
        for pair in pairs.split(' ') {
            let (name, value) = pair.split_once('=')?;
            match name {
                "version" => record.version = value.parse().ok()?,
                "complete" => record.complete = Completion::At(Timestamp(value.parse().ok()?)),
                "shared" => record.complete = Completion::Shared(value.parse().ok()?),
                "compacted" => record.compacted_end = offset(value)?,
                "compared" => record.compared_end = Some(offset(value)?),
                "restarts" => record.restarts = value.parse().ok()?,
                "epoch" => record.restart_epoch = Some(LeaderEpoch(value.parse().ok()?)),
                "stopped" => record.stop = Some(MirrorStop { end: offset(value)?, aborted_from: None }),
                "aborted" => record.stop.as_mut()?.aborted_from = Some(offset(value)?),
                "failed" => record.failure.as_mut()?.offset = Some(offset(value)?),
                _ => {
                    // A later release may add names.
                    let Some(cause) = GapCause::ALL.into_iter().find(|cause| cause.as_str() == name) else {
                        continue;
                    };
                    let (start, end) = value.split_once("..")?;
                    record.add_gap(Gap { start: offset(start)?, end: offset(end)?, cause });
                }
            }
        }
        Some(record)
    }
}

impl fmt::Display for PartitionRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version={}", self.version)?;
        match self.complete {
            Completion::Unknown => {}
            Completion::At(time) => write!(f, " complete={}", time.0)?,
            Completion::Shared(id) => write!(f, " shared={id}")?,
        }
        for gap in &self.gaps {
            write!(f, " {}={}..{}", gap.cause.as_str(), gap.start, gap.end)?;
        }
        let numbers = [
            ("compacted", Some(self.compacted_end.0).filter(|end| *end > 0)),
            ("compared", self.compared_end.map(|end| end.0)),
            ("restarts", Some(i64::from(self.restarts)).filter(|count| *count > 0)),
            ("epoch", self.restart_epoch.map(|epoch| i64::from(epoch.0))),
            ("stopped", self.stop.map(|stop| stop.end.0)),
            ("aborted", self.stop.and_then(|stop| stop.aborted_from).map(|offset| offset.0)),
            ("failed", self.failure.as_ref().and_then(|failure| failure.offset).map(|offset| offset.0)),
        ];
        for (name, number) in numbers {
            number.map_or(Ok(()), |number| write!(f, " {name}={number}"))?;
        }
        self.failure.as_ref().map_or(Ok(()), |failure| write!(f, "\n{}", failure.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_forms_are_read_back() {
        let full = "version=3 shared=7 deleted=1..4 damaged=9..12 compacted=20 compared=0 restarts=1 epoch=5 \
                    stopped=30 aborted=28 failed=29\ndiverged: a=b\nc";
        for text in ["version=1", "version=2 complete=99", full] {
            assert_eq!(PartitionRecord::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(PartitionRecord::parse("version=0 later=1"), Some(PartitionRecord::default()));
        for text in ["", "version=x", "aborted=1", "deleted=-1..4"] {
            assert_eq!(PartitionRecord::parse(text), None, "{text}");
        }
        for text in ["log/partition/AQEBAQEBAQEBAQEBAQEBAQ/3", "log/time/old/7", "fact/old/group/a b"] {
            assert_eq!(MirrorKey::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn gaps_are_joined_and_never_forgotten() {
        let gap = |start, end| Gap { start: Offset(start), end: Offset(end), cause: GapCause::Deleted };
        let mut record = PartitionRecord::default();
        for added in [gap(5, 7), gap(5, 7), gap(7, 9), gap(6, 8), gap(20, 20)] {
            record.add_gap(added);
        }
        assert_eq!(record.gaps, [gap(5, 9)]);
        (1..20).for_each(|tens| record.add_gap(gap(10 * tens, 10 * tens + 1)));
        assert_eq!((record.gaps.len(), record.gaps[0], record.gaps[7]), (8, gap(5, 121), gap(190, 191)));
    }
}
