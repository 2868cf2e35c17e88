//! Decides which topics leave a full trash before their grace is over.
//!
//! A topic leaves once later deletions would fill the trash by themselves. Empty topics count only against
//! other empty topics. The brokers report which topics are empty after they have closed the logs. A topic
//! always waits for a trash full of later ones, so a wrong or old report can only take away its privilege.

use std::collections::BTreeMap;

use klamm_metadata::{MetadataImage, MetadataRecord, TrashImage, TrashedTopic};
use klamm_types::{BrokerId, TopicId};

use super::has_objects;
use crate::ControlResult;

/// What the logs of a deleted topic hold.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrashedContent {
    Empty,
    Records,
}

/// The last report of each broker on its logs in the trash. A new active controller begins without any.
#[derive(Clone, Debug, Default)]
pub struct TrashReports(BTreeMap<BrokerId, BTreeMap<TopicId, TrashedContent>>);

#[derive(Clone, Copy, Default)]
struct Size {
    topics: usize,
    partitions: usize,
}

impl Size {
    fn add(&mut self, trashed: &TrashedTopic) {
        self.topics += 1;
        self.partitions += trashed.topic.partition_count();
    }

    /// Whether this much takes the room of an earlier `request`, which may itself exceed the limits.
    fn displaces(self, request: Self) -> bool {
        self.topics >= request.topics.max(TrashImage::TOPICS_MAX)
            || self.partitions >= request.partitions.max(TrashImage::PARTITIONS_MAX)
    }
}

impl TrashReports {
    pub fn on_report(&mut self, broker: BrokerId, contents: BTreeMap<TopicId, TrashedContent>) {
        self.0.insert(broker, contents);
    }

    /// Purges the displaced topics. Those of one request, which have the same time, never displace each other.
    /// So one mistake can be undone completely, however many topics it has deleted.
    pub fn evict(&self, image: &MetadataImage) -> ControlResult<()> {
        let mut purges = Vec::new();
        if !image.trash.is_full() {
            return ControlResult::stepwise(purges, ());
        }
        let newest_first: Vec<_> = image.trash.topics().rev().collect();
        let mut later = Size::default();
        let mut later_with_records = Size::default();
        for request in newest_first.chunk_by(|a, b| a.deleted_at == b.deleted_at) {
            let mut size = Size::default();
            for trashed in request {
                size.add(trashed);
            }
            let all_leave = later_with_records.displaces(size);
            let empty_ones_leave = later.displaces(size);
            for trashed in request {
                let id = trashed.topic.id;
                let has_records = self.has_records(image, id);
                if all_leave || (empty_ones_leave && !has_records && self.has_all_reports(trashed)) {
                    purges.push(MetadataRecord::TopicPurged { id });
                }
                later.add(trashed);
                if has_records {
                    later_with_records.add(trashed);
                }
            }
        }
        ControlResult::stepwise(purges, ())
    }

    fn has_records(&self, image: &MetadataImage, id: TopicId) -> bool {
        self.0.values().any(|report| report.get(&id) == Some(&TrashedContent::Records))
            || has_objects(image, id)
    }

    /// Whether a complete replica of each partition has reported.
    fn has_all_reports(&self, trashed: &TrashedTopic) -> bool {
        let has_reported = |broker: &BrokerId| {
            self.0.get(broker).is_some_and(|report| report.contains_key(&trashed.topic.id))
        };
        trashed
            .topic
            .partitions()
            .all(|(_, partition)| trashed.complete_replicas(partition).iter().any(has_reported))
    }
}
