//! A broker is held for a while, as a virtual machine or an overloaded host may.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{ClientOptions, Connection, NewTopic};
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::{ApiKey, ErrorCode, Records};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::{rounds, setup};
use klamm_types::Timestamp;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::views::{Viewer, agreed};
use crate::cluster::{SECOND, broker, create, follower, three};

/// Long enough for a session that is refreshed too rarely to end, and shorter than the silence timeout.
const SHORT: Duration = Duration::from_millis(400);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_is_held_for_a_moment_keeps_its_leaderships() {
    pulses(6, Duration::ZERO, Pulse::Held).await;
}

#[ignore = "takes an hour"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_are_held_again_and_again_keep_their_leaderships() {
    pulses(1, minutes_or(60), Pulse::Held).await;
}

#[ignore = "takes ten minutes, and root to starve others"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn brokers_that_are_starved_again_and_again_keep_their_leaderships() {
    pulses(1, minutes_or(10), Pulse::Starved).await;
}

/// `KLAMM_MINUTES` replaces the default.
fn minutes_or(default: u64) -> Duration {
    Duration::from_secs(60 * rounds::number_in("KLAMM_MINUTES").unwrap_or(default))
}

/// A short disturbance of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pulse {
    /// Its process is stopped.
    Held,
    /// Nothing else on the machine runs: real-time processes have all processors.
    Starved,
}

/// Takes all processors for a moment. The caller is starved as well, so each process ends by itself.
fn starve() -> Vec<Child> {
    let seconds = SHORT.as_secs_f64();
    let busy = format!("import time\nend = time.monotonic() + {seconds}\nwhile time.monotonic() < end: pass");
    let processors = std::thread::available_parallelism().unwrap().get();
    let hog = || {
        let mut command = Command::new("chrt");
        command.args(["--fifo", "1", "python3", "-c", &busy]).stdin(Stdio::null()).spawn().unwrap()
    };
    std::iter::repeat_with(hog).take(processors).collect()
}

