//! TLS, logins, ACLs and quotas of live nodes: with real clients, with Apache Kafka's tools and authorizer, with common
//! mistakes in the settings, and with invalid input.

mod abuse;
mod authorization;
mod clients;
mod live_sessions;
mod mirror_source;
mod node;
pub(crate) mod pki;
mod settings;
mod socket;
mod tls;
mod tools;

use std::time::Duration;

use klamm_client::{Admin, ClientOptions, ClientSecurity, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::requests::admin_page;
use klamm_tests::setup;
use klamm_tests::tools::{Jars, ToolError, workspace};
use klamm_tests::workload::read_all;
use klamm_types::{Timestamp, TopicPartition};

const PATIENCE: Duration = Duration::from_secs(120);

fn options(security: ClientSecurity) -> ClientOptions {
    ClientOptions {
        connect_timeout: PATIENCE,
        request_timeout: PATIENCE,
        operation_timeout: PATIENCE,
        security,
        ..ClientOptions::default()
    }
}

/// TLS for a client, from properties as Java clients have them.
fn tls(properties: &[(&str, &str)]) -> ClientSecurity {
    let properties = [("security.protocol", "SSL")].iter().chain(properties);
    let properties: Vec<_> = properties.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    ClientSecurity::from_properties(&properties).unwrap()
}

fn jars() -> Result<Jars, ToolError> {
    Jars::of_pom("interop", &workspace().join("tests/interop/java/pom.xml"))
}

/// Creates a topic whose writes need all of its replicas, with one partition for each of them.
async fn create_topic(client: &klamm_client::Cluster, name: &str, replicas: i16) -> Vec<TopicPartition> {
    let topic = NewTopic {
        partitions: Some(replicas.into()),
        replication_factor: Some(replicas),
        configs: vec![("min.insync.replicas".to_owned(), replicas.to_string())],
        ..NewTopic::named(name)
    };
    let admin = Admin::new(client.clone());
    setup::create_topic(&admin, topic).await
}

/// Writes to each partition of a new topic, and reads it back.
async fn assert_replicates(client: &klamm_client::Cluster, name: &str, replicas: i16) {
    let partitions = create_topic(client, name, replicas).await;
    let producer = Producer::new(client.clone(), ProducerOptions::default());
    for partition in &partitions {
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), vec![7; 100_000].into());
        producer.send(partition, record).await.unwrap().wait().await.unwrap();
    }
    let logs = read_all(client, partitions.into_iter()).await.unwrap();
    assert!(logs.values().all(|log| log.len() == 1));
}

/// The counter `klamm_NAME_total` of a node.
async fn counter(cluster: &Cluster, node: u16, name: &str) -> Result<f64, String> {
    let page =
        admin_page(&cluster.admin_endpoint(node), "/metrics").await.map_err(|error| error.to_string())?;
    let sample = format!("klamm_{name}_total ");
    page.lines().find_map(|line| line.strip_prefix(&sample)?.parse().ok()).ok_or(format!("no {sample}"))
}

async fn wait_for_counter(cluster: &Cluster, node: u16, name: &str, least: usize) {
    let what = format!("{name} reaches {least}");
    let reached = wait_for(&what, PATIENCE, async || {
        let value = counter(cluster, node, name).await?;
        if value >= least as f64 { Ok(()) } else { Err(value.to_string()) }
    });
    reached.await.unwrap();
}
