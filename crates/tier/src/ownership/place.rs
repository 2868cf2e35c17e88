//! Decides whether a cluster runs where the owner of the bucket has run (the invariant
//! `deletes-where-it-ran`), so that a copy of the owner does not delete its objects. There is no I/O here.
//!
//! A *copy* is a cluster that was started from copies of another cluster's disks. If these were the very
//! newest, the copy has all metadata that the bucket knows of, and a stopped original cannot object to it.
//! But the copy's files are new, or its controllers have other addresses. So each broker records its place in
//! the bucket, as a [`PlaceMark`]. It does so once in each timeline.
//!
//! One broker at a recorded place confirms the whole cluster: its mark shows the others that their timeline is
//! the owner's. So brokers can be moved or replaced, but not all at once.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_types::{BrokerId, NodeAddress};

use crate::backup::{HistoryMark, Owner};

/// The most hashes in each field of a `Place`, so that its key fits into the name of a file.
const FINGERPRINTS_MAX: usize = 7;
const FINGERPRINT_DIGITS: usize = 8;

/// The properties of a broker's location that would differ for a copy of its disks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Place {
    /// When the store was created, if it is a directory. A copy that has its own copy of the store harms no
    /// other cluster.
    store: Fingerprints,
    /// When a file in each log directory was created. A copy of that file has another time.
    disks: Fingerprints,
    /// The addresses of the controllers in the broker's settings.
    controllers: Fingerprints,
}

/// Sorted hashes. There are none if the file system does not give the times.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Fingerprints(Vec<u32>);

/// An empty object that says where a broker of the owner has run. Its key is that of `mark`, followed by
/// `.<broker>_<store>_<disks>_<controllers>`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlaceMark {
    pub mark: HistoryMark,
    pub broker: BrokerId,
    pub place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlaceVerdict {
    /// The bucket has this place of this broker, in the current timeline.
    Recorded,
    /// The cluster runs where the owner has run. The broker should write its mark.
    Confirmed,
    /// The cluster may be a copy, and must not delete.
    Unconfirmed,
}

impl Place {
    pub fn new(disks: impl IntoIterator<Item = SystemTime>, controllers: &[NodeAddress]) -> Self {
        let controllers = Fingerprints::of(controllers.iter().map(ToString::to_string));
        Self { store: Fingerprints::default(), disks: Fingerprints::of_times(disks), controllers }
    }

    /// The same place, beside a store that was created at this time.
    #[must_use]
    pub fn with_store(self, created: Option<SystemTime>) -> Self {
        Self { store: Fingerprints::of_times(created), ..self }
    }
}

impl Fingerprints {
    fn of(texts: impl Iterator<Item = String>) -> Self {
        let mut hashes: Vec<_> = texts.map(|text| crc32c::crc32c(text.as_bytes())).collect();
        hashes.sort_unstable();
        hashes.truncate(FINGERPRINTS_MAX);
        Self(hashes)
    }

    /// Hashes creation times. It leaves out the time 0, which some file systems give for all files.
    fn of_times(times: impl IntoIterator<Item = SystemTime>) -> Self {
        let ages = times.into_iter().filter_map(|time| time.duration_since(UNIX_EPOCH).ok());
        Self::of(ages.filter(|age| !age.is_zero()).map(|age| age.as_nanos().to_string()))
    }

    fn parse(text: &str) -> Option<Self> {
        let hash = |digits| u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        text.as_bytes().chunks(FINGERPRINT_DIGITS).map(hash).collect::<Option<_>>().map(Self)
    }

    /// Whether the two lists share a hash. An empty list is unknown, and matches any other.
    fn may_match(&self, other: &Self) -> bool {
        self.0.is_empty() || other.0.is_empty() || self.0.iter().any(|hash| other.0.contains(hash))
    }
}

impl fmt::Display for Fingerprints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|hash| write!(f, "{hash:0FINGERPRINT_DIGITS$x}"))
    }
}

impl PlaceMark {
    pub fn key(&self) -> String {
        let Place { store, disks, controllers } = &self.place;
        format!("{}.{}_{store}_{disks}_{controllers}", self.mark.key(), self.broker)
    }

    pub fn parse(key: &str) -> Option<Self> {
        let (mark, rest) = key.split_once('.')?;
        let [broker, store, disks, controllers] = rest.split('_').collect::<Vec<_>>()[..] else {
            return None;
        };
        let place = Place {
            store: Fingerprints::parse(store)?,
            disks: Fingerprints::parse(disks)?,
            controllers: Fingerprints::parse(controllers)?,
        };
        let parsed = Self { mark: HistoryMark::parse(mark)?, broker: BrokerId(broker.parse().ok()?), place };
        (parsed.key() == key).then_some(parsed)
    }

    /// Decides whether the place in `self`, the mark that a broker would write, is confirmed by the
    /// `recorded` marks in the bucket. The broker's metadata must already have its registration. Before that,
    /// a copy is still in the last timeline of its original.
    pub fn judge(&self, recorded: &[Self]) -> PlaceVerdict {
        let is_comparable = |other: &&Self| {
            other.mark.owner == self.mark.owner && other.place.store.may_match(&self.place.store)
        };
        let recorded: Vec<_> = recorded.iter().filter(is_comparable).collect();
        let is_current = |other: &Self| other.mark.position.timeline == self.mark.position.timeline;
        let is_own = |other: &Self| other.broker == self.broker && other.place == self.place;
        let is_here = |other: &Self| {
            let Place { disks, controllers, .. } = &other.place;
            disks.may_match(&self.place.disks) && controllers.may_match(&self.place.controllers)
        };
        if recorded.iter().any(|other| is_current(other) && is_own(other)) {
            PlaceVerdict::Recorded
        } else if recorded.is_empty() || recorded.iter().any(|other| is_current(other) || is_here(other)) {
            PlaceVerdict::Confirmed
        } else {
            PlaceVerdict::Unconfirmed
        }
    }
}

