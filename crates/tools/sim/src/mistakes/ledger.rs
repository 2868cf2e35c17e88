//! The oracle of the campaign of mistakes. It knows the true time, the operator's requests and the brokers'
//! files, and calls none of the product's decisions.

use std::collections::BTreeMap;

use klamm_types::{Offset, SegmentName, Timestamp, TopicId};

use super::cluster::Cluster;
use super::store::Record;
use super::{FOREVER, Site};

#[derive(Default)]
pub(super) struct Ledger {
    /// The acknowledged records that have neither expired nor been given up.
    owed: BTreeMap<Offset, Record>,
    acknowledged: u64,
    /// The topic's own `retention.ms`.
    pub(super) retention_ms: Option<i64>,
    /// The cluster's default, and the last value that all files had. `None` is `FOREVER`, as in a new cluster.
    default_ms: Option<i64>,
    agreed_ms: Option<i64>,
    /// Whether the topic is in the trash. Its records are then owed, but not to readers.
    pub(super) is_in_trash: bool,
    /// When each object was last part of the topic.
    needed_at: BTreeMap<(TopicId, SegmentName), Timestamp>,
}

/// What is owed of a topic that does not have the name at the moment.
#[derive(Default)]
pub(super) struct OwedTopic {
    pub(super) records: BTreeMap<Offset, Record>,
    retention_ms: Option<i64>,
}

fn comparable(retention_ms: i64) -> i64 {
    if retention_ms == FOREVER { i64::MAX } else { retention_ms }
}

impl Ledger {
    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn acknowledge(&mut self, offset: Offset, record: Record) {
        self.acknowledged += 1;
        assert_eq!(self.owed.insert(offset, record), None, "two records are acknowledged at {offset}");
    }

    /// The name passes to `next`. Returns the topic that had it.
    pub(super) fn exchange(&mut self, next: OwedTopic) -> OwedTopic {
        self.is_in_trash = false;
        OwedTopic {
            records: std::mem::replace(&mut self.owed, next.records),
            retention_ms: std::mem::replace(&mut self.retention_ms, next.retention_ms),
        }
    }

    /// The objects of a topic that is erased on request have no grace.
    pub(super) fn on_erased(&mut self, topic: TopicId) {
        self.needed_at.retain(|(of, _), _| *of != topic);
    }

    pub(super) fn give_up_below(&mut self, offset: Offset) {
        self.owed = self.owed.split_off(&offset);
    }

    /// Forgets the records that were only on the lost disks.
    pub(super) fn on_all_disks_lost(&mut self, uploaded_end: Offset) {
        self.owed.retain(|offset, _| *offset < uploaded_end);
    }

    /// Forgets the records that exceed the retention.
    pub(super) fn expire(&mut self, now: Timestamp) {
        let retention_ms = self.retention_ms.or(self.default_ms).map_or(i64::MAX, comparable);
        self.owed.retain(|_, record| now.millis_since(record.timestamp) <= retention_ms);
    }

    /// The default changes when all files agree on a new value.
    pub(super) fn on_files(&mut self, files: [i64; 3]) {
        if files == [files[0]; 3] && self.agreed_ms.replace(files[0]) != Some(files[0]) {
            self.default_ms = Some(files[0]);
        }
    }

    /// The first broker of a restored cluster is the only one for a moment, so its value is not new later.
    pub(super) fn on_restored(&mut self, files: [i64; 3]) {
        self.agreed_ms = Some(files[0]);
    }

    /// Checks that each owed record is on a disk or in the right store, and that objects outlive their use by
    /// the grace.
    pub(super) fn check_kept(&mut self, cluster: &Cluster, site: &Site) {
        let Some(topic) = cluster.topic() else { return };
        let pointer = cluster.pointer();
        // One broker may have the newest manifest in its own directory.
        let manifest =
            site.store.manifest(topic, &pointer).or_else(|| site.own_directory.manifest(topic, &pointer));
        let entries = manifest.unwrap_or_else(|| panic!("the newest object of {pointer:?} is deleted"));
        for (offset, record) in &self.owed {
            let mut stored =
                entries.iter().filter(|entry| (entry.offset, entry.record) == (*offset, *record));
            let is_stored = stored.any(|entry| site.store.objects.contains_key(&(topic, entry.name)));
            assert!(is_stored || cluster.has_on_a_disk(*offset, *record), "the record at {offset} is lost");
        }
        if let (Some(start), Some(first)) = (cluster.log_start(), self.owed.keys().next()) {
            assert!(start <= *first, "the record at {first} is deleted: the log starts at {start}");
        }
        self.needed_at.extend(entries.iter().map(|entry| ((topic, entry.name), site.now)));
        self.needed_at.retain(|_, at| site.now.millis_since(*at) < site.grace_ms);
        for (key, at) in &self.needed_at {
            let exists = site.store.objects.contains_key(key) || site.own_directory.objects.contains_key(key);
            assert!(exists, "{key:?} is deleted {} ms after its last use", site.now.millis_since(*at));
        }
    }

    /// Checks a cluster that calls itself healthy.
    pub(super) fn check_readable(&self, cluster: &Cluster, site: &Site) {
        for (offset, record) in self.owed.iter().filter(|_| !self.is_in_trash) {
            assert_eq!(cluster.read(site, *offset), Some(*record), "healthy, but {offset} cannot be read");
        }
    }
}
