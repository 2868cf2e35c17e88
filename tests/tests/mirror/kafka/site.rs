//! The two clusters of a move, its copiers and its applications, and what the steps remember for each other.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_client::{
    Admin, Cluster as Client, ConfigOperation, ConfigResource, Isolation, NewTopic, NodeAddress, OffsetSpec,
    OwnedRecord, Producer, ProducerOptions,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::mirror::{Mirror, same_logs};
use klamm_tests::process::Process;
use klamm_tests::setup;
use klamm_tests::stores::TestStore;
use klamm_tests::tools::{Jars, JavaProgram, PythonEnvironment, ToolError, workspace};
use klamm_types::{BrokerId, PartitionId, TopicName, TopicPartition};

use super::PATIENCE;
use super::driver::Driver;
use super::security::{AUTHORIZER, Listeners};

/// The node of the source that is killed. It leads partition 0 of every topic.
pub(super) const VICTIM: u16 = 1;
/// Both clusters get these. The test's own clients use listeners without a login.
const SHARED_SETTINGS: [(&str, &str); 4] = [
    ("super.users", "User:ANONYMOUS"),
    ("auto.create.topics.enable", "false"),
    ("log.cleaner.backoff.ms", "500"),
    ("log.cleaner.dedupe.buffer.size", "4194304"),
];

/// A release of Kafka, and the size of both clusters.
#[derive(Clone, Copy)]
pub(super) struct Release {
    /// The name of the directory of its jars.
    pub(super) jars: &'static str,
    /// The path of its pom below `tests`.
    pub(super) pom: &'static str,
    pub(super) major: u8,
    pub(super) nodes: u16,
}

impl Release {
    pub(super) fn has_zookeeper(self) -> bool {
        self.major < 3
    }
}

pub(super) struct Programs {
    broker: Jars,
    java: JavaProgram,
    python: PythonEnvironment,
}

impl Programs {
    pub(super) fn install(release: Release) -> Result<Self, ToolError> {
        let tests = workspace().join("tests");
        let clients = Jars::of_pom("interop", &tests.join("interop/java/pom.xml"))?;
        Ok(Self {
            broker: Jars::of_pom(release.jars, &tests.join(release.pom))?,
            java: JavaProgram::compile(clients, &tests.join("clients/java/MovingDriver.java"))?,
            python: PythonEnvironment::confluent_kafka()?,
        })
    }
}

pub(super) struct Site {
    pub(super) release: Release,
    pub(super) drivers: [Driver; 2],
    pub(super) copiers: Vec<Process>,
    pub(super) mirror: Mirror,
    pub(super) source: Side,
    pub(super) copy: Side,
    /// The committed values of the topic `orders`.
    pub(super) orders: Vec<String>,
    /// The records that each driver's group has read at the source.
    pub(super) consumed: BTreeMap<&'static str, Vec<String>>,
    /// The committed values that the copy of each failed topic had before its failure.
    pub(super) failed: BTreeMap<&'static str, Vec<String>>,
    pub(super) kafka: Kafka,
    pub(super) klamm: Cluster,
    pub(super) listeners: Listeners,
    _store: TestStore,
}

impl Site {
    pub(super) async fn start(release: Release, programs: &Programs) -> Self {
        let listeners = Listeners::new(release);
        let store = TestStore::directory().unwrap();
        let mut theirs = KafkaSpec::light(release.nodes).with_small_internal_topics();
        theirs.has_zookeeper = release.has_zookeeper();
        theirs = theirs.with("share.coordinator.state.topic.num.partitions", "1");
        theirs.settings.extend(listeners.settings());
        let mut ours = ClusterSpec { nodes: release.nodes, ..ClusterSpec::default() }
            .with_long_timeouts()
            .with("authorizer.class.name", AUTHORIZER)
            .with("offsets.topic.num.partitions", "3")
            .with("transaction.state.log.num.partitions", "3")
            .with("share.coordinator.state.topic.num.partitions", "1")
            .with("group.initial.rebalance.delay.ms", "0");
        ours.settings.extend(listeners.klamm_settings());
        for (name, value) in SHARED_SETTINGS {
            theirs = theirs.with(name, value);
            ours = ours.with(name, value);
        }
        let kafka = Kafka::start(&programs.broker, &theirs).await.unwrap();
        let klamm = Cluster::start(&store.configure(ours)).await.unwrap();
        let source = Side::new(kafka.client(), &kafka.bootstrap());
        listeners.admit_the_copier(&source.admin).await;
        let mut python = programs.python.command();
        python.arg(workspace().join("tests/clients/python/moving_driver.py")).arg(&source.bootstrap);
        Self {
            release,
            drivers: [Driver::start("java", programs.java.command()), Driver::start("librdkafka", python)],
            copiers: Vec::new(),
            mirror: listeners.mirror("SCRAM-SHA-512", &klamm.bootstrap(), &[]),
            source,
            copy: Side::new(klamm.client(), &klamm.bootstrap()),
            orders: Vec::new(),
            consumed: BTreeMap::new(),
            failed: BTreeMap::new(),
            kafka,
            klamm,
            listeners,
            _store: store,
        }
    }

