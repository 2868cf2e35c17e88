//! Faults of nodes and of the store under load: no record is lost, and no object is left over.

use std::time::Duration;

use klamm_client::{OffsetSpec, ProducerOptions};
use klamm_tests::cluster::Cluster;
use klamm_tests::rounds::{self, Outage};
use klamm_tests::setup;
use klamm_tests::stores::{StoreFault, TestStore};
use klamm_tests::workload::{Writers, assert_nothing_lost};
use klamm_types::SplitMix64;
use tokio::time::sleep;

use crate::tier::nodes;
use crate::tier::topic::Topic;

const TOPICS: [&str; 3] = ["orders", "payments", "refunds"];
/// The writers' timestamps are old, so segments roll and leave the local disks all the time.
const SETTINGS: [(&str, &str); 4] = [
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "200"),
    ("retention.ms", "-1"),
    ("min.insync.replicas", "2"),
];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Node(Outage),
    SlowStore,
    Store(StoreFault),
}

const KINDS: [Fault; 8] = [
    Fault::Node(Outage::Kill),
    Fault::Node(Outage::Stop),
    Fault::Node(Outage::Pause),
    Fault::Node(Outage::Wipe),
    Fault::SlowStore,
    Fault::Store(StoreFault::Unavailable),
    Fault::Store(StoreFault::Gone),
    Fault::Store(StoreFault::Hangs),
];

#[ignore = "a long campaign"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn faults_of_nodes_and_store_lose_no_record_and_leave_no_object() {
    campaign(4 * KINDS.len(), Duration::from_secs(120)).await;
}

/// A fault of the store lasts until the next node has failed and returned. In the middle, the store is gone for `outage`.
async fn campaign(count: usize, outage: Duration) {
    let Some(store) = TestStore::minio("tiered_storage_among_faults").unwrap() else { return };
    // Each check would let the writers expire, because of their old timestamps. Their retries would then be duplicates.
    let spec = nodes(3, &store).with("log.retention.check.interval.ms", "3600000");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let mut topics = Vec::new();
    for name in TOPICS {
        topics.push(Topic::create(&cluster, &store, name, &SETTINGS).await);
    }
    let partitions: Vec<_> = topics.iter().map(|topic| topic.at().clone()).collect();
    let writers = Writers::start(
        &cluster.client(),
        &ProducerOptions::default(),
        &partitions,
        Duration::from_millis(10),
    );
    let mut chance = SplitMix64::new(count as u64);
    let faults = chance.shuffled(KINDS.into_iter().cycle().take(count).collect());
    let round = async |number, fault| {
        let victim = 1 + chance.below(3) as u16;
        eprintln!("the victim is node {victim}");
        if number == count / 2 {
            store.proxy().set_fault(Some(StoreFault::Gone));
            sleep(outage).await;
        }
        inject(&mut cluster, &store, fault, victim).await;
        sleep(chance.duration_below(Duration::from_secs(2))).await;
    };
    rounds::run(&faults, round).await;
    heal(&store);
    let ledger = writers.stop().await;
    for topic in &topics {
        let end = topic.offset(OffsetSpec::Latest).await;
        topic.until_offset(OffsetSpec::EarliestLocal, end).await;
        topic.until_only_live_objects(&cluster, 0..end).await;
    }
    let found = assert_nothing_lost(&cluster.client(), &ledger).await;
    println!("{} acknowledged records were read from the store", found.acknowledged);
}

async fn inject(cluster: &mut Cluster, store: &TestStore, fault: Fault, victim: u16) {
    let outage = match fault {
        Fault::SlowStore => return store.proxy().set_delay(Duration::from_secs(2)),
        Fault::Store(fault) => return store.proxy().set_fault(Some(fault)),
        Fault::Node(outage) => outage,
    };
    let absence = Duration::from_millis(if outage == Outage::Pause { 1_500 } else { 0 });
    outage.during(cluster, victim, async { sleep(absence).await }).await.unwrap();
    // An empty replica must see the store before it rejoins the ISR. The others return without it.
    if outage == Outage::Wipe {
        heal(store);
    }
    for name in TOPICS {
        setup::until_in_sync(&cluster.admin(), name).await;
    }
    heal(store);
}

fn heal(store: &TestStore) {
    store.proxy().set_fault(None);
    store.proxy().set_delay(Duration::ZERO);
}
