//! Decides, from a listing of the bucket's claims, backups and marks, whether a cluster may delete there, and
//! which backups it must keep. There is no I/O here.
//!
//! A cluster that starts from copies of disks, or from an old backup of its metadata, continues another
//! history of the same quorum. Each backup and mark names the position that its history had reached. A
//! cluster whose metadata lacks such a position does not know which objects are needed, and deletes nothing
//! (invariant TIER-8). That also keeps the evidence in the bucket, until an operator's claim begins the next
//! generation.

use std::collections::BTreeMap;

use klamm_metadata::{HistoryImage, HistoryPosition, MetadataImage};
use klamm_types::{Offset, QuorumId, Timestamp, mutant};

use super::place::{self, PlaceMark};
use crate::backup::{BackupName, HistoryMark, Owner};

/// How many backups are kept whatever their age, in case the newest is damaged.
const BACKUPS_MIN: usize = 3;
/// If more backups than this lie within the `Grace`, some are deleted. A day has 288 with the default
/// interval.
const BACKUPS_MAX: usize = 500;
/// The most backups that one call of `thin_out` chooses, since each choice takes a pass over all backups.
const THINNED_MAX: usize = 1_000;
/// How many backup intervals a broker waits before it deletes, so that another history can object by writing
/// a mark. That history lists the bucket once in each interval.
const NOTICE_INTERVALS: i64 = 3;

/// What a listing has found in the bucket, apart from records.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Survey {
    /// The claims, sorted.
    pub claims: Vec<Owner>,
    /// The backups, sorted.
    pub backups: Vec<BackupName>,
    pub marks: Vec<HistoryMark>,
    pub places: Vec<PlaceMark>,
    /// The positions that were read from backups whose names have none.
    pub read_positions: BTreeMap<BackupName, HistoryPosition>,
}

/// The cluster that asks for a bucket.
#[derive(Clone, Debug)]
pub struct Claimant {
    pub quorum: QuorumId,
    pub history: HistoryImage,
    /// The offset of the last record in its metadata.
    pub offset: Offset,
    /// Whether the cluster has committed an upload, or has used any bucket. Its bucket then
    /// has an owner, so a bucket without one must be the wrong bucket.
    pub has_objects: bool,
}

/// Whose the bucket is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The bucket is new. The cluster may write the first claim.
    Unowned,
    /// The claim is the cluster's, or that of a lost quorum which it has replaced.
    Owned(Owner),
    /// The claim is the cluster's, but another history has written the object `key` under it. The cluster may
    /// write, and must not delete.
    Contested { owner: Owner, key: String },
    /// Another quorum owns the bucket, or an operator has given it to another history of this one.
    Foreign(Owner),
    /// The bucket has neither claims nor backups, although the cluster has objects.
    Unknown,
    /// The claim under which the newest backup was made is missing.
    ClaimLost(Owner),
}

/// How long objects and backups stay after the metadata has stopped needing them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Grace {
    /// `klamm.trash.retention.ms`
    pub retention_ms: i64,
    /// The time of most nodes' clocks; `None` while it is in doubt.
    pub now: Option<Timestamp>,
}

impl Claimant {
    /// Returns `None` if the quorum has no id yet.
    pub fn of(image: &MetadataImage) -> Option<Self> {
        Some(Self {
            quorum: image.quorum_id?,
            history: image.history.clone(),
            offset: image.provenance.last_offset,
            has_objects: image.tiers.pointers().any(|(.., pointer)| pointer.newest.is_some()),
        })
    }

    /// Whether this cluster's quorum has made the claim, or a lost quorum that it has replaced.
    pub fn has_made(&self, claim: Owner) -> bool {
        claim.quorum == self.quorum || self.history.replaced_quorums().contains(&claim.quorum)
    }

    /// A mark at the end of this cluster's history; `None` if it has no timeline.
    pub fn mark(&self, owner: Owner) -> Option<HistoryMark> {
        Some(HistoryMark { owner, offset: self.offset, position: self.history.position()?, is_claim: false })
    }
}

