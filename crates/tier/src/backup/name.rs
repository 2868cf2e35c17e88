//! The object keys of metadata backups, claims and marks.
//!
//! | object | key |
//! | --- | --- |
//! | a claim | `owner/<generation>-<quorum id>` |
//! | a backup | `cluster/<generation>-<quorum id>/<offset>-<position>-<time>` |
//! | a backup of release 0.3.0 | `cluster/<generation>-<quorum id>/<offset>` |
//! | a mark | `cluster/<generation>-<quorum id>/<offset>-<position>-mark`, or `-claim` |
//! | a broker's place | that of a mark, and [more](crate::ownership::PlaceMark) |
//!
//! The position is that of the [history](klamm_metadata::HistoryImage) of the metadata. It names a timeline,
//! and counts its records. So two clusters that began as copies of the same disks never write the same key,
//! and a listing shows which of them wrote each object.

use std::cmp::Ordering;
use std::fmt;

use klamm_metadata::HistoryPosition;
use klamm_types::{Offset, QuorumId, Timestamp};

pub(crate) const PREFIX: &str = "cluster/";

/// A claim to a bucket. The greatest one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
#[display("{generation:010}-{quorum}")]
pub struct Owner {
    /// The number of this claim among those to the bucket, starting at 1.
    pub generation: u32,
    pub quorum: QuorumId,
}

/// Identifies a backup. Of two backups of one history, the newer one is greater.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BackupName {
    pub owner: Owner,
    /// The metadata offset of the last record in the image.
    pub offset: Offset,
    /// The end of the image's history; `None` for a backup of release 0.3.0.
    pub position: Option<HistoryPosition>,
    /// When the backup was made; `None` if it has no position, or if the cluster's clock was in doubt.
    pub made_at: Option<Timestamp>,
}

/// An empty object that shows how far a history of the metadata has come. It costs much less than a backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistoryMark {
    pub owner: Owner,
    pub offset: Offset,
    pub position: HistoryPosition,
    /// Whether an operator has given the bucket to this history. Copies of a cluster share its quorum id, so
    /// the claim alone does not say which of them it means.
    pub is_claim: bool,
}

impl Owner {
    pub(crate) const PREFIX: &str = "owner/";

    /// The claim of `quorum` that beats `current`.
    pub fn after(current: Option<Self>, quorum: QuorumId) -> Self {
        Self { generation: current.map_or(1, |owner| owner.generation.saturating_add(1)), quorum }
    }

    pub fn key(self) -> String {
        format!("{}{self}", Self::PREFIX)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (generation, quorum) = text.split_once('-')?;
        Some(Self { generation: generation.parse().ok()?, quorum: quorum.parse().ok()? })
    }
}

impl BackupName {
    pub fn key(self) -> String {
        let time = self.made_at.map_or(0, |made_at| made_at.0.max(0));
        join(self.owner, self.offset, self.position.map(|position| (position, time)))
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (owner, offset, rest) = split(key)?;
        let time = rest.map_or(Ok(0), |(_, time)| time.parse()).ok()?;
        let position = rest.map(|(position, _)| position);
        let name = Self { owner, offset, position, made_at: (time > 0).then_some(Timestamp(time)) };
        (name.key() == key).then_some(name)
    }
}

impl Ord for BackupName {
    fn cmp(&self, other: &Self) -> Ordering {
        let fields = |name: &Self| {
            let position = name.position.map(|at| (at.sequence, at.timeline, at.records));
            (name.owner, name.offset, position, name.made_at)
        };
        fields(self).cmp(&fields(other))
    }
}

impl PartialOrd for BackupName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl HistoryMark {
    pub fn key(self) -> String {
        join(self.owner, self.offset, Some((self.position, if self.is_claim { "claim" } else { "mark" })))
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (owner, offset, rest) = split(key)?;
        let (position, kind) = rest?;
        let mark = Self { owner, offset, position, is_claim: kind == "claim" };
        (mark.key() == key).then_some(mark)
    }
}

fn join(owner: Owner, offset: Offset, rest: Option<(HistoryPosition, impl fmt::Display)>) -> String {
    let rest = rest.map(|(HistoryPosition { timeline, sequence, records }, end)| {
        format!("-{sequence}-{:032x}-{records}-{end}", u128::from_be_bytes(timeline))
    });
    format!("{PREFIX}{owner}/{:020}{}", offset.0, rest.unwrap_or_default())
}

/// The position in a key, and the text after it.
type Rest<'a> = Option<(HistoryPosition, &'a str)>;

fn split(key: &str) -> Option<(Owner, Offset, Rest<'_>)> {
    let (owner, file) = key.strip_prefix(PREFIX)?.split_once('/')?;
    let parts: Vec<_> = file.split('-').collect();
    let (offset, rest) = match parts[..] {
        [offset] => (offset, None),
        [offset, sequence, timeline, records, end] => {
            let position = HistoryPosition {
                timeline: u128::from_str_radix(timeline, 16).ok()?.to_be_bytes(),
                sequence: sequence.parse().ok()?,
                records: records.parse().ok()?,
            };
            (offset, Some((position, end)))
        }
        _ => return None,
    };
    Some((Owner::parse(owner)?, Offset(offset.parse().ok()?), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::is_valid_key;

    #[test]
    fn each_key_is_read_as_what_it_was_written_for_and_as_nothing_else() {
        let owner = Owner { generation: 2, quorum: QuorumId([0xfb; 16]) };
        let position = HistoryPosition { timeline: [7; 16], sequence: 3, records: 40 };
        let plain = BackupName { owner, offset: Offset(37), position: None, made_at: None };
        assert_eq!(plain.key(), format!("cluster/0000000002-{}/00000000000000000037", owner.quorum));
        let untimed = BackupName { position: Some(position), ..plain };
        for name in [plain, untimed, BackupName { made_at: Some(Timestamp(5)), ..untimed }] {
            assert!(is_valid_key(&name.key()));
            assert_eq!((BackupName::parse(&name.key()), HistoryMark::parse(&name.key())), (Some(name), None));
            assert_eq!(BackupName::parse(&format!("{}.tmp", name.key())), None);
        }
        for is_claim in [false, true] {
            let mark = HistoryMark { owner, offset: Offset(37), position, is_claim };
            assert_eq!((BackupName::parse(&mark.key()), HistoryMark::parse(&mark.key())), (None, Some(mark)));
        }
    }
}
