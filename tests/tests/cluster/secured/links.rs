//! Nodes with a cluster secret replicate and fail over by TLS.

use std::fs;

use klamm_client::{OwnedRecord, Producer, ProducerOptions};
use klamm_tests::cluster::Cluster;
use klamm_tests::workload::{Writers, verify};
use klamm_types::Timestamp;
use tempfile::NamedTempFile;

use crate::cluster::failover::broker_kill::all_in_sync;
use crate::cluster::{SECOND, create, three};

fn secret() -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(file.path(), "s".repeat(32)).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_a_secret_replicate_and_fail_over() {
    let secret = secret();
    let spec = three()
        .with("klamm.node.secret.file", secret.path().to_str().unwrap())
        .with("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 3).await;
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    let write = async || {
        for partition in &partitions {
            let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), vec![7; 100_000].into());
            producer.send(partition, record).await.unwrap().wait().await.unwrap();
        }
    };
    write().await;
    let active = cluster.active_controller().await.unwrap();
    cluster.node(active).kill().unwrap();
    write().await;
}

#[ignore = "restarts nine nodes; crates/node tests each pair of modes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_cluster_is_secured_under_load() {
    let secret = secret();
    let mut cluster = Cluster::start(&three()).await.unwrap();
    let partitions = create(&cluster.admin(), "orders", 3).await;
    let writers = Writers::start(&cluster.client(), &ProducerOptions::default(), &partitions, SECOND / 50);
    for mode in ["accepted", "preferred", "enforced"] {
        for id in cluster.ids() {
            let file = cluster.home(id).join("server.properties");
            let more = format!("klamm.node.secret.file={}\nklamm.node.tls={mode}\n", secret.path().display());
            fs::write(&file, fs::read_to_string(&file).unwrap() + &more).unwrap();
            cluster.node(id).terminate(60 * SECOND).await.unwrap();
            cluster.node(id).restart().unwrap();
            cluster.wait_ready().await.unwrap();
            all_in_sync(&cluster).await;
        }
    }
    let verified = verify(&cluster.client(), &writers.stop().await).await.unwrap();
    assert_eq!((verified.finding_count, verified.rejected, verified.unknown), (0, 0, 0), "{verified:?}");
}
