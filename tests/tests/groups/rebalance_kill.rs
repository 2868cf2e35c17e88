//! Kills coordinators while their groups rebalance and commit: partitions keep or regain an owner, never have two, and no
//! acknowledged offset decreases.

use std::sync::Arc;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::distribution::Distribution;
use klamm_tests::light_group::{LightGroup, Protocol, Running, View, leave_all};
use klamm_types::BrokerId;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::coordinator_kill::find;
use super::{create, three};

const GROUPS: usize = 4;
const PARTITIONS: usize = 12;
/// Members that stay; one more comes and goes.
const MEMBERS: usize = 3;
const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn groups_survive_their_coordinators_in_rebalances() {
    println!("{}", run(3, 30_000).await);
}

/// The long form. Its sessions are short, because a new coordinator waits for that of a classic member that had just left.
#[ignore = "takes minutes"]
#[tokio::test(flavor = "multi_thread")]
async fn twenty_coordinators_are_killed_in_rebalances() {
    println!("{}", run(20, 6_000).await);
}

/// Returns how long groups took to share their partitions after a kill.
async fn run(kills: usize, session_ms: i32) -> String {
    let spec = three()
        .with("group.initial.rebalance.delay.ms", "0")
        .with("group.consumer.assignment.interval.ms", "0")
        .with("group.consumer.min.heartbeat.interval.ms", "300")
        .with("group.consumer.heartbeat.interval.ms", "300");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    create(&cluster, "orders", i32::try_from(PARTITIONS).unwrap(), 3).await;
    let client = cluster.client();
    let mut groups = Vec::new();
    for number in 0..GROUPS {
        let protocol = if number % 2 == 0 { Protocol::Classic } else { Protocol::Consumer };
        let id = format!("{protocol:?}-{number}");
        let group = LightGroup::new(cluster.client(), id, "orders", protocol).await.unwrap();
        let heartbeat = Duration::from_millis(300);
        groups.push(Arc::new(LightGroup { heartbeat, session_ms, commits: true, ..group }));
    }
    let members: Vec<Vec<Running>> =
        groups.iter().map(|group| (0..MEMBERS).map(|number| group.join(number)).collect()).collect();

    let mut regained = Distribution::default();
    for kill in 0..kills {
        let group = &groups[kill % groups.len()];
        let victim =
            wait_for("the coordinator", PATIENCE, async || find(&client, &group.id).await).await.unwrap();
        let churns: Vec<_> = groups.iter().map(|group| Churn::start(group.clone(), kill)).collect();
        // The kill comes at another moment of the rebalance each time.
        group
            .view
            .subscribe()
            .wait_for(|view| view.owners.len() < PARTITIONS || kill % 3 == 0)
            .await
            .unwrap();
        tokio::time::sleep(Duration::from_millis(kill as u64 * 37 % 500)).await;
        let begun = Instant::now();
        cluster.node(node(victim)).kill().unwrap();
        for churn in churns {
            churn.end().await;
        }
        for group in &groups {
            group.shared(PARTITIONS, MEMBERS).await.unwrap();
        }
        for group in &groups {
            assert_right(group);
        }
        regained.add(begun.elapsed());
        cluster.node(node(victim)).restart().unwrap();
        cluster.wait_ready().await.unwrap();
        // With one more replica missing, no group could go on after the next kill.
        super::offsets::until_in_sync(&cluster.admin()).await;
    }
    for (group, members) in groups.iter().zip(members) {
        let commits = group.view.borrow().commits;
        group.view.subscribe().wait_for(|view| view.commits > commits).await.unwrap();
        leave_all(members).await;
        assert_right(group);
    }
    let sum =
        |count: fn(&View) -> usize| groups.iter().map(|group| count(&group.view.borrow())).sum::<usize>();
    let (commits, checks) = (sum(|view| view.commits), sum(|view| view.checks));
    format!(
        "{commits} commits, {checks} checks of offsets; time from the kill of a coordinator until all groups share their \
         partitions again: {regained}"
    )
}

/// No partition had two owners, and no acknowledged offset has decreased.
fn assert_right(group: &LightGroup) {
    let faults = group.view.borrow().faults.clone();
    assert!(faults.is_empty(), "{}: {faults:#?}", group.id);
}

fn node(id: BrokerId) -> u16 {
    u16::try_from(id.0).unwrap()
}

/// A member that joins and leaves until it is ended, so that its group always rebalances.
struct Churn {
    stop: oneshot::Sender<()>,
    task: tokio::task::JoinHandle<()>,
}

impl Churn {
    fn start(group: Arc<LightGroup>, round: usize) -> Self {
        let (stop, mut stopped) = oneshot::channel();
        let task = tokio::spawn(async move {
            let mut number = MEMBERS + 1_000 * round;
            while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                let member = group.join(number);
                // It leaves once it has partitions, or when the coordinator has been dead for a while.
                let has_some = |view: &View| view.owners.values().any(|owner| *owner == number);
                drop(
                    tokio::time::timeout(Duration::from_secs(2), group.view.subscribe().wait_for(has_some))
                        .await,
                );
                member.leave().await;
                number += 1;
            }
        });
        Self { stop, task }
    }

    async fn end(self) {
        // A task that has panicked reports that below.
        let _ = self.stop.send(());
        self.task.await.unwrap();
    }
}
