//! A quota under a real load.

use std::time::Duration;

use klamm_client::{
    ClientOptions, ClientSecurity, OwnedRecord, Producer, ProducerOptions, QuotaEntity, SecurityAdmin,
};
use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_types::{Timestamp, TopicPartition};
use tokio::time::Instant;

use crate::security::{create_topic, options};

/// Writes 30 MB in requests of 100 KB.
async fn write(cluster: &Cluster, client_id: &str, partition: &TopicPartition) -> Duration {
    let options = ClientOptions { client_id: client_id.to_owned(), ..options(ClientSecurity::default()) };
    let producer =
        Producer::new(klamm_client::Cluster::new(cluster.bootstrap(), options), ProducerOptions::default());
    let started = Instant::now();
    for _ in 0..300 {
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), vec![7; 100_000].into());
        producer.send(partition, record).await.unwrap().wait().await.unwrap();
    }
    started.elapsed()
}

#[ignore = "takes half a minute, and compares times"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_gets_its_quota_and_its_neighbour_is_unharmed() {
    let cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    let partition = &create_topic(&cluster.client(), "t", 1).await[0];
    let entity = QuotaEntity::new([("client-id", Some("limited"))]).unwrap();
    let quota = [("producer_byte_rate".to_owned(), Some(1_048_576.0))];
    SecurityAdmin::new(&cluster.admin()).alter_quotas(&entity, &quota).await.unwrap();
    let alone = write(&cluster, "neighbour", partition).await;
    let (limited, beside) =
        tokio::join!(write(&cluster, "limited", partition), write(&cluster, "neighbour", partition));
    println!("with the quota {limited:?}; its neighbour {beside:?}, and alone {alone:?}");
    // Ten seconds of the quota may be used at once.
    assert!((15..35).contains(&limited.as_secs()) && beside < 3 * alone);
}