/// The keys of the marks that `owner` can do without: all but the newest of each broker.
pub(super) fn outdated(recorded: &[PlaceMark], owner: Owner) -> impl Iterator<Item = String> {
    let mut newest = BTreeMap::new();
    for PlaceMark { mark, broker, .. } in recorded.iter().filter(|one| one.mark.owner == owner) {
        newest.entry(*broker).and_modify(|known| *known = mark.offset.max(*known)).or_insert(mark.offset);
    }
    let is_outdated = move |one: &&PlaceMark| match one.mark.owner == owner {
        true => one.mark.offset < newest[&one.broker],
        false => one.mark.owner < owner,
    };
    recorded.iter().filter(is_outdated).map(PlaceMark::key)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use klamm_metadata::HistoryPosition;
    use klamm_types::{Offset, QuorumId};

    use super::PlaceVerdict::{Confirmed, Recorded, Unconfirmed};
    use super::*;
    use crate::backup::BackupName;
    use crate::key::is_valid_key;

    const OWNER: Owner = Owner { generation: 2, quorum: QuorumId([0xff; 16]) };

    fn time(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn at(timeline: u8, broker: i32, disks: &[u64], controllers: &str) -> PlaceMark {
        let position = HistoryPosition { timeline: [timeline; 16], sequence: timeline.into(), records: 1 };
        let mark = HistoryMark { owner: OWNER, offset: Offset(timeline.into()), position, is_claim: false };
        let place =
            Place::new(disks.iter().copied().map(time), &NodeAddress::parse_list(controllers).unwrap());
        PlaceMark { mark, broker: BrokerId(broker), place: place.with_store(Some(time(99))) }
    }

    #[test]
    fn a_cluster_is_confirmed_by_one_broker_that_has_kept_a_disk_and_an_address() {
        let mut recorded = vec![at(1, 1, &[10, 11], "a:1,b:1"), at(1, 2, &[20], "a:1,b:1")];
        let copy = at(2, 1, &[30, 31], "a:1,b:1");
        let beside_copied_store = copy.place.clone().with_store(Some(time(98)));
        let after_claim = HistoryMark { owner: Owner::after(Some(OWNER), OWNER.quorum), ..copy.mark };
        for (what, mark, expected) in [
            ("the same run", at(1, 1, &[10, 11], "a:1,b:1"), Recorded),
            ("a restart", at(2, 1, &[10, 11], "a:1,b:1"), Confirmed),
            ("one new disk and one new voter", at(2, 1, &[10, 12], "b:1,c:1"), Confirmed),
            ("a broker moves while the quorum runs", at(1, 1, &[30], "x:1"), Confirmed),
            ("the file system has no times", at(2, 1, &[0], "a:1"), Confirmed),
            ("copied files", copy.clone(), Unconfirmed),
            ("a snapshot at other addresses", at(2, 1, &[10, 11], "x:1,y:1"), Unconfirmed),
            ("a copied store", PlaceMark { place: beside_copied_store, ..copy.clone() }, Confirmed),
            ("a claim", PlaceMark { mark: after_claim, ..copy.clone() }, Confirmed),
        ] {
            assert_eq!(mark.judge(&recorded), expected, "{what}");
        }
        recorded.push(at(3, 2, &[20], "a:1,b:1"));
        assert_eq!(copy.judge(&recorded), Unconfirmed, "the original has started again");
        recorded.push(at(2, 2, &[20], "a:1,b:1"));
        assert_eq!(copy.judge(&recorded), Confirmed, "only broker 1 has moved");
    }

    #[test]
    fn the_newest_mark_of_each_broker_stays() {
        let mut earlier = at(9, 1, &[10], "a:1");
        earlier.mark.owner.generation = 1;
        let recorded = [at(1, 1, &[10], "a:1"), earlier, at(2, 1, &[11], "a:1"), at(1, 2, &[20], "a:1")];
        assert_eq!(Vec::from_iter(outdated(&recorded, OWNER)), [recorded[0].key(), recorded[1].key()]);
    }

    #[test]
    fn a_key_is_read_as_a_place_and_as_nothing_else() {
        let controllers: Vec<_> = (1..100).map(|port| format!("host:{port}")).collect();
        for mark in [at(1, 1, &[], "a:1"), at(1, i32::MAX, &Vec::from_iter(1..100), &controllers.join(","))] {
            let key = mark.key();
            assert!(is_valid_key(&key) && key.rsplit('/').next().unwrap().len() < 220, "{key}");
            assert_eq!((BackupName::parse(&key), HistoryMark::parse(&key)), (None, None));
            assert_eq!(PlaceMark::parse(&format!("{key}0")), None);
            assert_eq!(PlaceMark::parse(&key), Some(mark));
        }
    }
}
