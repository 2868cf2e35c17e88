//! Replicas whose store is away, is another one, or has discarded their records.

use std::fs;

use klamm_client::{BrokerAlarm, OffsetSpec};
use klamm_tests::cluster::Cluster;
use klamm_tests::stores::TestStore;
use klamm_types::BrokerId;

use crate::tier::PATIENCE;
use crate::tier::replicas::{KEPT, TRIMMED, create, directory, reassign, segments, spec, until_in_sync};
use crate::tier::topic::{Topic, until};

const OFF: [(&str, &str); 2] = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Waits until the broker has an alarm with `code` whose message contains `text`.
async fn until_alarm(cluster: &Cluster, broker: i32, code: &str, text: &str) {
    let admin = cluster.admin();
    until(code, async || {
        drop(admin.list_topics().await);
        let Ok(alarms) = BrokerAlarm::of_brokers(&admin, &[BrokerId(broker)]).await.remove(0).1 else {
            return false;
        };
        alarms.iter().any(|alarm| alarm.code == code && alarm.message.contains(text))
    })
    .await;
}

async fn restart(cluster: &mut Cluster, node: u16, change: impl FnOnce(&Cluster)) {
    cluster.node(node).terminate(PATIENCE).await.unwrap();
    change(cluster);
    cluster.node(node).restart().unwrap();
    cluster.wait_ready().await.unwrap();
}

async fn until_uploaded(topic: &Topic, end: i64) {
    topic.until_offset(OffsetSpec::LatestTiered, end - 1).await;
}

#[tokio::test]
async fn no_replica_loses_records_to_a_store_that_is_wrong_or_turned_off() {
    let store = TestStore::directory().unwrap();
    let settings = [("follower.fetch.last.tiered.offset.enable", "true"), ("klamm.trash.retention.ms", "0")];
    let mut cluster = Cluster::start(&spec(3, &store, &settings).with_long_timeouts()).await.unwrap();
    Box::pin(a_broker_with_another_store_neither_leads_nor_trims(&mut cluster, &store)).await;
    Box::pin(a_follower_that_was_down_when_tiering_ended_deletes_nothing_as_leader(&mut cluster, &store))
        .await;
}

async fn a_broker_with_another_store_neither_leads_nor_trims(cluster: &mut Cluster, store: &TestStore) {
    let other = TestStore::directory().unwrap();
    let whole = create(cluster, store, "whole", &[2, 1], &[KEPT]).await;
    let trimmed = create(cluster, store, "trimmed", &[1, 2], &[TRIMMED]).await;
    let moved = create(cluster, store, "moved", &[1, 2], &[KEPT]).await;
    for topic in [&whole, &trimmed, &moved] {
        topic.produce(0..2).await;
        until_uploaded(topic, 2).await;
    }
    until("a trimmed follower", async || segments(cluster, 2, &trimmed)[0].0 == 2).await;
    let file = cluster.home(2).join("server.properties");
    let right = fs::read_to_string(&file).unwrap();
    let wrong = right.replace(store.settings()[0].1, other.settings()[0].1);
    restart(cluster, 2, |_| fs::write(&file, wrong).unwrap()).await;
    until_alarm(cluster, 2, "broker-lacks-store", "does not exist").await;
    until_in_sync(cluster, &trimmed, &[1]).await;
    until_in_sync(cluster, &whole, &[1, 2]).await;
    drop(cluster.admin().elect_leaders(false, Some(std::slice::from_ref(whole.at()))).await);
    assert_eq!(whole.leader().await, 1);

    whole.set(&[TRIMMED]).await;
    until_alarm(cluster, 2, "tiering-fails", "find the uploaded records of whole-0").await;
    assert_eq!(segments(cluster, 2, &whole)[0].0, 0);
    reassign(cluster, &moved, &[1]).await;
    until_alarm(cluster, 2, "stray-logs", "moved-0").await;

    restart(cluster, 2, |_| fs::write(&file, right).unwrap()).await;
    until_in_sync(cluster, &trimmed, &[1, 2]).await;
    until("a trimmed follower", async || segments(cluster, 2, &whole)[0].0 == 2).await;
    whole.assert_has(0..2).await;
}

async fn a_follower_that_was_down_when_tiering_ended_deletes_nothing_as_leader(
    cluster: &mut Cluster,
    store: &TestStore,
) {
    let topic = create(cluster, store, "ended", &[1, 2], &[KEPT]).await;
    topic.produce(0..12).await;
    until_uploaded(&topic, 12).await;
    restart(cluster, 2, |cluster| fs::remove_dir_all(directory(cluster, 2, &topic)).unwrap()).await;
    until_in_sync(cluster, &topic, &[1, 2]).await;
    assert!(segments(cluster, 2, &topic)[0].0 > 0, "the follower has skipped the uploaded records");

    cluster.node(2).terminate(PATIENCE).await.unwrap();
    topic.set(&OFF).await;
    cluster.node(2).restart().unwrap();
    cluster.wait_ready().await.unwrap();
    until("the first segment", async || {
        segments(cluster, 2, &topic)
            .first()
            .is_some_and(|(base, path)| *base == 0 && fs::metadata(path).is_ok_and(|file| file.len() > 0))
    })
    .await;
    until_in_sync(cluster, &topic, &[1, 2]).await;
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    topic.set(&[("remote.storage.enable", "true")]).await;
    topic.assert_has(0..12).await;
    until_uploaded(&topic, 12).await;
    assert_eq!((topic.leader().await, topic.offset(OffsetSpec::Earliest).await), (2, 0));
}
