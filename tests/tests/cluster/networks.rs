//! Nodes on hosts of their own, with networks that are cut, forget connections and lose packets.

mod transactions;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Acks, Admin, Isolation, NewTopic, OwnedRecord, Producer, ProducerOptions};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ListOffsetsRequest;
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_tests::cluster::wait_for;
use klamm_tests::hosts::{Hosts, Namespace};
use klamm_tests::workload::{Fate, Writers, read_all, read_logs, verify};
use klamm_types::{PartitionId, SplitMix64, Timestamp, TopicName, TopicPartition};
use parking_lot::Mutex;
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::views::Viewer;
use super::{SECOND, broker, create};
use transactions::Transactions;

const NODES: [u16; 3] = [1, 2, 3];
/// No follower leaves an in-sync set for its lag alone.
const SETTINGS: &str = "min.insync.replicas=2\ndefault.replication.factor=3\nreplica.lag.time.max.ms=3600000\n\
                        transaction.state.log.num.partitions=3\nklamm.leader.rebalance.settle.ms=1000\n";
/// Pings still find a cut link, but a stall of a second replaces no broker and no active controller.
const SLOW_FAILOVER: &str =
    "klamm.broker.silence.timeout.ms=2500\ncontroller.quorum.election.timeout.ms=3000\n";

#[tokio::test]
async fn a_cut_between_two_brokers_stops_neither_partitions_nor_transactions() {
    let Some(namespace) = Namespace::enter() else { return };
    under_load(namespace, SLOW_FAILOVER, cut_pair).await;
}

#[ignore = "asserts times, so it needs an idle machine"]
#[tokio::test]
async fn a_cut_between_two_brokers_stalls_clients_for_at_most_three_seconds() {
    let Some(namespace) = Namespace::enter() else { return };
    let stall = under_load(namespace, "", async |hosts, load| {
        for _ in 0..3 {
            cut_pair(hosts, load).await;
        }
        let active = active_controller(hosts).await;
        hosts.router().cut(active, active % 3 + 1);
        sleep(5 * SECOND).await;
        load.goes_on().await;
        hosts.router().heal();
    });
    assert!(stall.await <= 3 * SECOND);
}

#[ignore = "asserts times, so it needs an idle machine"]
#[tokio::test]
async fn a_firewall_that_forgets_connections_stalls_clients_for_at_most_two_seconds() {
    let Some(namespace) = Namespace::enter() else { return };
    let stall = under_load(namespace, "", async |hosts, load| {
        for _ in 0..5 {
            hosts.router().forget_connections();
            sleep(4 * SECOND).await;
            load.goes_on().await;
        }
        assert_eq!(fences(hosts).await, [0; 3]);
    });
    assert!(stall.await <= 2 * SECOND);
}

#[ignore = "takes two minutes on an idle machine"]
#[tokio::test]
async fn a_long_link_that_loses_packets_fences_no_node() {
    let Some(namespace) = Namespace::enter() else { return };
    under_load(namespace, "", async |hosts, load| {
        hosts.router().degrade(Duration::from_millis(80), 5);
        sleep(120 * SECOND).await;
        load.goes_on().await;
        hosts.router().degrade(Duration::ZERO, 0);
        assert_eq!(fences(hosts).await, [0; 3]);
    })
    .await;
}

#[ignore = "takes a minute on an idle machine"]
#[tokio::test]
async fn the_reports_of_a_node_that_was_cut_off_fence_no_other_node() {
    let Some(namespace) = Namespace::enter() else { return };
    let hosts = start(namespace, "").await;
    let mut chance = SplitMix64::new(1);
    for round in 0..15 {
        let victim = if round % 2 == 0 { active_controller(&hosts).await } else { NODES[round % 3] };
        let before = fences(&hosts).await;
        NODES.into_iter().for_each(|other| hosts.router().cut(victim, other));
        sleep(SECOND / 2 + chance.duration_below(SECOND * 3 / 2)).await;
        hosts.router().heal();
        sleep(2 * SECOND).await;
        all_in_sync(&hosts).await;
        let after = fences(&hosts).await;
        let changed = NODES.into_iter().zip(before.into_iter().zip(after)).filter(|(_, (was, is))| was != is);
        assert!(
            changed.into_iter().all(|(id, _)| id == victim),
            "node {victim} was cut off: {before:?}, {after:?}"
        );
    }
}

