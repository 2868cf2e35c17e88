//! The steps with which most tests begin: they create topics, wait for replicas, and give other clients the address.

use std::time::{Duration, UNIX_EPOCH};

use klamm_client::{Admin, ConfigOperation, ConfigResource, NewTopic, TopicView};
use klamm_protocol::ErrorCode;
use klamm_types::{BrokerId, Timestamp, TopicName, TopicPartition};

use crate::cluster::{Cluster, wait_for};

const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(120);

/// Returns the addresses of all nodes as a value of `bootstrap.servers`.
pub fn bootstrap(cluster: &Cluster) -> String {
    cluster.bootstrap().iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Returns the time of the brokers' clock, by which retention and due times are judged.
pub fn now() -> Timestamp {
    let since_1970 = UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp(i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX))
}

/// Returns `pairs` as the [`NewTopic::configs`].
pub fn configs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Creates a topic, waits for its leaders, and returns its partitions. Any error fails the test.
pub async fn create_topic(admin: &Admin, topic: NewTopic) -> Vec<TopicPartition> {
    let name = TopicName::new(&topic.name).unwrap_or_else(|error| panic!("{}: {error}", topic.name));
    let created = admin.create_topics(&[topic], false).await;
    let created = created.unwrap_or_else(|error| panic!("create {name}: {error}"));
    assert!(matches!(created[..], [(_, Ok(_))]), "create {name}: {created:?}");
    let view = admin.wait_for_leaders(name.as_str()).await;
    let view = view.unwrap_or_else(|error| panic!("the leaders of {name}: {error}"));
    view.partitions.iter().map(|view| TopicPartition::new(name.clone(), view.partition)).collect()
}

/// Keeps brokers from getting new replicas, such as those that the internal topics get after ten seconds.
pub async fn cordon(admin: &Admin, brokers: &[BrokerId]) {
    let change = [("cordoned.log.dirs".to_owned(), ConfigOperation::Set("*".to_owned()))];
    for &broker in brokers {
        let changed = admin.alter_configs(&ConfigResource::Broker(broker), &change).await;
        changed.unwrap_or_else(|error| panic!("cordon broker {broker}: {error}"));
        let probe = [NewTopic { assignment: vec![vec![broker]], ..NewTopic::named("probe") }];
        let is_refused = async || match admin.create_topics(&probe, true).await.as_deref() {
            Ok([(_, Err(error))]) if error.code == ErrorCode::InvalidReplicaAssignment => Ok(()),
            other => Err(format!("{other:?}")),
        };
        let refused = wait_for("the broker takes no replicas", CATCH_UP_TIME_MAX, is_refused).await;
        refused.unwrap_or_else(|error| panic!("broker {broker}: {error}"));
    }
}

/// Waits until each partition of a topic has a leader and three replicas in sync.
pub async fn until_in_sync(admin: &Admin, topic: &str) -> TopicView {
    let in_sync = wait_for("three replicas in sync", CATCH_UP_TIME_MAX, async || {
        let view = admin.wait_for_leaders(topic).await.map_err(|error| error.to_string())?;
        match view.partitions.iter().find(|partition| partition.in_sync_replicas.len() < 3) {
            Some(partition) => Err(format!("{partition:?}")),
            None => Ok(view),
        }
    });
    in_sync.await.unwrap_or_else(|error| panic!("{topic}: {error}"))
}

/// Waits until each partition of every topic has three replicas in sync.
pub async fn until_all_in_sync(cluster: &Cluster) {
    let client = cluster.client();
    let in_sync = wait_for("three replicas in sync", CATCH_UP_TIME_MAX, async || {
        let topics = client.metadata(None).await.map_err(|error| error.to_string())?.topics;
        let behind = topics.iter().find(|topic| topic.partitions.iter().any(|one| one.isr_nodes.len() < 3));
        behind.map_or(Ok(()), |topic| Err(format!("{topic:?}")))
    });
    in_sync.await.unwrap_or_else(|error| panic!("{error}"));
}

/// Runs functions one after the other with the same argument, which is usually a cluster that none of them harms. It
/// prints the name of each, so that the output of a failed test ends with its step.
#[macro_export]
macro_rules! steps {
    ($shared:expr; $($step:path),+ $(,)?) => {$(
        eprintln!("step {}", stringify!($step));
        Box::pin($step($shared)).await;
    )+};
}