/// At least this many disturbances, for at least this long, of one node after the other. Every node leads partitions,
/// so a fence would show in their leader epochs.
async fn pulses(count: usize, time: Duration, pulse: Pulse) {
    let mut cluster = Cluster::start(&three()).await.unwrap();
    create(&cluster.admin(), "orders", 6).await;
    let before = agreed(&cluster).await;
    let (started, mut longest, mut number) = (Instant::now(), Duration::ZERO, 0);
    while number < count || started.elapsed() < time {
        let (held, begin) = (u16::try_from(number % 3).unwrap() + 1, Instant::now());
        match pulse {
            Pulse::Held => {
                cluster.node(held).pause().unwrap();
                sleep_until(begin + SHORT).await;
                cluster.node(held).resume().unwrap();
            }
            Pulse::Starved => {
                for mut hog in starve() {
                    assert!(hog.wait().unwrap().success(), "only root may starve others");
                }
            }
        }
        (longest, number) = (longest.max(begin.elapsed()), number + 1);
        sleep(SHORT).await;
    }
    println!("{number} disturbances in {:?}; the longest took {longest:?}", started.elapsed());
    let after = agreed(&cluster).await;
    assert_eq!(after.brokers, before.brokers);
    for (name, (_, partitions)) in &before.topics {
        for (index, partition) in partitions {
            let now = &after.topics[name].1[index];
            assert_eq!(
                (now.leader_id, now.leader_epoch),
                (partition.leader_id, partition.leader_epoch),
                "{name}-{index}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_is_held_beyond_its_session_is_fenced_and_acknowledges_nothing_as_leader() {
    let cluster = Cluster::start(&three().with("broker.session.timeout.ms", "1500")).await.unwrap();
    let held = follower(&cluster).await;
    hold_until_replaced(cluster, held).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_broker_is_fenced_within_its_session_and_acknowledges_nothing_as_leader() {
    let cluster = start_with_endless_sessions().await;
    let held = follower(&cluster).await;
    hold_until_replaced(cluster, held).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_active_controller_is_fenced_within_its_session_and_acknowledges_nothing_as_leader() {
    let cluster = start_with_endless_sessions().await;
    let held = cluster.active_controller().await.unwrap();
    hold_until_replaced(cluster, held).await;
}

/// Only the silence timeout can fence a broker or end its lease. It applies once the broker has responded to a ping, so
/// this waits for that.
async fn start_with_endless_sessions() -> Cluster {
    let spec = three()
        .with("broker.session.timeout.ms", "3600000")
        .with("klamm.broker.silence.timeout.ms", "600")
        .with(
            "klamm.log.level",
            "info,klamm_broker::peers::silence=debug,klamm_broker::replica_manager::idleness=debug",
        );
    let mut cluster = Cluster::start(&spec).await.unwrap();
    for (id, peer) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        let line = format!("it is reported if it stops broker={peer}");
        let pinged = wait_for("the first response to a ping", 30 * SECOND, async || {
            let log = cluster.node(id).log_end(1_000);
            if log.contains(&line) { Ok(()) } else { Err(log) }
        });
        pinged.await.unwrap();
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_leader_of_an_idle_cluster_is_replaced_within_its_session() {
    let mut cluster = start_with_endless_sessions().await;
    create_orders(&cluster).await;
    agreed(&cluster).await;
    for id in cluster.ids() {
        let idle = wait_for("an idle broker", 120 * SECOND, async || {
            let log = cluster.node(id).log_end(1_000);
            if log.rfind("broker is idle") > log.rfind("broker is busy") { Ok(()) } else { Err(log) }
        });
        idle.await.unwrap();
    }
    // The active controller leads partitions too, so both the quorum and the partitions need new leaders.
    let held = cluster.active_controller().await.unwrap();
    hold_leader_until_replaced(&mut cluster, held).await;
}

/// Makes each broker the preferred leader of two partitions. The controller would skip one that is fenced just then.
async fn create_orders(cluster: &Cluster) {
    let replicas = |first: u16| (first..first + 3).map(|index| broker(index % 3 + 1)).collect::<Vec<_>>();
    let topic = NewTopic { assignment: (0..6).map(replicas).collect(), ..NewTopic::named("orders") };
    setup::create_topic(&cluster.admin(), topic).await;
}

async fn hold_until_replaced(mut cluster: Cluster, held: u16) {
    create_orders(&cluster).await;
    hold_leader_until_replaced(&mut cluster, held).await;
}

/// Sends a request with `acks=1` to a paused leader, and lets it continue when another broker leads.
async fn hold_leader_until_replaced(cluster: &mut Cluster, held: u16) {
    let other = held % 3 + 1;
    // A stall of the machine may have had the broker fenced already.
    let leads = wait_for("the broker leads a partition", 30 * SECOND, async || {
        let (topic_id, partitions) = agreed(cluster).await.topics["orders"].clone();
        if let Some(led) = partitions.values().find(|partition| partition.leader_id == i32::from(held)) {
            return Ok((topic_id, led.clone()));
        }
        Err(format!("{:?}", cluster.admin().elect_leaders(false, None).await))
    });
    let (topic_id, led) = leads.await.unwrap();

    let stale = Connection::open(cluster.endpoint(held), &ClientOptions::default()).await.unwrap();
    cluster.node(held).pause().unwrap();
    // The request is in the socket until the broker continues, and is then the first one that it reads.
    let version = stale.newest(ApiKey::Produce, i16::MAX).unwrap();
    let request = produce(topic_id, led.partition_index);
    let answer = stale.start(&request, version, 60 * SECOND).await.unwrap();

    // If the third node stalls too, the other one is isolated and closes its clients' connections.
    wait_for("another leader", 30 * SECOND, async || {
        let view = Viewer::open(cluster.endpoint(other)).await?.look().await?;
        let now = &view.topics["orders"].1[&led.partition_index];
        if now.leader_id >= 0 && now.leader_id != led.leader_id { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .await
    .unwrap();
    let admin = klamm_client::Admin::new(cluster.client_at(other));
    let describe = async || admin.describe_cluster().await.map_err(|error| error.to_string());
    let brokers = wait_for("the other node responds", 30 * SECOND, describe).await.unwrap().brokers;
    let description = brokers.iter().find(|description| description.id == broker(held));
    assert!(description.is_none_or(|description| description.is_fenced), "{brokers:?}");

    cluster.node(held).resume().unwrap();
    // Closing the connection is as good as an error response.
    if let Ok(answer) = answer.wait().await {
        let partition = &answer.responses[0].partition_responses[0];
        assert_ne!(partition.error_code, ErrorCode::None.code(), "acknowledged by a leader of the past");
    }
    cluster.wait_ready().await.unwrap();
    super::broker_kill::all_in_sync(cluster).await;
}

/// One record, acknowledged by the leader alone.
fn produce(topic_id: klamm_protocol::Uuid, partition: i32) -> ProduceRequest {
    let mut batch = BatchBuilder::new(Compression::NONE);
    batch.append(&NewRecord::new(Timestamp(1_700_000_000_000), None, Some(b"stale"))).unwrap();
    let records = Records::from(Bytes::from(batch.build().unwrap()));
    let partition = PartitionProduceData { index: partition, records: Some(records) };
    let topic = TopicProduceData { name: "orders".to_owned(), topic_id, partition_data: vec![partition] };
    ProduceRequest {
        transactional_id: None,
        acks: 1,
        timeout_ms: 5_000,
        topic_data: vec![topic],
        ..Default::default()
    }
}
