//! Sequences and aborts of transactions after a cut, and the coordinator's topic in a cluster that grows.

use klamm_client::{ConfigResource, Isolation, LifecycleAdmin};
use klamm_protocol::ErrorCode;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::setup::bootstrap;
use klamm_tests::tools::{PythonEnvironment, workspace};
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::{skip, workload};
use klamm_types::{BrokerId, TopicPartition};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::timeout::until_state;
use super::{PATIENCE, create, three};

fn one() -> ClusterSpec {
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }.with("transaction.state.log.num.partitions", "1")
}

fn partition(topic: &str) -> TopicPartition {
    TopicPartition::parse_dir_name(&format!("{topic}-0")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_aborts_after_a_cut_and_loses_no_later_record() {
    let packages = include_str!("../../interop/requirements.txt").lines().collect::<Vec<_>>();
    let installed = spawn_blocking(move || PythonEnvironment::with("clients", &packages)).await.unwrap();
    let test = "librdkafka_aborts_after_a_cut_and_loses_no_later_record";
    let Some(python) = skip::unless(test, installed) else { return };
    let cluster = Cluster::start(&one()).await.unwrap();
    for (case, expected) in [
        ("lost-response", &["before", "after"][..]),
        ("lost-add", &["before", "after"]),
        ("lost-first-add", &["after"]),
    ] {
        create(&cluster, &[case], 1, 1).await;
        let mut command = Command::from(python.command());
        command.arg(workspace().join("tests/tests/exactly_once/cut_producer.py"));
        command.args([&bootstrap(&cluster), case]).kill_on_drop(true);
        let output = timeout(PATIENCE, command.output()).await.expect(case).unwrap();
        assert!(output.status.success(), "{case}: {}", String::from_utf8_lossy(&output.stderr));
        until_state(&cluster.admin(), case, "CompleteCommit").await;
        let logs =
            workload::read_logs(&cluster.client(), [partition(case)].into_iter(), Isolation::ReadCommitted)
                .await;
        let values: Vec<_> =
            logs.unwrap().into_values().flatten().filter_map(|record| record.value).collect();
        assert_eq!(values, expected, "{case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_producer_begins_with_sequence_0_if_it_has_an_epoch_for_each_transaction() {
    let cluster = Cluster::start(&one()).await.unwrap();
    create(&cluster, &["orders"], 1, 1).await;
    let at = partition("orders");
    let newer = TransactionalProducer::start(cluster.client(), "newer", Generation::Newer).await.unwrap();
    assert_eq!(newer.send_at(&at, 5, "k", None).await.unwrap(), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(newer.send_at(&at, 0, "k", None).await.unwrap(), ErrorCode::None);
    // The state of an older client may have expired (KIP-360).
    let mut older = TransactionalProducer::start(cluster.client(), "older", Generation::Older).await.unwrap();
    assert_eq!(older.send_at(&at, 5, "k", None).await.unwrap(), ErrorCode::None);
    older.end(true).await.unwrap();
    // A client may abort because it has missed the response to its commit.
    let refused = older.end(false).await.unwrap_err().to_string();
    assert!(refused.contains("InvalidTxnState"), "{refused}");
}

/// Node 3 is not registered when the topic is created. That limits its replicas, and with them `min.insync.replicas`.
#[ignore = "waits twice for the cluster to settle, half a minute in all"]
#[tokio::test(flavor = "multi_thread")]
async fn the_minimum_of_in_sync_replicas_grows_with_the_coordinators_topic() {
    let mut cluster =
        Cluster::start(&three().with_long_timeouts().with("transaction.state.log.min.isr", "3"))
            .await
            .unwrap();
    cluster.node(3).terminate(PATIENCE).await.unwrap();
    let admin = klamm_client::Admin::new(cluster.client_at(1));
    LifecycleAdmin::new(admin.clone()).unregister_broker(BrokerId(3)).await.unwrap();
    TransactionalProducer::start(cluster.client_at(1), "first", Generation::Newer).await.unwrap();
    let until_minimum = async |expected: &str| {
        let reached = wait_for("min.insync.replicas", PATIENCE, async || {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            let topic = ConfigResource::Topic("__transaction_state".to_owned());
            let configs = admin.describe_configs(&topic).await.map_err(|error| error.to_string())?;
            let value = configs.into_iter().find(|entry| entry.name == "min.insync.replicas").unwrap().value;
            if value.as_deref() == Some(expected) { Ok(()) } else { Err(format!("{value:?}")) }
        });
        reached.await.unwrap();
    };
    until_minimum("2").await;
    cluster.node(3).restart().unwrap();
    until_minimum("3").await;
    TransactionalProducer::start(cluster.client_at(1), "second", Generation::Newer).await.unwrap();
}
