//! A mirror between two clusters of three nodes, while leaders on both sides and one of two copiers are
//! killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_client::mirror::{self, MIRROR_SOURCE, MIRROR_STATE, MirrorAdmin, MirrorAppend, MirrorState};
use klamm_client::{ConfigOperation, ConfigResource, ProducerOptions, TierAdmin};
use klamm_record::Codec;
use klamm_tests::cluster::Cluster;
use klamm_tests::mirror::{committed_values, new_producers_lose_nothing, same_latest_values};
use klamm_tests::setup;
use klamm_tests::stores::TestStore;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_tests::workload::{Writers, assert_nothing_lost};
use klamm_types::{Offset, TopicPartition};

use crate::mirror::sites::{PATIENCE, PATIENT, Sites, create, nodes, until};

const ROUNDS: usize = 6;
const HIGH_START: Offset = Offset(1 << 33);
const KEEP: (&str, &str) = ("retention.ms", "-1");

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn the_copy_is_exact_although_leaders_and_copiers_are_killed() {
    let store = TestStore::directory().unwrap();
    let spec = nodes(3).with("log.cleaner.backoff.ms", "500");
    let mut sites = Sites::start(spec.clone(), store.configure(spec)).await;
    let mut partitions = create(&sites.source, "codecs", 5, &[KEEP]).await;
    partitions.push(high_partition(&sites.source).await);
    partitions.extend(create(&sites.source, "tiered", 1, &[KEEP, ("segment.bytes", "1048576")]).await);
    // The maximum lag also rolls a segment that gets no more records.
    let compacted = [
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "500"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    let keys = create(&sites.source, "keys", 1, &compacted).await.remove(0);
    let orders = create(&sites.source, "orders", 1, &[]).await.remove(0);
    let codecs = Codec::ALL.into_iter().chain([Codec::None; 2]);
    let writers: Vec<_> = (partitions.iter().zip(codecs))
        .map(|(at, codec)| {
            let options = ProducerOptions { compression: codec.into(), ..Default::default() };
            let len = if at.topic.as_str() == "tiered" { 20_000 } else { 100 };
            Writers::with_values_of(
                len,
                &sites.source.client(),
                &options,
                std::slice::from_ref(at),
                Duration::from_millis(100),
            )
        })
        .collect();
    let mut transactions =
        TransactionalProducer::start(sites.source.client(), "billing", Generation::Older).await.unwrap();
    transact(&mut transactions, [&keys, &orders], 0).await;
    // The first copy of this topic begins with gaps.
    until_compacted(&sites.source, &keys, 10).await;
    let mut copiers = [sites.mirror.run(&[]), sites.mirror.run(&[])];
    tier(&sites.target).await;
    for round in 1..=ROUNDS {
        transactions.send(&orders, "open", Some("during the kills")).await.unwrap();
        let at = &partitions[round % partitions.len()];
        let killed = [kill_leader(&mut sites.source, at).await, kill_leader(&mut sites.target, at).await];
        copiers[round % 2] = sites.mirror.run(&[]);
        transact(&mut transactions, [&keys, &orders], round).await;
        sites.until_copied("orders").await;
        for (cluster, id) in [&mut sites.source, &mut sites.target].into_iter().zip(killed) {
            cluster.node(id).restart().unwrap();
            setup::until_all_in_sync(cluster).await;
        }
    }
    until_uploaded(&sites.target, &partitions[6]).await;
    let mut ledger = BTreeMap::new();
    for writers in writers {
        ledger.extend(writers.stop().await);
    }
    transactions.send(&orders, "open", Some("at the end")).await.unwrap();
    for topic in ["codecs", "high", "tiered", "orders"] {
        sites.until_copied(topic).await;
    }
    until("the same keys", async || {
        same_latest_values(&sites.source.client(), &sites.target.client(), "keys").await
    })
    .await;
    until_compacted(&sites.target, &keys, 20).await;
    transactions.end(true).await.unwrap();
    sites.until_copied("orders").await;
    let stop = sites.mirror.output(&[&["stop", "--all"], &PATIENT[..]].concat()).await;
    assert_eq!(stop.code, Some(0), "{stop:?}");
    assert_nothing_lost(&sites.target.client(), &ledger).await;
    new_producers_lose_nothing(&sites.target.client(), "codecs", 1_000).await;
    assert!(!sites.mirror.logged().contains("has failed"));
}

/// An empty partition that begins above 2^32. Only a mirror can give it such a start.
async fn high_partition(cluster: &Cluster) -> TopicPartition {
    let at = create(cluster, "high", 1, &[KEEP, (MIRROR_SOURCE, "old/topic"), (MIRROR_STATE, "mirroring")])
        .await
        .remove(0);
    let client = cluster.client();
    until("a high start", async || {
        client.mark_stale(&at);
        let leader = client.leader(&at).await.map_err(|error| error.to_string())?;
        let probe = MirrorAppend::probe(at.clone(), leader.topic_id, "old/topic".into());
        let appends =
            [MirrorAppend { expected_end: Some(Offset::ZERO), source_start: Some(HIGH_START), ..probe }];
        let response = leader
            .connection
            .call(&mirror::request(&appends, PATIENCE))
            .await
            .map_err(|it| it.to_string())?;
        let outcome = mirror::outcomes(&appends, &response).remove(0);
        if outcome.end == Some(HIGH_START) { Ok(()) } else { Err(format!("{outcome:?}")) }
    })
    .await;
    let mirrors = MirrorAdmin::new(cluster.admin());
    for state in [MirrorState::Stopping, MirrorState::Stopped] {
        assert_eq!(mirrors.set_state(std::slice::from_ref(&at.topic), state).await.unwrap(), [Ok(())]);
    }
    mirrors.confirm(&mirrors.topics().await.unwrap(), MirrorState::Stopped).await.unwrap();
    at
}

/// Commits and aborts transactions that write the same few keys, and a tombstone.
async fn transact(producer: &mut TransactionalProducer, partitions: [&TopicPartition; 2], round: usize) {
    for number in 0..15 {
        for at in partitions {
            let value = format!("{round} {number}");
            producer.send(at, &(number % 4).to_string(), (number != 14).then_some(&value)).await.unwrap();
        }
        producer.end(number % 5 != 2).await.unwrap();
    }
}

async fn until_compacted(cluster: &Cluster, at: &TopicPartition, count_max: usize) {
    until("a compaction", async || {
        let count = committed_values(&cluster.client(), at.topic.as_str()).await?[at].len();
        if count <= count_max { Ok(()) } else { Err(format!("{count} records")) }
    })
    .await;
}

/// Only the copy is tiered, and the copier must leave these settings alone.
async fn tier(cluster: &Cluster) {
    let settings = [("remote.storage.enable", "true"), ("local.retention.bytes", "1")];
    let changes = settings.map(|(name, value)| (name.to_owned(), ConfigOperation::Set(value.to_owned())));
    let topic = ConfigResource::Topic("tiered".to_owned());
    until("a tiered copy", async || {
        cluster.admin().alter_configs(&topic, &changes).await.map_err(|it| it.to_string())
    })
    .await;
}

async fn until_uploaded(cluster: &Cluster, at: &TopicPartition) {
    until("records that only the store has", async || {
        let leader = cluster.client().leader(at).await.map_err(|error| error.to_string())?;
        let topics = BTreeMap::from([(leader.broker, BTreeSet::from([at.topic.to_string()]))]);
        let tiers = TierAdmin::new(cluster.admin()).status(&topics, PATIENCE).await.partitions.remove(at);
        if tiers.as_ref().is_some_and(|it| it.local_start > Offset::ZERO) {
            Ok(())
        } else {
            Err(format!("{tiers:?}"))
        }
    })
    .await;
}

async fn kill_leader(cluster: &mut Cluster, at: &TopicPartition) -> u16 {
    let leader =
        until("a leader", async || cluster.client().leader(at).await.map_err(|it| it.to_string())).await;
    let id = u16::try_from(leader.broker.0).unwrap();
    cluster.node(id).kill().unwrap();
    id
}