#[tokio::test]
async fn without_a_quorum_leaders_serve_while_their_followers_confirm_them() {
    let Some(namespace) = Namespace::enter() else { return };
    let settings = format!("{SETTINGS}broker.session.timeout.ms=2000\n");
    let mut hosts = Hosts::start(namespace, &[4, 5, 6], &NODES, &settings).await.unwrap();
    let at = create_assigned(&hosts, "orders", &[&[1, 2, 3]]).await.remove(0);
    all_in_sync(&hosts).await;
    hosts.node(4).kill().unwrap();
    hosts.node(5).kill().unwrap();
    for id in NODES {
        logs(&mut hosts, id, "no controller answers").await;
    }
    for acks in [Acks::All, Acks::Leader] {
        let options = ProducerOptions { acks, ..ProducerOptions::default() };
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), "no quorum".into());
        Producer::new(hosts.client(), options).send(&at, record).await.unwrap().wait().await.unwrap();
    }
    assert_eq!(read_all(&hosts.client(), [at.clone()].into_iter()).await.unwrap()[&at].len(), 2);

    // Broker 3 might have been elected by controllers that broker 1 cannot reach.
    hosts.router().cut(1, 3);
    latest_offset_gets(&hosts, &at, ErrorCode::NotLeaderOrFollower).await;
    hosts.router().heal();
    latest_offset_gets(&hosts, &at, ErrorCode::None).await;

    // Now that happens.
    (4..=6).for_each(|controller| hosts.router().cut(1, controller));
    // One of the two may have been killed before it had any metadata, and then waits for all others.
    hosts.node(4).restart().unwrap();
    hosts.node(5).restart().unwrap();
    latest_offset_gets(&hosts, &at, ErrorCode::NotLeaderOrFollower).await;
}