impl Survey {
    /// Judges the bucket. A claimant whose metadata merely lags behind the listing lacks positions too. So
    /// `Contested` and `Foreign` are certain only if it has applied a commit that began after the listing.
    pub fn judge(&self, claimant: &Claimant) -> Verdict {
        let greatest = self.claims.last().copied();
        if let Some(newest) = self.backups.last().filter(|newest| Some(newest.owner) > greatest) {
            return Verdict::ClaimLost(newest.owner);
        }
        let Some(owner) = greatest else {
            return if claimant.has_objects { Verdict::Unknown } else { Verdict::Unowned };
        };
        let is_unknown =
            |mark: &&HistoryMark| mark.owner == owner && !claimant.history.includes(Some(mark.position));
        let mut marks = self.marks.iter().filter(is_unknown);
        if !claimant.has_made(owner) || marks.clone().any(|mark| mark.is_claim) {
            return Verdict::Foreign(owner);
        }
        let backup = self.backups.iter().rfind(|name| name.owner == owner && !self.is_known(name, claimant));
        match backup.map(|name| name.key()).or_else(|| Some(marks.next_back()?.key())) {
            Some(key) if !mutant!("other-history-ignored") => Verdict::Contested { owner, key },
            _ => Verdict::Owned(owner),
        }
    }

    /// Whether the claimant's history includes this backup. Without a position, only the offset can tell.
    pub fn is_known(&self, name: &BackupName, claimant: &Claimant) -> bool {
        let position = name.position.or_else(|| self.read_positions.get(name).copied());
        name.offset <= claimant.offset && claimant.history.includes(position)
    }

    /// Whether a running claimant leaves a mark under the claim of another quorum, so that the new owner
    /// deletes nothing. It does if it has owned the bucket before, unless an operator has chosen between
    /// them.
    pub fn may_object(&self, owner: Owner, claimant: &Claimant) -> bool {
        let is_decided = self.marks.iter().any(|mark| mark.owner == owner && mark.is_claim);
        !is_decided && self.claims.iter().any(|claim| claimant.has_made(*claim))
    }

    /// The claim of `quorum` that beats all others, also those that are lost or were never completed.
    pub fn next_claim(&self, quorum: QuorumId) -> Owner {
        let used = self.backups.iter().map(|name| name.owner).chain(self.marks.iter().map(|mark| mark.owner));
        Owner::after(used.chain(self.claims.iter().copied()).max(), quorum)
    }

    /// The backups that the claimant has made under `owner`, oldest first. Those from before a restore of its
    /// metadata are left out, since an object that is dead in one of them may be needed again.
    pub fn own_backups(&self, owner: Owner, claimant: &Claimant) -> Vec<BackupName> {
        let restored_at = claimant.history.restored_at();
        let is_own = |name: &&BackupName| {
            let is_current = name.owner == owner && Some(name.offset) >= restored_at;
            is_current && name.position.is_some() && self.is_known(name, claimant)
        };
        self.backups.iter().filter(is_own).copied().collect()
    }

    /// The keys of the backups and marks that the owner can do without, given its `own` backups.
    pub fn outdated(&self, own: &[BackupName], grace: Grace) -> Vec<String> {
        let Some(newest) = own.last() else { return Vec::new() };
        let horizon = grace.horizon(own);
        let spare = &self.backups[..self.backups.len().saturating_sub(BACKUPS_MIN)];
        let expired = spare.iter().copied().filter(|name| Some(*name) < horizon);
        let thinned = thin_out(own.iter().copied().filter(|name| Some(*name) >= horizon).collect());
        let is_superseded = |mark: &&HistoryMark| match mark.owner == newest.owner {
            true => !mark.is_claim && mark.offset <= newest.offset,
            false => mark.owner < newest.owner && horizon.is_some(),
        };
        let marks = self.marks.iter().filter(is_superseded).map(|mark| mark.key());
        let places = place::outdated(&self.places, newest.owner);
        expired.chain(thinned).map(BackupName::key).chain(marks).chain(places).collect()
    }
}

