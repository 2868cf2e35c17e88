//! A topic of one partition, seen through clients, the metadata and the store.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use klamm_broker::metadata::ImageFile;
use klamm_client::{
    Admin, Cluster as Client, ConfigOperation, ConfigResource, Consumer, ConsumerOptions, Isolation,
    NewTopic, OffsetSpec, OwnedRecord, Position, Producer, ProducerOptions,
};
use klamm_log::fs::RealFs;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::requests;
use klamm_tests::setup;
use klamm_tests::stores::TestStore;
use klamm_tier::segment::PartitionKey;
use klamm_tier::{Remote, Store, TierLimits};
use klamm_types::{Offset, PartitionId, SplitMix64, TierPointer, TopicId, TopicName, TopicPartition};

use crate::tier::PATIENCE;

/// Ten records fit into a segment.
pub(crate) const RECORD_BYTES: u64 = 100_000;

pub(crate) struct Topic {
    at: TopicPartition,
    key: PartitionKey,
    client: Client,
    admin: Admin,
    store: Store,
}

impl Topic {
    pub(crate) async fn create(
        cluster: &Cluster,
        store: &TestStore,
        name: &str,
        settings: &[(&str, &str)],
    ) -> Self {
        let mut configs: Vec<_> = setup::configs(settings);
        if configs.iter().all(|(name, _)| name != "segment.bytes") {
            configs.push(("segment.bytes".to_owned(), "1048576".to_owned()));
        }
        let topic = NewTopic { partitions: Some(1), configs, ..NewTopic::named(name) };
        cluster.admin().create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
        Self::open(cluster, store, name).await
    }

    pub(crate) async fn open(cluster: &Cluster, store: &TestStore, name: &str) -> Self {
        let admin = cluster.admin();
        let id = TopicId(admin.wait_for_leaders(name).await.unwrap().topic_id.0);
        let key = PartitionKey::new(id, PartitionId(0));
        let at = TopicPartition::new(TopicName::new(name).unwrap(), key.partition);
        Self { at, key, client: cluster.client(), admin, store: store.objects().clone() }
    }

    pub(crate) fn at(&self) -> &TopicPartition {
        &self.at
    }

    pub(crate) fn key(&self) -> PartitionKey {
        self.key
    }

    pub(crate) async fn leader(&self) -> u16 {
        let view = self.admin.wait_for_leaders(self.at.topic.as_str()).await.unwrap();
        u16::try_from(view.partitions[0].leader.unwrap().0).unwrap()
    }

    pub(crate) async fn set(&self, settings: &[(&str, &str)]) {
        let change =
            |(name, value): &(&str, &str)| ((*name).to_owned(), ConfigOperation::Set((*value).to_owned()));
        let changes: Vec<_> = settings.iter().map(change).collect();
        self.admin.alter_configs(&ConfigResource::Topic(self.at.topic.to_string()), &changes).await.unwrap();
    }

    /// Key and value of a record follow from its offset.
    pub(crate) async fn produce(&self, offsets: Range<i64>) {
        self.send(offsets.map(|offset| (offset, Some(value(offset))))).await;
    }

    pub(crate) async fn delete_keys(&self, offsets: Range<i64>) {
        self.send(offsets.map(|offset| (offset, None))).await;
    }

    async fn send(&self, records: impl Iterator<Item = (i64, Option<Bytes>)>) {
        let producer = Producer::new(self.client.clone(), ProducerOptions::default());
        for (key, value) in records {
            let record = OwnedRecord {
                timestamp: setup::now(),
                key: Some(key.to_string().into()),
                value,
                headers: Vec::new(),
            };
            producer.send(&self.at, record).await.unwrap().wait().await.unwrap();
        }
    }

    /// Checks that a consumer gets exactly these records, from the beginning.
    pub(crate) async fn assert_has(&self, offsets: Range<i64>) {
        let mut consumer = Consumer::new(&self.client, ConsumerOptions::default());
        consumer.assign(self.at.clone(), Position::Beginning);
        let mut next = offsets.start;
        let read = wait_for("all records", PATIENCE, async || {
            for record in
                consumer.poll(Duration::from_millis(200)).await.map_err(|error| error.to_string())?
            {
                assert_eq!(record.offset, Offset(next));
                assert!(record.value == Some(value(next)), "the value at {next}");
                next += 1;
            }
            if next == offsets.end { Ok(()) } else { Err(format!("read up to {next}")) }
        });
        read.await.unwrap();
        assert_eq!(self.offset(OffsetSpec::Latest).await, offsets.end);
    }

