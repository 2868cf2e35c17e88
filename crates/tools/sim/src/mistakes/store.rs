//! A model of the object store. Each object has one record, and the manifest of all before it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_metadata::MetadataImage;
use klamm_tier::backup::{BackupName, HistoryMark};
use klamm_tier::ownership::{Owner, PlaceMark, Survey};
use klamm_types::{Offset, SegmentName, TierPointer, Timestamp, TopicId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Record {
    pub(super) value: u64,
    pub(super) timestamp: Timestamp,
}

/// A remote segment in a manifest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) name: SegmentName,
    pub(super) offset: Offset,
    pub(super) record: Record,
}

#[derive(Default)]
pub(super) struct Store {
    pub(super) claims: BTreeSet<Owner>,
    pub(super) backups: BTreeMap<BackupName, MetadataImage>,
    pub(super) marks: Vec<HistoryMark>,
    pub(super) places: Vec<PlaceMark>,
    pub(super) objects: BTreeMap<(TopicId, SegmentName), Vec<Entry>>,
}

impl Store {
    pub(super) fn survey(&self) -> Survey {
        Survey {
            claims: self.claims.iter().copied().collect(),
            backups: self.backups.keys().copied().collect(),
            marks: self.marks.clone(),
            places: self.places.clone(),
            ..Survey::default()
        }
    }

    /// The segments from the pointer's start on; `None` if its newest object is missing.
    pub(super) fn manifest(&self, topic: TopicId, pointer: &TierPointer) -> Option<&[Entry]> {
        let Some(newest) = pointer.newest else { return Some(&[]) };
        let entries = self.objects.get(&(topic, newest.name))?;
        Some(&entries[entries.partition_point(|entry| entry.offset < pointer.start)..])
    }

    pub(super) fn read(&self, topic: TopicId, pointer: &TierPointer, offset: Offset) -> Option<Record> {
        let entry = self.manifest(topic, pointer)?.iter().find(|entry| entry.offset == offset)?;
        self.objects.contains_key(&(topic, entry.name)).then_some(entry.record)
    }

    /// Whether the store has the pointer's manifest, and each of its records in `offsets`.
    pub(super) fn has(&self, topic: TopicId, pointer: &TierPointer, offsets: &Range<Offset>) -> bool {
        self.manifest(topic, pointer).is_some_and(|entries| {
            let mut wanted = entries.iter().filter(|entry| offsets.contains(&entry.offset));
            wanted.all(|entry| self.objects.contains_key(&(topic, entry.name)))
        })
    }

    pub(super) fn has_objects_of(&self, topic: Option<TopicId>) -> bool {
        self.objects.keys().any(|(of, _)| Some(*of) == topic)
    }
}