impl Grace {
    /// The newest of the `own` backups that is older than the grace. An object may be deleted only if this
    /// backup's metadata has stopped needing it, so all later backups find their objects (TIER-9).
    pub fn horizon(self, own: &[BackupName]) -> Option<BackupName> {
        let is_aged = |name: &&BackupName| {
            let age_ms = self.now.zip(name.made_at).map(|(now, made_at)| now.millis_since(made_at));
            self.retention_ms <= 0 || age_ms >= Some(self.retention_ms)
        };
        own.iter().rfind(is_aged).copied()
    }
}

/// Chooses backups to delete until [`BACKUPS_MAX`] remain. Each choice is the backup whose removal leaves the
/// shortest gap in time.
fn thin_out(mut kept: Vec<BackupName>) -> Vec<BackupName> {
    let mut thinned = Vec::new();
    while kept.len() > BACKUPS_MAX && thinned.len() < THINNED_MAX {
        let gap_ms = |at: &usize| {
            let neighbours = kept[at - 1].made_at.zip(kept[at + 1].made_at);
            // A backup without a time can never be the horizon, so it goes first.
            kept[*at]
                .made_at
                .map(|_| neighbours.map_or(i64::MAX, |(before, after)| after.millis_since(before)))
        };
        let Some(at) = (1..kept.len() - BACKUPS_MIN).min_by_key(gap_ms) else { break };
        thinned.push(kept.remove(at));
    }
    thinned
}

/// Holds a broker's deletions back until a running original has had time to object.
///
/// A copy of the very newest disks knows everything in the bucket, and cannot tell that it is a copy. But the
/// original lacks the registrations of the copy's brokers. It finds a backup that has them, and leaves a mark
/// that the copy lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Notice {
    /// The metadata offset at which the broker's current run began (its registration, or a later restore),
    /// and when a listing first showed a backup from that run.
    given: Option<(Offset, Timestamp)>,
}

impl Notice {
    /// Records that a listing which ended at `now` had a backup at or after the offset `run_start`.
    pub fn give(&mut self, run_start: Offset, now: Timestamp) {
        self.given = self.given.filter(|(start, _)| *start == run_start).or(Some((run_start, now)));
    }

    /// Restarts the wait after a listing has failed. The store may have been unavailable to the original too,
    /// which then has not seen the backup.
    pub const fn interrupt(&mut self) {
        self.given = None;
    }

    /// Whether a listing that began at `listed_at` would have shown an objection.
    pub fn has_passed(&self, run_start: Offset, listed_at: Timestamp, backup_interval_ms: i64) -> bool {
        let wait_ms = backup_interval_ms.saturating_mul(NOTICE_INTERVALS);
        mutant!("copy-deletes-without-notice")
            || self
                .given
                .is_some_and(|(start, at)| start == run_start && listed_at.millis_since(at) >= wait_ms)
    }
}

/// A history, with the sorted backups that it includes.
type Branch<'a> = (&'a HistoryImage, &'a [BackupName]);

/// Whether `one` is the history from which `other` was copied. A copy begins a new timeline, so the original is
/// the one with a backup of its own in a common timeline. If neither has one, it is the first that has made a
/// backup of its own.
///
/// The length of the last common timeline says nothing: after a crash, each start may keep other uncommitted
/// entries of it.
pub fn is_original(one: Branch<'_>, other: Branch<'_>) -> bool {
    let began = |(_, ours): Branch<'_>, (history, theirs): Branch<'_>| {
        let own = ours.iter().filter(|name| theirs.binary_search(name).is_err());
        let time = |name: &BackupName| match name.position {
            Some(position) if history.timeline(position.timeline).is_none() => name.made_at,
            // A backup of release 0.3.0 has no position in its name, and is older than those that have one.
            _ => Some(Timestamp::NONE),
        };
        own.filter_map(time).min().unwrap_or(Timestamp(i64::MAX))
    };
    began(one, other) < began(other, one)
}

#[cfg(test)]
#[path = "survey_test.rs"]
mod tests;