    pub(crate) async fn offset(&self, spec: OffsetSpec) -> i64 {
        wait_for("an offset", PATIENCE, async || self.try_offset(spec).await).await.unwrap()
    }

    pub(crate) async fn until_offset(&self, spec: OffsetSpec, wanted: i64) {
        let what = format!("{spec:?} at {wanted}");
        let reached = wait_for(&what, PATIENCE, async || match self.try_offset(spec).await? {
            found if found == wanted => Ok(()),
            found => pause(format!("it is {found}")).await,
        });
        reached.await.unwrap();
    }

    async fn try_offset(&self, spec: OffsetSpec) -> Result<i64, String> {
        let mut found = self.client.offsets(&[(self.at.clone(), spec)], Isolation::ReadUncommitted).await;
        let found = found.remove(&self.at).unwrap().map_err(|error| error.to_string())?;
        Ok(found.offset.map_or(-1, |offset| offset.0))
    }

    /// As the first node has stored it.
    pub(crate) fn pointer(&self, cluster: &Cluster) -> Option<TierPointer> {
        let file = ImageFile::read(&RealFs, &cluster.home(1).join("data").join(ImageFile::NAME)).ok()?;
        file.image.tiers.pointer(self.key.topic, self.key.partition).copied()
    }

    pub(crate) async fn keys(&self) -> Vec<String> {
        self.store.list(&self.key.prefix()).await.unwrap().into_iter().map(|object| object.key).collect()
    }

    pub(crate) async fn stored_bytes(&self) -> u64 {
        self.store.list(&self.key.prefix()).await.unwrap().iter().map(|object| object.len).sum()
    }

    /// Waits until the pointer covers `offsets`, and the store has exactly the segments of its manifest.
    pub(crate) async fn until_only_live_objects(
        &self,
        cluster: &Cluster,
        offsets: Range<i64>,
    ) -> TierPointer {
        let remote = Remote::new(self.store.clone(), &TierLimits::default());
        let reached = wait_for("only live objects", PATIENCE, async || {
            let pointer = self.pointer(cluster).unwrap_or(TierPointer::EMPTY);
            if (pointer.start.0..pointer.end.0) != offsets {
                return pause(format!("{pointer:?}")).await;
            }
            let segments = remote.segments(self.key, &pointer).await.map_err(|error| error.to_string())?;
            let live: BTreeSet<_> = segments.iter().map(|entry| entry.segment.name).collect();
            let keys = self.keys().await;
            let stored: BTreeSet<_> = keys.iter().map(|key| PartitionKey::parse(key).unwrap().1).collect();
            if stored == live {
                Ok(pointer)
            } else {
                pause(format!("{stored:?} are stored, {live:?} are live")).await
            }
        });
        reached.await.unwrap()
    }
}

pub(crate) async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let reached =
        wait_for(
            what,
            PATIENCE,
            async || if condition().await { Ok(()) } else { pause(String::new()).await },
        );
    reached.await.unwrap();
}

/// Of the first node.
pub(crate) async fn until_metric(cluster: &Cluster, name: &str, condition: fn(u64) -> bool) {
    until(name, async || condition(metric(cluster, 1, name).await)).await;
}

pub(crate) async fn metric(cluster: &Cluster, node: u16, name: &str) -> u64 {
    requests::metric(&cluster.admin_endpoint(node), name).await.unwrap()
}

/// Fails an attempt, and keeps the attempts from taking the processor from the nodes.
async fn pause<T>(state: String) -> Result<T, String> {
    tokio::time::sleep(Duration::from_millis(50)).await;
    Err(state)
}

fn value(offset: i64) -> Bytes {
    let pattern = SplitMix64::new(offset.unsigned_abs()).bytes(1_000);
    pattern.repeat(RECORD_BYTES as usize / pattern.len()).into()
}
