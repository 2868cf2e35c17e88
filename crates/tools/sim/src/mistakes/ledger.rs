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
    /// The default of the cluster from which this one was restored, until a broker's is as long.
    restored_default_ms: Option<i64>,
    /// Whether the topic is in the trash. Its records are then owed, but not to readers.
    pub(super) is_in_trash: bool,
    /// When each object was last part of the topic.
    needed_at: BTreeMap<(TopicId, SegmentName), Timestamp>,
}

fn comparable(retention_ms: i64) -> i64 {
    if retention_ms == FOREVER { i64::MAX } else { retention_ms }
}

fn longest(files: [i64; 3]) -> i64 {
    files.into_iter().map(comparable).fold(0, i64::max)
}

impl Ledger {
    pub(super) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(super) fn acknowledge(&mut self, offset: Offset, record: Record) {
        self.acknowledged += 1;
        assert_eq!(self.owed.insert(offset, record), None, "two records are acknowledged at {offset}");
    }

    pub(super) fn give_up_below(&mut self, offset: Offset) {
        self.owed = self.owed.split_off(&offset);
    }

    /// Forgets the records that were only on the lost disks, and remembers the defaults of the lost `files`.
    pub(super) fn on_all_disks_lost(&mut self, uploaded_end: Offset, files: [i64; 3]) {
        self.owed.retain(|offset, _| *offset < uploaded_end);
        self.restored_default_ms = self.restored_default_ms.max(Some(longest(files)));
    }

    /// Forgets the records that exceed the retention on which the brokers with these `files` agree.
    pub(super) fn expire(&mut self, now: Timestamp, files: [i64; 3]) {
        self.on_files(files);
        let default_ms = self.restored_default_ms.unwrap_or_else(|| longest(files));
        let retention_ms = self.retention_ms.map_or(default_ms, comparable);
        self.owed.retain(|_, record| now.millis_since(record.timestamp) <= retention_ms);
    }

    pub(super) fn on_files(&mut self, files: [i64; 3]) {
        self.restored_default_ms.take_if(|restored_ms| *restored_ms <= longest(files));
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
