//! A share group works through a queue while leaders, coordinators and members are killed and paused. Afterwards every
//! record is accepted or dead-lettered, and none was delivered after a confirmed accept or before it was due.

mod history;
mod load;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_client::{ConfigOperation, ConfigResource, Consumer, ConsumerOptions, Position};
use klamm_protocol::messages::DescribeShareGroupOffsetsRequest;
use klamm_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::distribution::Distribution;
use klamm_tests::rounds::{self, Outage};
use klamm_tests::setup;
use klamm_types::{BrokerId, Offset, PartitionId, SplitMix64, TopicId, TopicName, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::history::{BACKOFF_MS, DELIVERY_LIMIT, History, LOCK_MS};
use self::load::{Observed, Worker};
use crate::queues::dead_letters::{create_topic, read_dated_letters};
use crate::queues::session::{GROUP_KEY, SHARE_KEY, find_coordinator};
use crate::queues::{PATIENCE, nodes};

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const LETTERS: &str = "dlq.jobs";
const STATE_TOPIC: &str = "__share_group_state";
const PARTITIONS: i32 = 3;
const MEMBERS: u64 = 7;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Role {
    Leader,
    ShareCoordinator,
    GroupCoordinator,
    LeaderOfLetters,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Fault {
    Node(Outage, Role),
    /// Nothing passes between the two nodes that are not the active controller.
    CutLink,
    KillMember,
    PauseMember,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_is_lost_when_a_leader_a_coordinator_and_a_member_are_killed() {
    run(&[
        Fault::KillMember,
        Fault::Node(Outage::Kill, Role::Leader),
        Fault::Node(Outage::Kill, Role::ShareCoordinator),
    ])
    .await;
}

#[ignore = "takes minutes"]
#[tokio::test(flavor = "multi_thread")]
async fn thirty_faults() {
    run(&shuffled_faults(2)).await;
}

/// Returns fifteen faults, each as many `times`.
fn shuffled_faults(times: usize) -> Vec<Fault> {
    let counts = [
        (Fault::Node(Outage::Kill, Role::Leader), 3),
        (Fault::Node(Outage::Kill, Role::ShareCoordinator), 2),
        (Fault::Node(Outage::Kill, Role::GroupCoordinator), 1),
        (Fault::Node(Outage::Kill, Role::LeaderOfLetters), 1),
        (Fault::Node(Outage::Pause, Role::Leader), 2),
        (Fault::Node(Outage::Pause, Role::ShareCoordinator), 2),
        (Fault::Node(Outage::Pause, Role::GroupCoordinator), 1),
        (Fault::CutLink, 1),
        (Fault::KillMember, 1),
        (Fault::PauseMember, 1),
    ];
    let counts = counts.map(|(fault, count)| (fault, count * times));
    rounds::shuffled(counts, &mut SplitMix64::new(rounds::seed()))
}

async fn run(faults: &[Fault]) {
    let cluster = start(faults).await;
    let observed = Arc::new(Observed::default());
    let stop = CancellationToken::new();
    let mut producers = JoinSet::new();
    for index in 0..PARTITIONS {
        producers.spawn(load::produce(cluster.client(), index, observed.clone(), stop.clone()));
    }
    let aborting = load::abort_transactions(cluster.client(), stop.clone());
    let mut workers = JoinSet::new();
    for seed in 0..MEMBERS {
        workers.spawn(Worker::new(cluster.client(), observed.clone(), seed).run());
    }
    let mut campaign = Campaign { cluster, observed, random: SplitMix64::new(1) };
    let mut stalls: BTreeMap<Fault, Distribution> = BTreeMap::new();
    let injecting = async {
        campaign.observed.until_progress().await;
        let round = async |_, fault| {
            stalls.entry(fault).or_default().add(campaign.inject(fault).await);
            assert!(
                producers.try_join_next().is_none() && workers.try_join_next().is_none(),
                "a client has failed"
            );
        };
        rounds::run(faults, round).await;
        stop.cancel();
    };
    tokio::join!(Box::pin(aborting), Box::pin(injecting));
    producers.join_all().await;
    campaign.until_drained().await;
    campaign.until_pruned().await;

    let letters = read_dated_letters(&campaign.cluster.client(), LETTERS).await;
    // A fetch stays unseen until its deliveries are in the history, so this order misses none.
    let unseen: Vec<_> = campaign.observed.unseen.lock().values().cloned().collect();
    let mut history = campaign.observed.history.lock().clone();
    for (written, letter) in letters {
        assert_eq!((&*letter.topic, &*letter.group), (TOPIC, GROUP));
        history.entry(letter.place).or_default().add_letter(letter, written, &unseen);
    }
    for (fault, stalls) in stalls {
        println!("{fault:?}: until each partition has a new accept: {stalls}");
    }
    check(&history);
}

fn check(history: &History) {
    let broken = history
        .iter()
        .filter_map(|(place, trace)| Some(format!("{place:?}: {}: {trace:?}", trace.check().err()?)));
    let broken: Vec<_> = broken.collect();
    assert!(
        broken.is_empty(),
        "{} records break a rule:\n{}",
        broken.len(),
        broken[..broken.len().min(10)].join("\n")
    );
    let count =
        |is_counted: fn(&history::Trace) -> bool| history.values().filter(|trace| is_counted(trace)).count();
    let delayed = count(|trace| trace.produced.as_ref().is_some_and(|produced| produced.due.is_some()));
    let redelivered = count(|trace| trace.deliveries.len() > 1);
    let dead = count(|trace| !trace.letters.is_empty());
    let doubled = count(|trace| trace.letters.len() > 1);
    println!(
        "{} records: {delayed} with a due time, {redelivered} delivered again, {dead} with a dead letter, {doubled} with several",
        history.len()
    );
    assert!(delayed > 0 && redelivered > 0 && dead > 0);
}

/// Three nodes with short locks, frequent snapshots and frequent pruning.
async fn start(faults: &[Fault]) -> Cluster {
    let mut spec = ClusterSpec { has_network: faults.contains(&Fault::CutLink), ..nodes(3) };
    if !faults.iter().any(|fault| matches!(fault, Fault::Node(Outage::Pause, _) | Fault::CutLink)) {
        spec = spec.with_long_timeouts();
    }
    for (name, value) in [
        ("klamm.leader.rebalance.settle.ms", "1000"),
        ("transaction.state.log.num.partitions", "1"),
        ("share.coordinator.snapshot.update.records.per.snapshot", "20"),
        ("share.coordinator.cold.partition.snapshot.interval.ms", "500"),
        ("share.coordinator.state.topic.prune.interval.ms", "500"),
        ("group.share.min.heartbeat.interval.ms", "500"),
        ("group.share.heartbeat.interval.ms", "500"),
        ("group.share.min.session.timeout.ms", "15000"),
        ("group.share.session.timeout.ms", "15000"),
        ("group.share.min.record.lock.duration.ms", "1000"),
    ] {
        spec = spec.with(name, value);
    }
    let cluster = Cluster::start(&spec).await.unwrap();
    let admin = cluster.admin();
    let settings = [
        ("share.auto.offset.reset", "earliest".to_owned()),
        ("share.isolation.level", "read_committed".to_owned()),
        ("share.record.lock.duration.ms", LOCK_MS.to_string()),
        ("share.delivery.count.limit", DELIVERY_LIMIT.to_string()),
        ("klamm.share.retry.backoff.ms", BACKOFF_MS.to_string()),
        ("klamm.share.delivery.delay.max.ms", "60000".to_owned()),
        ("errors.deadletterqueue.topic.name", LETTERS.to_owned()),
        ("errors.deadletterqueue.copy.record.enable", "true".to_owned()),
    ];
    let changes = settings.map(|(name, value)| (name.to_owned(), ConfigOperation::Set(value)));
    admin.alter_configs(&ConfigResource::Group(GROUP.to_owned()), &changes).await.unwrap();
    // A broker that knows the topic has also applied the settings.
    create_topic(&admin, LETTERS, 2, &[("errors.deadletterqueue.group.enable", "true")]).await;
    create_topic(&admin, TOPIC, PARTITIONS, &[]).await;
    cluster
}

impl Observed {
    /// Waits until each partition has a confirmed accept of a record that is fetched from now on.
    async fn until_progress(&self) -> Duration {
        let start = Instant::now();
        let since = setup::now().0;
        let progress = wait_for("an accept in each partition", PATIENCE, async || {
            let progress = self.progress.lock();
            let stalled = (0..PARTITIONS).find(|index| progress.get(index).is_none_or(|last| *last <= since));
            stalled.map_or(Ok(()), |index| Err(format!("partition {index} has none")))
        });
        progress.await.unwrap();
        start.elapsed()
    }
}

struct Campaign {
    cluster: Cluster,
    observed: Arc<Observed>,
    random: SplitMix64,
}

impl Campaign {
    /// Keeps up the fault until each partition has a new accept, and returns how long that took. Then it heals.
    async fn inject(&mut self, fault: Fault) -> Duration {
        let stall = match fault {
            Fault::Node(outage, role) => {
                let node = self.node_with(role).await;
                outage.during(&mut self.cluster, node, self.observed.until_progress()).await.unwrap()
            }
            Fault::CutLink => {
                let controller = self.cluster.active_controller().await.unwrap();
                let others: Vec<_> = self.cluster.ids().filter(|id| *id != controller).collect();
                self.cluster.network().cut(others[0], others[1]);
                self.cluster.network().cut(others[1], others[0]);
                let stall = self.observed.until_progress().await;
                self.cluster.network().heal();
                stall
            }
            Fault::KillMember => self.strike_member(&self.observed.kills_member).await,
            Fault::PauseMember => self.strike_member(&self.observed.pauses_member).await,
        };
        self.cluster.wait_ready().await.unwrap();
        setup::until_all_in_sync(&self.cluster).await;
        self.observed.until_progress().await;
        stall
    }

    async fn strike_member(&self, order: &AtomicBool) -> Duration {
        order.store(true, Ordering::Relaxed);
        let is_taken =
            async || if order.load(Ordering::Relaxed) { Err("none has records".to_owned()) } else { Ok(()) };
        wait_for("the fault of a member", PATIENCE, is_taken).await.unwrap();
        self.observed.until_progress().await
    }

    /// The node that has `role` for a random partition.
    async fn node_with(&mut self, role: Role) -> u16 {
        let index = self.random.index(usize::try_from(PARTITIONS).unwrap());
        let admin = self.cluster.admin();
        let found = wait_for("the node for the fault", PATIENCE, async || {
            let name = if role == Role::LeaderOfLetters { LETTERS } else { TOPIC };
            let topic = admin.wait_for_leaders(name).await.map_err(|error| error.to_string())?;
            let share_key = format!("{GROUP}:{}:{index}", TopicId::from(topic.topic_id));
            match role {
                Role::Leader | Role::LeaderOfLetters => topic.partitions[index % topic.partitions.len()]
                    .leader
                    .ok_or_else(|| "no leader".to_owned()),
                Role::ShareCoordinator => find_coordinator(admin.cluster(), SHARE_KEY, &share_key).await,
                Role::GroupCoordinator => find_coordinator(admin.cluster(), GROUP_KEY, GROUP).await,
            }
        });
        let BrokerId(id) = found.await.unwrap();
        u16::try_from(id).unwrap()
    }

    /// Waits until the stored start offsets have passed all records, and the group has no lag.
    async fn until_drained(&self) {
        let client = self.cluster.client();
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.to_owned(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
        let drained = wait_for("the end of the queue", PATIENCE, async || {
            let coordinator = find_coordinator(&client, GROUP_KEY, GROUP).await?;
            let connection = client.broker(coordinator).await.map_err(|error| error.to_string())?;
            let response = connection.call(&request).await.map_err(|error| error.to_string())?;
            let partitions = response.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
            let history = self.observed.history.lock();
            let finished = partitions.filter(|found| {
                let index = found.partition_index;
                found.lag == 0 && history.range((index, found.start_offset)..(index + 1, 0)).next().is_none()
            });
            if finished.count() == usize::try_from(PARTITIONS).unwrap() {
                Ok(())
            } else {
                Err(format!("{response:?}"))
            }
        });
        drained.await.unwrap();
    }

    async fn until_pruned(&self) {
        let mut consumer = Consumer::new(&self.cluster.client(), ConsumerOptions::default());
        let partitions = [0, 1, 2]
            .map(|index| TopicPartition::new(TopicName::new(STATE_TOPIC).unwrap(), PartitionId(index)));
        let pruned = wait_for("the pruning of the state", PATIENCE, async || {
            for at in &partitions {
                consumer.assign(at.clone(), Position::Beginning);
            }
            consumer.poll(Duration::from_millis(100)).await.map_err(|error| error.to_string())?;
            let starts = partitions.each_ref().map(|at| consumer.log_start(at));
            if starts.iter().any(|start| *start > Some(Offset::ZERO)) {
                Ok(())
            } else {
                Err(format!("{starts:?}"))
            }
        });
        pruned.await.unwrap();
    }
}
