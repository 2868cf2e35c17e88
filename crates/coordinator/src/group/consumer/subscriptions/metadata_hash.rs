//! Hashes the metadata of a group's topics to detect changes. The hash is the same as Kafka's, so that a
//! group from a Kafka cluster is not reassigned.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::{MetadataImage, PersistentMap, TopicImage};
use klamm_types::{BrokerId, TopicId, TopicName};
use twox_hash::XxHash3_64;

/// Cached hashes of topics. Not stored.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct TopicHashes {
    /// Each hash with the topic image that it was computed from.
    hashes: PersistentMap<TopicId, (Arc<TopicImage>, i64)>,
    racks: Arc<BTreeMap<BrokerId, String>>,
}

impl TopicHashes {
    /// The combined hash of the topics `names`, which must be sorted. Topics that do not exist are ignored.
    pub(in crate::group) fn of_topics<'a>(
        &mut self,
        image: &MetadataImage,
        names: impl Iterator<Item = &'a str>,
    ) -> i64 {
        self.take_over_racks(image);
        let mut hashes = Vec::new();
        for name in names {
            let name = TopicName::new(name).ok();
            if let Some(topic) = name.and_then(|name| image.topics.topic_by_name(&name)) {
                hashes.push(self.of_topic(topic));
            }
        }
        combine(&hashes)
    }

    /// Removes the hash of a deleted topic.
    pub(in crate::group) fn forget(&mut self, topic: TopicId) {
        self.hashes.remove(&topic);
    }

    fn take_over_racks(&mut self, image: &MetadataImage) {
        let rack = |broker: BrokerId| self.racks.get(&broker).map(String::as_str);
        let with_rack = image.cluster.brokers().filter(|broker| broker.rack.is_some());
        let same = image.cluster.brokers().all(|broker| broker.rack.as_deref() == rack(broker.id));
        if !same || with_rack.count() != self.racks.len() {
            let racks = image.cluster.brokers().filter_map(|broker| Some((broker.id, broker.rack.clone()?)));
            self.racks = Arc::new(racks.collect());
            self.hashes = PersistentMap::new();
        }
    }

    fn of_topic(&mut self, topic: &Arc<TopicImage>) -> i64 {
        if let Some((known, hash)) = self.hashes.get(&topic.id)
            && Arc::ptr_eq(known, topic)
        {
            return *hash;
        }
        let hash = hash_topic(topic, &self.racks);
        self.hashes.insert(topic.id, (Arc::clone(topic), hash));
        hash
    }
}

/// Combines the hashes of a group's topics, which must be sorted by topic name.
pub(in crate::group::consumer) fn combine(hashes: &[i64]) -> i64 {
    let bytes: Vec<u8> = hashes.iter().flat_map(|hash| hash.to_le_bytes()).collect();
    if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes).cast_signed() }
}

pub(in crate::group::consumer) fn hash_topic(topic: &TopicImage, racks: &BTreeMap<BrokerId, String>) -> i64 {
    let (high, low) = topic.id.0.split_at(8);
    let mut bytes = vec![0];
    bytes.extend(high.iter().rev());
    bytes.extend(low.iter().rev());
    put_text(&mut bytes, topic.name.as_str());
    put_len(&mut bytes, topic.partition_count());
    for (partition, registration) in topic.partitions() {
        bytes.extend(partition.0.to_le_bytes());
        let mut racks: Vec<&String> =
            registration.replicas.iter().filter_map(|replica| racks.get(replica)).collect();
        racks.sort_unstable();
        for rack in racks {
            put_len(&mut bytes, rack.encode_utf16().count());
            put_text(&mut bytes, rack);
        }
    }
    XxHash3_64::oneshot(&bytes).cast_signed()
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    put_len(bytes, text.encode_utf16().count());
}

/// As in Java, a length has 32 bits.
fn put_len(bytes: &mut Vec<u8>, len: usize) {
    bytes.extend((len as u32).to_le_bytes());
}
