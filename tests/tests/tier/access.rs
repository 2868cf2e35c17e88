//! A bucket's policy denies reads or deletions, and the cluster is not healthy until it allows them again.

use klamm_client::OffsetSpec;
use klamm_tests::cluster::Cluster;
use klamm_tests::stores::{StoreFault, TestStore};

use crate::tier::topic::{Topic, metric, until};
use crate::tier::uploads::until_alarm;
use crate::tier::{PATIENCE, nodes};

/// Checks that the alarm lasts while the broker makes twenty more failed calls of this kind.
async fn assert_lasts(cluster: &Cluster, code: &str, call: &str) {
    let failed =
        async || metric(cluster, 1, &format!("klamm_remote_failed_calls_total{{call=\"{call}\"}}")).await;
    let before = failed().await;
    until("further attempts", async || {
        assert_eq!(metric(cluster, 1, &format!("klamm_broker_active_alarms{{code=\"{code}\"}}")).await, 1);
        failed().await >= before + 20
    })
    .await;
}

#[tokio::test]
async fn denied_reads_and_deletions_are_alarms_until_they_work() {
    let Some(store) = TestStore::minio("denied_reads_and_deletions_are_alarms").unwrap() else { return };
    let mut cluster = Cluster::start(&nodes(1, &store).with("klamm.trash.retention.ms", "0")).await.unwrap();
    let settings = [("remote.storage.enable", "true"), ("local.retention.ms", "1")];
    let topic = Topic::create(&cluster, &store, "events", &settings).await;
    topic.produce(0..2).await;
    topic.until_offset(OffsetSpec::EarliestLocal, 2).await;

    store.proxy().set_fault(Some(StoreFault::DeniesReads));
    until_alarm(&cluster, "store-unreadable", Some("403 AccessDenied")).await;
    assert_lasts(&cluster, "store-unreadable", "get").await;
    store.proxy().set_fault(Some(StoreFault::DeniesDeletions));
    until_alarm(&cluster, "store-unreadable", None).await;
    topic.assert_has(0..2).await;

    cluster.admin().delete_records(topic.at(), None).await.unwrap();
    until_alarm(&cluster, "store-undeletable", Some("403 AccessDenied")).await;
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    cluster.node(1).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    until_alarm(&cluster, "store-undeletable", Some("403 AccessDenied")).await;
    assert_lasts(&cluster, "store-undeletable", "delete").await;
    store.proxy().set_fault(None);
    until_alarm(&cluster, "store-undeletable", None).await;
    until("the records are deleted", async || topic.keys().await.is_empty()).await;
}