/// Waits until broker 1 responds with `code` to the question for the end of the partition.
async fn latest_offset_gets(hosts: &Hosts, at: &TopicPartition, code: ErrorCode) {
    let partition =
        ListOffsetsPartition { partition_index: at.partition.0, timestamp: -1, ..Default::default() };
    let topic = ListOffsetsTopic { name: at.topic.to_string(), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let responds = wait_for("the response changes", 60 * SECOND, async || {
        let options = klamm_client::ClientOptions::default();
        let connection = klamm_client::Connection::open(hosts.endpoint(1), &options).await;
        let response = connection.map_err(|error| error.to_string())?.call(&request).await;
        let found = response.map_err(|error| error.to_string())?.topics[0].partitions[0].error_code;
        sleep(SECOND / 20).await;
        if found == code.code() { Ok(()) } else { Err(format!("{found}, not {code}")) }
    });
    responds.await.unwrap();
}

/// Cuts the link between the two nodes that are not the active controller, until clients go on and alarms show.
async fn cut_pair(hosts: &mut Hosts, load: &Load) {
    let active = active_controller(hosts).await;
    let one = active % 3 + 1;
    let other = (active + 1) % 3 + 1;
    hosts.router().cut(one, other);
    load.goes_on().await;
    logs(hosts, one, &format!("broker {other} cannot be reached from the leader")).await;
    let admin = Admin::new(hosts.client());
    admin.cluster().metadata(Some(&[])).await.unwrap();
    let alarms_are = async |codes: &[&str]| {
        let shown = wait_for("the alarms change", 60 * SECOND, async || {
            sleep(SECOND / 20).await;
            let alarms = klamm_client::BrokerAlarm::of_brokers(&admin, &[broker(one)])
                .await
                .remove(0)
                .1
                .map_err(|error| error.to_string())?;
            let named = alarms.iter().filter(|alarm| alarm.message.contains(&format!("broker {other}")));
            if named.map(|alarm| &alarm.code).eq(codes) { Ok(()) } else { Err(format!("{alarms:?}")) }
        });
        shown.await.unwrap();
    };
    alarms_are(&["peer-unreachable", "fetch-failing"]).await;
    hosts.router().heal();
    alarms_are(&[]).await;
    all_in_sync(hosts).await;
    logs(hosts, one, &format!("broker {other} has caught up")).await;
}

/// The times of the commits of a transactional producer for each coordinator.
struct Load([Arc<Mutex<Vec<Instant>>>; 3]);

impl Load {
    /// Waits until each producer has begun and committed a whole transaction, which writes through every leader.
    async fn goes_on(&self) {
        let now = Instant::now();
        let committed = wait_for("transactions are committed", 60 * SECOND, async || {
            let counts =
                self.0.each_ref().map(|commits| commits.lock().iter().filter(|at| **at > now).count());
            if counts.iter().all(|count| *count >= 2) { Ok(()) } else { Err(format!("{counts:?}")) }
        });
        committed.await.unwrap();
    }
}

/// Runs `faults` while plain and transactional producers write, checks the logs, and returns the longest stall.
async fn under_load(
    namespace: Namespace,
    timeouts: &str,
    faults: impl AsyncFnOnce(&mut Hosts, &Load),
) -> Duration {
    let mut hosts = start(namespace, timeouts).await;
    let client = hosts.client();
    let orders = create(&Admin::new(client.clone()), "orders", 6).await;
    let copies = create_assigned(&hosts, "copies", &[&[1, 2, 3], &[2, 3, 1], &[3, 1, 2]]).await;
    let load = Load(Default::default());
    let stop = CancellationToken::new();
    let producers = LocalSet::new();
    let mut running = Vec::new();
    for (id, commits) in NODES.into_iter().zip(&load.0) {
        let producer = Transactions::coordinated_by(&hosts.client(), broker(id)).await;
        running.push(producers.spawn_local(producer.run(copies.clone(), Arc::clone(commits), stop.clone())));
    }
    let writers = Writers::start(&client, &ProducerOptions::default(), &orders, SECOND / 20);
    let run = producers.run_until(async {
        load.goes_on().await;
        let begin = Instant::now();
        faults(&mut hosts, &load).await;
        load.goes_on().await;
        stop.cancel();
        for producer in running {
            producer.await.unwrap();
        }
        begin
    });
    let begin = run.await;
    let ledger = writers.stop().await;
    let verified = verify(&client, &ledger).await.unwrap();
    assert_eq!((verified.finding_count, verified.rejected, verified.unknown), (0, 0, 0), "{verified:?}");
    let commits: usize = load.0.iter().map(|commits| commits.lock().len()).sum();
    let readable = wait_for("each transaction is in each partition once", 60 * SECOND, async || {
        let logs = read_logs(&client, copies.iter().cloned(), Isolation::ReadCommitted).await.unwrap();
        let counts: BTreeSet<_> = logs.values().map(Vec::len).collect();
        if counts == [commits].into() { Ok(()) } else { Err(format!("{counts:?}, not {commits}")) }
    });
    readable.await.unwrap();
    let longest_gap = |times: Vec<Instant>| {
        times.windows(2).filter(|pair| pair[1] > begin).map(|pair| pair[1] - pair[0]).max().unwrap()
    };
    let acknowledged = |fate: &Fate| if let Fate::Acknowledged { at, .. } = fate { Some(*at) } else { None };
    let of_partitions =
        ledger.values().map(|fates| longest_gap(fates.iter().filter_map(acknowledged).collect()));
    let of_transactions = load.0.iter().map(|commits| longest_gap(commits.lock().clone()));
    let stalls = [of_partitions.max().unwrap(), of_transactions.max().unwrap()];
    println!("longest stall of a partition {:?}, of transactions {:?}", stalls[0], stalls[1]);
    stalls[0].max(stalls[1])
}

/// Three nodes, each with a partition of its own, whose leader epoch shows whether the node was fenced.
async fn start(namespace: Namespace, timeouts: &str) -> Hosts {
    let settings = format!("{SETTINGS}{timeouts}");
    let hosts = Hosts::start(namespace, &NODES, &NODES, &settings).await.unwrap();
    create_assigned(&hosts, "single", &[&[1], &[2], &[3]]).await;
    hosts
}

/// For each node, a number that is 0 at first and grows when the node is fenced.
async fn fences(hosts: &Hosts) -> [i32; 3] {
    let viewer = Viewer::open(hosts.endpoint(active_controller(hosts).await)).await.unwrap();
    let view = viewer.look().await.unwrap();
    [0, 1, 2].map(|partition| view.topics["single"].1[&partition].leader_epoch)
}

async fn create_assigned(hosts: &Hosts, name: &str, replicas: &[&[u16]]) -> Vec<TopicPartition> {
    let admin = Admin::new(hosts.client());
    let assignment = replicas.iter().map(|ids| ids.iter().copied().map(broker).collect()).collect();
    let created = admin.create_topics(&[NewTopic { assignment, ..NewTopic::named(name) }], false).await;
    created.unwrap().remove(0).1.unwrap();
    admin.wait_for_leaders(name).await.unwrap();
    let name = TopicName::new(name).unwrap();
    (0..)
        .take(replicas.len())
        .map(|partition| TopicPartition::new(name.clone(), PartitionId(partition)))
        .collect()
}

async fn active_controller(hosts: &Hosts) -> u16 {
    let admin = Admin::new(hosts.client());
    let found = wait_for("an active controller", 60 * SECOND, async || {
        let leader = admin.describe_quorum().await.map_err(|error| error.to_string())?.leader;
        leader.and_then(|id| u16::try_from(id.0).ok()).ok_or_else(|| "none".to_owned())
    });
    found.await.unwrap()
}

async fn all_in_sync(hosts: &Hosts) {
    let shown = wait_for("all nodes show all replicas in sync", 60 * SECOND, async || {
        for id in NODES {
            let view = Viewer::open(hosts.endpoint(id)).await?.look().await?;
            let mut partitions = view.topics.values().flat_map(|(_, partitions)| partitions.values());
            if view.topics.is_empty() || partitions.any(|it| it.isr_nodes.len() < it.replica_nodes.len()) {
                sleep(SECOND / 20).await;
                return Err(format!("node {id}: {view:?}"));
            }
        }
        Ok(())
    });
    shown.await.unwrap();
}

async fn logs(hosts: &mut Hosts, id: u16, text: &str) {
    let logged = wait_for(text, 60 * SECOND, async || {
        if hosts.node(id).log_end(usize::MAX).contains(text) { Ok(()) } else { Err("not logged".to_owned()) }
    });
    logged.await.unwrap();
}
