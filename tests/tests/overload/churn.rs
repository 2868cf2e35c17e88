//! Topics, groups, producers and connections that come and go leave no memory behind.

use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    Admin, ConsumerOptions, GroupConsumer, MemberOptions, NodeAddress, OwnedRecord, Position, Producer,
    ProducerOptions, Subscription,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::quiet::patient_client;
use klamm_tests::setup;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::TopicPartition;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::timeout;

use crate::overload::create;

const APPLICATIONS: usize = 3_000;
/// After so many, each of a node's threads has served requests, and so has its buffers and its pages of the allocator.
const FIRST_APPLICATIONS: usize = 2_000;
const AT_A_TIME: usize = 10;
const GROWTH_KIB_MAX: u64 = 1 << 10;
const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn short_lived_topics_groups_and_producers_leave_no_memory_behind() {
    // By default, the nodes keep all of this for a day or a week.
    let spec = ClusterSpec::default()
        .with("klamm.trash.retention.ms", "1000")
        .with("log.segment.delete.delay.ms", "1000")
        .with("log.retention.check.interval.ms", "1000")
        .with("offsets.retention.minutes", "1")
        .with("offsets.retention.check.interval.ms", "1000")
        .with("producer.id.expiration.ms", "30000")
        .with("transactional.id.expiration.ms", "30000")
        .with("transaction.remove.expired.transaction.cleanup.interval.ms", "1000")
        // Each thread has a heap of its own, so the sizes would depend on the machine.
        .with("klamm.worker.threads", "2");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let lasting = create(&cluster.admin(), "lasting", 1).await.remove(0);
    let mut first = 0;
    for done in (AT_A_TIME..=APPLICATIONS).step_by(AT_A_TIME) {
        let local = LocalSet::new();
        let mut running = JoinSet::new();
        for number in done - AT_A_TIME..done {
            running.spawn_local_on(application(cluster.bootstrap(), number, lasting.clone()), &local);
        }
        timeout(PATIENCE, local.run_until(running.join_all())).await.unwrap();
        if done == FIRST_APPLICATIONS {
            first = mean_resident_kib(&mut cluster);
        }
        if done % 100 == 0 {
            println!("{} KiB in a node after {done} applications", mean_resident_kib(&mut cluster));
        }
    }
    let returned = wait_for("the memory is returned", PATIENCE, async || {
        let now = mean_resident_kib(&mut cluster);
        (now <= first + GROWTH_KIB_MAX)
            .then_some(())
            .ok_or_else(|| format!("{first} KiB have grown to {now}"))
    });
    returned.await.unwrap();
}

/// Has its own client id, topic, producer ids and group, and deletes only the topic.
async fn application(bootstrap: Vec<NodeAddress>, number: usize, lasting: TopicPartition) {
    let name = format!("application-{number}");
    let client = patient_client(bootstrap, &name);
    let admin = Admin::new(client.clone());
    let partitions = create(&admin, &name, 3).await;
    let producer = Producer::new(client.clone(), ProducerOptions::default());
    for at in &partitions {
        let record = OwnedRecord::of_value(setup::now(), Bytes::from_static(b"value"));
        producer.send(at, record).await.unwrap().wait().await.unwrap();
    }
    let mut transactional =
        TransactionalProducer::start(client.clone(), &name, Generation::Newer).await.unwrap();
    transactional.send(&lasting, "key", Some("value")).await.unwrap();
    transactional.end(true).await.unwrap();
    let subscription = Subscription {
        group: name.clone(),
        topics: vec![partitions[0].topic.clone()],
        start: Some(Position::Beginning),
        member: MemberOptions::default(),
    };
    let mut consumer = GroupConsumer::new(&client, ConsumerOptions::default(), subscription);
    let mut read = 0;
    while read < partitions.len() {
        let records = consumer.poll(Duration::from_secs(1)).await.unwrap();
        consumer.processed(&records);
        read += records.len();
    }
    consumer.close().await.unwrap();
    admin.delete_topics(&[name]).await.unwrap().into_iter().for_each(|(_, result)| result.unwrap());
}

fn mean_resident_kib(cluster: &mut Cluster) -> u64 {
    let sizes = cluster.ids().map(|id| {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", cluster.node(id).pid().unwrap())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap()
    });
    sizes.sum::<u64>() / 3
}
