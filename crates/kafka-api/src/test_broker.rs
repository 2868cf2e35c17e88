//! A broker for tests of the handlers that read and write records. It has real partitions on disk, and metadata that
//! the tests set with records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_broker::partition::{
    FetchId, FollowerFetch, FollowerFetches, IsrProposal, IsrProposals, PartitionContext, SessionLease,
};
use klamm_broker::{BrokerConfig, BrokerMetrics, Clock, LogDirs, PartitionHandle, ReplicaManager};
use klamm_log::fs::RealFs;
use klamm_metadata::{ConfigResource, MetadataDelta, MetadataRecord};
use klamm_protocol::ApiRequest;
use klamm_record::{BatchBuilder, Codec, Compression, NewRecord};
use klamm_types::{BrokerEpoch, BrokerId, PartitionId, Timestamp, TopicName};

use crate::context::RequestContext;
use crate::data_plane::{DataConfig, DataPlane};
use crate::table::{Handler, PendingResponse, Response};
use crate::test_cluster::{TestCluster, context_of, setting, topic, topic_id};

/// The id of the broker under test.
pub(crate) const NODE: i32 = 1;

#[derive(Debug)]
struct Alone;

impl FollowerFetches for Alone {
    fn send(&self, _: &PartitionHandle, _: FetchId, _: BrokerId, _: FollowerFetch) {}

    fn report_flushed(&self, _: &PartitionHandle, _: BrokerId, _: FollowerFetch) {}

    fn cancel(&self, _: &PartitionHandle, _: FetchId) {}
}

impl IsrProposals for Alone {
    fn propose(&self, _: &PartitionHandle, _: IsrProposal) {}
}

pub(crate) struct TestBroker {
    pub(crate) test: Arc<TestCluster>,
    pub(crate) plane: Arc<DataPlane>,
    pub(crate) lease: SessionLease,
    _dir: tempfile::TempDir,
}

impl TestBroker {
    /// Registers brokers 1 (this one), 2 and 3, and creates topic `t` (number 1). Its partitions 0 and 1 are on this
    /// broker, and partition 2 is on broker 2.
    pub(crate) async fn new() -> Self {
        Self::with_config(DataConfig::default()).await
    }

    pub(crate) async fn with_config(config: DataConfig) -> Self {
        Self::with(config, &[]).await
    }

    /// The same, with these settings at startup.
    pub(crate) async fn started_with(settings: &[(&str, &str)]) -> Self {
        Self::with(DataConfig::default(), settings).await
    }

    async fn with(config: DataConfig, settings: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clock = Clock::start();
        let lease = SessionLease::default();
        lease.extend(clock.after(Duration::from_secs(3600)));
        let broker = BrokerConfig::new(BrokerId(NODE), "cluster", vec![dir.path().join("data")]);
        let dirs = Arc::new(LogDirs::open(Arc::new(RealFs), &broker, clock.wall()).unwrap());
        let context = PartitionContext {
            node: BrokerId(NODE),
            clock,
            lease: lease.clone(),
            fetches: Arc::new(Alone),
            proposals: Arc::new(Alone),
            metrics: Arc::new(BrokerMetrics::default()),
        };
        let replicas = ReplicaManager::new(broker, dirs, context);
        let test = TestCluster::with_brokers(&[(1, false), (2, false), (3, false)]);
        settings.iter().for_each(|(name, value)| test.start_with(name, value));
        let plane = DataPlane::new(config, Arc::clone(&replicas), test.cluster());
        let data = Self { test, plane, lease, _dir: dir };
        data.learn(&topic(1, "t", &[&[1], &[1], &[2]])).await;
        replicas.begin_incarnation(BrokerEpoch(i64::from(NODE))).await;
        data
    }

    /// Applies records to the metadata and to the replicas.
    pub(crate) async fn learn(&self, records: &[MetadataRecord]) {
        let before = self.plane.image();
        self.test.learn(records);
        let after = self.plane.image();
        let delta = MetadataDelta::between((*before).clone(), (*after).clone());
        self.plane.replicas.apply(Arc::new(delta), after).await;
    }

    /// Changes a setting of topic `t`.
    pub(crate) async fn set(&self, key: &str, value: &str) {
        let resource = ConfigResource::Topic(TopicName::new("t").unwrap());
        self.learn(&[setting(resource, key, value)]).await;
    }

    pub(crate) fn partition(&self, partition: i32) -> PartitionHandle {
        self.plane.replicas.partition(topic_id(1), PartitionId(partition)).unwrap()
    }

    /// Sends a request of this version to a handler and returns the response.
    pub(crate) async fn ask<H: Handler>(
        &self,
        handler: &H,
        version: i16,
        request: H::Request,
    ) -> <H::Request as ApiRequest>::Response {
        let pending = handler.handle(context_of::<H::Request>(version), request);
        match outcome(pending).await {
            Response::Message(response) | Response::WithFiles(response, _) => response,
            Response::NotExpected | Response::CloseConnection => panic!("there is a response"),
        }
    }
}

/// Waits until the request is completed.
pub(crate) async fn outcome<R: Send + 'static>(pending: PendingResponse<R>) -> Response<R> {
    tokio::time::timeout(Duration::from_secs(20), pending.into_response()).await.expect("an answer in time")
}

pub(crate) fn context<R: ApiRequest>(version: i16) -> RequestContext {
    context_of::<R>(version)
}

/// The current time, as in records.
pub(crate) fn wall() -> Timestamp {
    Clock::start().wall()
}

/// A batch with these values and the current time.
pub(crate) fn batch(values: &[&str]) -> Bytes {
    stamped(wall(), values)
}

/// A batch with these values, and with timestamps that start at `first` and increase by 1.
pub(crate) fn stamped(first: Timestamp, values: &[&str]) -> Bytes {
    built(Compression::NONE, first, values)
}

/// A batch that is compressed with `codec`.
pub(crate) fn compressed(codec: Codec, values: &[&str]) -> Bytes {
    let level = codec.levels().map_or(0, |(_, default, _)| default);
    built(Compression::new(codec, level).unwrap(), wall(), values)
}

fn built(compression: Compression, first: Timestamp, values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    append(&mut builder, first, values);
    builder.build().unwrap().into()
}

/// Appends one record with a key for each value.
pub(crate) fn append(builder: &mut BatchBuilder, first: Timestamp, values: &[&str]) {
    for (i, value) in values.iter().enumerate() {
        let timestamp = first.plus_millis(i64::try_from(i).unwrap());
        builder.append(&NewRecord::new(timestamp, Some(b"k"), Some(value.as_bytes()))).unwrap();
    }
}