    /// Creates a topic at the source, with up to this many replicas of each partition.
    pub(super) async fn create(&self, name: &str, partitions: u16, replicas: u16, settings: &[(&str, &str)]) {
        let nodes = self.release.nodes;
        let broker = |place: u16| BrokerId(i32::from(VICTIM + place % nodes));
        let brokers = |partition: u16| (partition..partition + replicas.min(nodes)).map(broker).collect();
        let topic = NewTopic {
            assignment: (0..partitions).map(brokers).collect(),
            configs: setup::configs(settings),
            ..NewTopic::named(name)
        };
        setup::create_topic(&self.source.admin, topic).await;
    }

    /// Waits until the copy of a topic has the bounds, batches and CRCs of the source.
    pub(super) async fn until_copied(&self, topic: &str) {
        self.until(topic, async || same_logs(&self.source.client, &self.copy.client, topic).await).await;
    }

    /// Waits for a condition.
    pub(super) async fn until(&self, what: &str, mut condition: impl AsyncFnMut() -> Result<(), String>) {
        // Each attempt costs both clusters some work, which would slow them down.
        let slowly = async || {
            let outcome = condition().await;
            if outcome.is_err() {
                tokio::time::sleep(PATIENCE / 1000).await;
            }
            outcome
        };
        wait_for(what, PATIENCE, slowly).await.unwrap();
    }

    /// Waits until `look` finds the same in both clusters.
    pub(super) async fn until_equal<T: PartialEq + std::fmt::Debug>(
        &self,
        what: &str,
        look: impl AsyncFn(&Side) -> T,
    ) {
        self.until(what, async || {
            let at_source = look(&self.source).await;
            let in_copy = look(&self.copy).await;
            if at_source == in_copy { Ok(()) } else { Err(format!("{in_copy:?} instead of {at_source:?}")) }
        })
        .await;
    }
}

/// The test's own access to one of the clusters.
pub(super) struct Side {
    pub(super) client: Client,
    pub(super) admin: Admin,
    pub(super) bootstrap: String,
}

impl Side {
    fn new(client: Client, addresses: &[NodeAddress]) -> Self {
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        Self { admin: Admin::new(client.clone()), client, bootstrap: addresses.join(",") }
    }

    /// Appends `count` batches of one record to partition 0. They have no producer id, which every format allows.
    pub(super) async fn append(&self, topic: &str, prefix: &str, count: usize) {
        let options = ProducerOptions { is_idempotent: false, ..ProducerOptions::default() };
        // A client of its own does not remember an earlier topic with this name.
        let producer = Producer::new(self.client.apart(), options);
        for value in super::driver::sent(prefix, count) {
            let record = OwnedRecord::of_value(setup::now(), value.into());
            let record = OwnedRecord { key: Some(Bytes::from_static(b"key-0")), ..record };
            producer.send(&first_of(topic), record).await.unwrap().wait().await.unwrap();
        }
    }

    pub(super) async fn set(&self, topic: &str, settings: &[(&str, &str)]) {
        let set = |(name, value): (String, String)| (name, ConfigOperation::Set(value));
        let changes: Vec<_> = setup::configs(settings).into_iter().map(set).collect();
        self.admin.alter_configs(&ConfigResource::Topic(topic.to_owned()), &changes).await.unwrap();
    }

    pub(super) async fn setting(&self, topic: &str, name: &str) -> Option<String> {
        let entries = self.admin.describe_configs(&ConfigResource::Topic(topic.to_owned())).await.ok()?;
        entries.into_iter().find(|entry| entry.name == name)?.value
    }

    /// An offset of partition 0.
    pub(super) async fn offset(&self, topic: &str, which: OffsetSpec) -> i64 {
        let mut found = self.client.offsets(&[(first_of(topic), which)], Isolation::ReadUncommitted).await;
        found.pop_first().unwrap().1.unwrap().offset.unwrap().0
    }
}

pub(super) fn first_of(topic: &str) -> TopicPartition {
    TopicPartition::new(TopicName::new(topic).unwrap(), PartitionId(0))
}
