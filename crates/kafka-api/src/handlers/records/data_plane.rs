//! Access to this broker's partitions for the handlers that read and write records.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::{PartitionHandle, PartitionUnavailable, ReplicaManager};
use klamm_broker_coordinators::ReadPauses;
use klamm_metadata::{MetadataImage, TopicImage};
use klamm_protocol::ErrorCode;
use klamm_types::{LeaderEpoch, PartitionId, TopicId, TopicName};
use tokio::sync::Semaphore;

use crate::handlers::cluster::Cluster;
use crate::handlers::records::fetch::closest_replica::ReplicaSelector;
use crate::handlers::records::fetch::sessions::{FetchSessions, SessionLimits, TopicKey};
use crate::handlers::records::produce::rejected_sequences::RejectedSequences;
use crate::schema_validation::SchemaValidation;

/// How long a fetch session is protected from eviction. This is Kafka's value.
const SESSION_PROTECTED_FOR: Duration = Duration::from_secs(120);

/// The settings of the handlers that read and write records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataConfig {
    /// `fetch.max.bytes`: the most bytes of records in one Fetch response, 55 MiB by default. The first batch is
    /// returned whatever its size.
    pub fetch_bytes_max: usize,
    /// `max.incremental.fetch.session.cache.slots`: the most fetch sessions, 1,000 by default.
    pub fetch_sessions_max: usize,
    /// The approximate limit on the memory of all fetch sessions, in bytes; 64 MiB by default.
    pub fetch_session_bytes_max: usize,
    /// The same for all fetches of many partitions that wait for records; 512 MiB by default.
    pub waiting_fetch_bytes_max: usize,
    /// The memory of one codec thread. A batch is refused if its zstd window would take more.
    pub codec_bytes_max: u64,
    /// The most memory for one DescribeConfigs response.
    pub configs_response_bytes_max: usize,
}

impl Default for DataConfig {
    fn default() -> Self {
        Self {
            fetch_bytes_max: 55 << 20,
            fetch_sessions_max: 1000,
            fetch_session_bytes_max: 64 << 20,
            waiting_fetch_bytes_max: 512 << 20,
            codec_bytes_max: u64::MAX,
            configs_response_bytes_max: usize::MAX,
        }
    }
}

/// This broker's partitions, and the state that requests for them share.
#[derive(derive_more::Debug)]
#[debug("DataPlane({config:?})")]
pub struct DataPlane {
    pub(crate) config: DataConfig,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) sessions: FetchSessions,
    /// Has a permit for each byte of [`DataConfig::waiting_fetch_bytes_max`].
    pub(crate) waiting_fetch_memory: Arc<Semaphore>,
    /// Rejected batches that their producers will resend.
    pub(crate) rejected: RejectedSequences,
    pub(crate) schemas: Arc<SchemaValidation>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) selector: ReplicaSelector,
    pub(crate) read_pauses: ReadPauses,
}

impl DataPlane {
    /// The partitions in `replicas`, with the topic names from the metadata of `cluster`.
    pub fn new(
        config: DataConfig,
        replicas: Arc<ReplicaManager>,
        cluster: Arc<Cluster>,
        schemas: Arc<SchemaValidation>,
        read_pauses: ReadPauses,
    ) -> Arc<Self> {
        let sessions = FetchSessions::new(SessionLimits {
            sessions_max: config.fetch_sessions_max,
            bytes_max: config.fetch_session_bytes_max,
            protected_for: SESSION_PROTECTED_FOR,
        });
        let selector = ReplicaSelector::of(&cluster.settings);
        Arc::new(Self {
            config,
            replicas,
            sessions,
            waiting_fetch_memory: Arc::new(Semaphore::new(
                config.waiting_fetch_bytes_max.min(Semaphore::MAX_PERMITS),
            )),
            rejected: RejectedSequences::default(),
            schemas,
            cluster,
            selector,
            read_pauses,
        })
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.cluster.metadata.image()
    }

    /// Whether the topic was just undeleted, and its groups have not rejoined yet.
    pub(crate) fn pauses_reads(&self, image: &MetadataImage, topic: TopicId) -> bool {
        image.undeletion(topic).is_some_and(|undeletion| self.read_pauses.is_paused(topic, undeletion))
    }

    /// The topic that a request names.
    ///
    /// # Errors
    /// The error code if this broker does not know the topic.
    pub(crate) fn topic(image: &MetadataImage, key: &TopicKey) -> Result<Arc<TopicImage>, ErrorCode> {
        match key {
            TopicKey::Id(id) => image.topic_by_public_id(*id).cloned().ok_or(ErrorCode::UnknownTopicId),
            TopicKey::Name(name) => {
                let name = TopicName::new(name).ok();
                let topic = name.and_then(|name| image.topics.topic_by_name(&name).cloned());
                topic.ok_or(ErrorCode::UnknownTopicOrPartition)
            }
        }
    }

    /// This broker's replica of a partition.
    ///
    /// # Errors
    /// The error code if this broker cannot serve the partition.
    pub(crate) fn partition(&self, topic: &TopicImage, partition: i32) -> Result<PartitionHandle, ErrorCode> {
        let partition = PartitionId(partition);
        if topic.partition(partition).is_none() {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        self.replicas.partition(topic.id, partition).map_err(|error| match error {
            // The metadata may be ahead of the replicas, or behind them, for a moment.
            PartitionUnavailable::UnknownTopicId
            | PartitionUnavailable::UnknownTopicOrPartition
            | PartitionUnavailable::NotReplica => ErrorCode::NotLeaderOrFollower,
            PartitionUnavailable::Offline => ErrorCode::KafkaStorageError,
        })
    }
}

/// The leader epoch that the client knows, or `None` if it did not send one.
pub(crate) fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
}
