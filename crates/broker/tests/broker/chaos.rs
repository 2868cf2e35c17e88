//! Power cuts, network failures and elections under load: every acknowledged record stays at its offset.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::ReplicaManager;
use klamm_broker::partition::{Acks, AppendOptions};
use klamm_types::{BrokerId, Offset, XorShift64};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::{self, Cluster, TOPIC, ZERO, batch, options, until};

const NODES: [i32; 3] = [1, 2, 3];
const ROUNDS: usize = 12;

/// Acknowledged values by offset.
type Acknowledged = Arc<Mutex<BTreeMap<i64, String>>>;

/// Sends to the current leader until stopped.
async fn produce(
    name: usize,
    network: Arc<cluster::Network>,
    acknowledged: Acknowledged,
    stop: CancellationToken,
) {
    let mut count = 0;
    while !stop.is_cancelled() {
        let managers: Vec<Arc<ReplicaManager>> = network.reachable();
        let partitions = managers.iter().filter_map(|manager| manager.partition(TOPIC, ZERO).ok());
        let Some(leader) = partitions.into_iter().find(|partition| partition.role().is_leader) else {
            tokio::time::sleep(Duration::from_millis(2)).await;
            continue;
        };
        count += 1;
        let value = format!("{name}-{count}");
        let options = AppendOptions { timeout: Duration::from_millis(200), ..options(Acks::All) };
        let pending = leader.append(batch(&[&value]), &options);
        // A dead broker does not respond.
        let answer = tokio::time::timeout(2 * options.timeout, pending.done()).await;
        if let Ok(Ok(appended)) = answer {
            let previous = acknowledged.lock().insert(appended.base_offset.0, value);
            assert_eq!(previous, None, "two records at {}", appended.base_offset);
        } else {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Takes the broker out of the in-sync set and elects another member as leader, as the controller does.
async fn fail_over(cluster: &Cluster, down: i32) {
    cluster.fence(down, true).await;
    cluster
        .change_if(|partition| {
            let down = BrokerId(down);
            if partition.isr.len() > 1 {
                partition.isr.retain(|member| *member != down);
            }
            if partition.leader == Some(down) {
                partition.leader = partition.isr.iter().copied().find(|member| *member != down);
                partition.leader_epoch = partition.leader_epoch.next().unwrap();
            }
        })
        .await;
}

/// Elects a member of the ISR if there is no leader.
async fn elect_if_leaderless(cluster: &Cluster) {
    cluster
        .change_if(|partition| {
            if partition.leader.is_none() {
                partition.leader = partition.isr.first().copied();
                partition.leader_epoch = partition.leader_epoch.next().unwrap();
            }
        })
        .await;
}

async fn power_cut(cluster: &mut Cluster, id: i32) {
    cluster.crash(id).await;
    fail_over(cluster, id).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    cluster.start(id).await;
    elect_if_leaderless(cluster).await;
}

async fn run(seed: u64) {
    let mut random = XorShift64::new(seed);
    let mut cluster = Cluster::of(&NODES).await;
    cluster.create_topic(&NODES, &[("min.insync.replicas", "2")]).await;
    let (acknowledged, stop) = (Acknowledged::default(), CancellationToken::new());
    let mut producers = JoinSet::new();
    for name in 0..4 {
        let network = Arc::clone(&cluster.network);
        producers.spawn(produce(name, network, Arc::clone(&acknowledged), stop.clone()));
    }
    for _ in 0..ROUNDS {
        // After all faults, records must be accepted again.
        let before = acknowledged.lock().len();
        until("appends are acknowledged", || (acknowledged.lock().len() >= before + 10).then_some(())).await;
        let id = NODES[random.index(3)];
        match random.index(4) {
            0 => power_cut(&mut cluster, id).await,
            1 => {
                cluster.network.cut(id);
                fail_over(&cluster, id).await;
                tokio::time::sleep(Duration::from_millis(50)).await;
                cluster.network.heal(id);
                cluster.fence(id, false).await;
            }
            2 => {
                cluster.network.cut(id);
                tokio::time::sleep(Duration::from_millis(30)).await;
                cluster.network.heal(id);
            }
            _ => {
                // Elect another ISR member, without any fault.
                cluster
                    .change_if(|partition| {
                        let other = partition.isr.iter().copied().find(|m| Some(*m) != partition.leader);
                        if let Some(other) = other {
                            partition.leader = Some(other);
                            partition.leader_epoch = partition.leader_epoch.next().unwrap();
                        }
                    })
                    .await;
            }
        }
        elect_if_leaderless(&cluster).await;
    }
    cluster.until_isr(&NODES).await;
    stop.cancel();
    while let Some(ended) = producers.join_next().await {
        ended.unwrap();
    }
    for id in NODES {
        power_cut(&mut cluster, id).await;
        cluster.until_isr(&NODES).await;
    }
    let acknowledged = acknowledged.lock().clone();
    check(&cluster, &acknowledged).await;
}

async fn check(cluster: &Cluster, acknowledged: &BTreeMap<i64, String>) {
    let end = until("there is a leader", || {
        let ends = NODES.map(|id| cluster.partition(id));
        let leader = ends.iter().find(|partition| partition.role().is_leader)?;
        Some(leader.bounds().log_end_offset)
    })
    .await;
    cluster.until_committed(&NODES, end.0).await;
    let logs = NODES.map(|id| cluster::read_from(&cluster.partition(id), Offset::ZERO));
    for (offset, value) in acknowledged {
        let kept = logs[0].get(usize::try_from(*offset).unwrap());
        assert_eq!(kept, Some(value), "the record that was acknowledged at {offset}");
    }
    assert_eq!(logs[0], logs[1]);
    assert_eq!(logs[0], logs[2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_records_survive_what_happens_to_brokers() {
    for seed in [0x5eed_0001, 0x5eed_0002] {
        run(seed).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "the long form"]
async fn acknowledged_records_survive_many_lives() {
    for seed in 1..100 {
        run(seed * 0x9e37_79b9).await;
    }
}
