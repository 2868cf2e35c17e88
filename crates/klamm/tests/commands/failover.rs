//! Three nodes whose leader is killed under load. The tests of `tests/` do this with other clients and other faults.

use klamm_client::{Cluster as Client, Isolation, NewTopic, OffsetSpec, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::single_node::PATIENCE;
use klamm_tests::workload::{self, Writers};
use klamm_types::{PartitionId, TopicName, TopicPartition};

/// How many records each partition must commit before the next fault.
const RECORDS_BETWEEN_FAULTS: i64 = 200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_record_is_lost_when_leaders_are_killed_under_load() {
    let spec =
        ClusterSpec::default().with("default.replication.factor", "3").with("min.insync.replicas", "2");
    let mut cluster = Cluster::start_program(&spec, env!("CARGO_BIN_EXE_klamm").into()).await.unwrap();
    let admin = cluster.admin();
    let topic = NewTopic { partitions: Some(3), ..NewTopic::named("orders") };
    for (_, created) in admin.create_topics(&[topic], false).await.unwrap() {
        created.unwrap();
    }
    admin.wait_for_leaders("orders").await.unwrap();
    let name = TopicName::new("orders").unwrap();
    let partitions = [0, 1, 2].map(|number| TopicPartition::new(name.clone(), PartitionId(number)));
    let client = cluster.client();
    let pause = std::time::Duration::from_millis(2);
    let writers = Writers::start(&client, &ProducerOptions::default(), &partitions, pause);

    // The second kill hits the node that has taken over after the first.
    for _ in 0..2 {
        until_more_is_committed(&client, &partitions).await;
        let view = admin.wait_for_leaders("orders").await.unwrap();
        let leader = u16::try_from(view.partitions[0].leader.unwrap().0).unwrap();
        cluster.node(leader).kill().unwrap();
        until_more_is_committed(&client, &partitions).await;
        cluster.node(leader).restart().unwrap();
        cluster.wait_ready().await.unwrap();
    }

    let ledger = writers.stop().await;
    let found = workload::verify(&client, &ledger).await.unwrap();
    assert_eq!(found.findings, [""; 0]);
    assert_eq!((found.rejected, found.unknown, found.acknowledged), (0, 0, found.read), "{found:?}");
}

async fn until_more_is_committed(client: &Client, partitions: &[TopicPartition]) {
    let queries: Vec<_> = partitions.iter().map(|at| (at.clone(), OffsetSpec::Latest)).collect();
    let ends = async || -> Vec<_> {
        let found = client.offsets(&queries, Isolation::ReadUncommitted).await;
        found.into_values().map(|end| end.unwrap().offset.unwrap().0).collect()
    };
    let before = ends().await;
    let has_grown = async || {
        let now = ends().await;
        let is_enough = now.iter().zip(&before).all(|(now, before)| now - before >= RECORDS_BETWEEN_FAULTS);
        if is_enough { Ok(()) } else { Err(format!("the ends went from {before:?} to {now:?}")) }
    };
    wait_for("more records are committed", PATIENCE, has_grown).await.unwrap();
}
