//! Programs that rely on transactions, as their makers publish them: Kafka Streams, Kafka Connect, Flink, Spark, and copy jobs.

mod absence;
mod application;
mod checker;
mod committed;
mod connect;
mod copier;
mod copy_job;
mod dependencies;
mod frameworks;
mod kafka_files;
mod kafka_tools;
mod moving;
mod older_clients;
mod sizing;
mod streams_group;
mod timeout;
mod word_count;

use std::time::Duration;

use klamm_client::NewTopic;
use klamm_tests::cluster::{Cluster, ClusterSpec};

/// How long anything may take that should happen: after a kill, a session and a transaction have to time out.
const PATIENCE: Duration = Duration::from_secs(120);

/// Three nodes that keep everything three times, and let members of groups time out soon.
fn three() -> ClusterSpec {
    ClusterSpec::default()
        .with("default.replication.factor", "3")
        .with("min.insync.replicas", "2")
        .with("group.min.session.timeout.ms", "1000")
        .with("group.initial.rebalance.delay.ms", "0")
        .with("offsets.topic.num.partitions", "3")
        .with("transaction.state.log.num.partitions", "3")
}

/// Creates topics with a replica on each of the `nodes`, and waits for their leaders.
async fn create(cluster: &Cluster, names: &[&str], partitions: i32, nodes: u16) {
    let admin = cluster.admin();
    let topic = |name: &&str| NewTopic {
        partitions: Some(partitions),
        replication_factor: Some(nodes.cast_signed()),
        ..NewTopic::named(name)
    };
    let topics: Vec<_> = names.iter().map(topic).collect();
    for (name, created) in admin.create_topics(&topics, false).await.unwrap() {
        created.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    for name in names {
        admin.wait_for_leaders(name).await.unwrap();
    }
}
