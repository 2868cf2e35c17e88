//! Copy jobs (consume, transform, produce, commit the offsets in the transaction) while leaders, coordinators and instances
//! are killed: one job for each protocol level, of three instances each.

mod quorum;

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::{
    Admin, ClientError, ConsumedRecord, Isolation, OffsetSpec, PartitionOffset, ProducerOptions,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::rounds::{self, Outage};
use klamm_tests::setup::bootstrap;
use klamm_tests::skip;
use klamm_tests::workload::{Writers, assert_nothing_lost, read_logs};
use klamm_types::{Offset, PartitionId, SplitMix64, TopicName, TopicPartition};
use tokio::time::sleep;

use super::checker::{CheckResult, Copied, Evidence, check};
use super::committed::{Committed, Follower};
use super::copier::{Copier, Instance, Job};
use super::{PATIENCE, create, three};

const SOURCE: &str = "orders";
pub(super) const PARTITIONS: i32 = 6;
const INSTANCES: usize = 3;
/// Between two records of a partition.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// A killed node starts again within this time.
const RETURN_MAX: Duration = Duration::from_millis(500);
/// Transactions that each job commits between two faults.
const STEP: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// `kill -9` of the node that leads a partition to which a job writes.
    Leader,
    /// `kill -9` of a node that coordinates transactions.
    TransactionCoordinator,
    /// `kill -9` of a node that coordinates groups.
    GroupCoordinator,
    /// `kill -9` of an instance of each job, which is started again at once. The jobs are independent, so they wait for
    /// their time-outs together.
    Instance,
    /// SIGSTOP of an instance of each job until the others have taken over, in the middle of whatever it was doing; then SIGCONT.
    Pause,
    /// All metadata logs are lost, and one node gets an older copy.
    QuorumRestore,
    /// All metadata logs are lost, and `klamm quorum recover` runs on one node.
    QuorumLoss,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_jobs_copy_each_record_once_whatever_is_killed() {
    let test = "copy_jobs_copy_each_record_once_whatever_is_killed";
    let Some(copiers) = skip::unless(test, Copier::both().await) else { return };
    let faults = [
        (Fault::Leader, 1),
        (Fault::TransactionCoordinator, 1),
        (Fault::GroupCoordinator, 1),
        (Fault::Instance, 1),
        (Fault::Pause, 1),
    ];
    assert_kept(&run(&three(), copiers, &faults).await);
}

/// Kills 30 nodes and 26 instances, and pauses 4 instances.
#[ignore = "takes three minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_jobs_copy_each_record_once_in_sixty_faults() {
    let test = "copy_jobs_copy_each_record_once_in_sixty_faults";
    let Some(copiers) = skip::unless(test, Copier::both().await) else { return };
    let faults = [
        (Fault::Leader, 10),
        (Fault::TransactionCoordinator, 10),
        (Fault::GroupCoordinator, 10),
        (Fault::Instance, 13),
        (Fault::Pause, 2),
    ];
    assert_kept(&run(&three(), copiers, &faults).await);
}

#[ignore = "takes two minutes"]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_jobs_copy_each_record_once_when_the_quorum_is_lost() {
    let test = "copy_jobs_copy_each_record_once_when_the_quorum_is_lost";
    let Some(copiers) = skip::unless(test, Copier::both().await) else { return };
    let faults =
        [(Fault::QuorumRestore, 2), (Fault::QuorumLoss, 2), (Fault::Leader, 1), (Fault::Instance, 1)];
    assert_kept(&run(&three(), copiers, &faults).await);
}

/// A checker that has never found anything proves little. With this bug the last stable offset ignores open transactions.
#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_checker_sees_records_of_aborted_transactions() {
    let test = "the_checker_sees_records_of_aborted_transactions";
    let Some([franz_go, _]) = skip::unless(test, Copier::both().await) else { return };
    let spec = ClusterSpec { nodes: 1, ..three() }
        .with("default.replication.factor", "1")
        .with("min.insync.replicas", "1")
        .with_mutant("open-transaction-is-stable");
    let results = run(&spec, [franz_go], &[]).await;
    let findings: String = results.iter().map(|(_, result)| result.findings.join("\n")).collect();
    // Each aborted transaction adds a copy, and only the first findings are listed.
    assert!((2..10).any(|count| findings.contains(&format!("was copied {count} times"))), "{findings}");
    assert!(results.iter().all(|(_, result)| result.read_finding_count > 0), "{results:#?}");
}

fn assert_kept(results: &[(&'static str, CheckResult)]) {
    for (name, result) in results {
        assert_eq!(result.finding_count, 0, "{name}: {result:#?}");
    }
}

fn partitions(topic: &str) -> Vec<TopicPartition> {
    let topic = TopicName::new(topic).unwrap();
    (0..PARTITIONS).map(|partition| TopicPartition::new(topic.clone(), PartitionId(partition))).collect()
}

/// A running job.
struct Running {
    job: Job,
    instances: Vec<Instance>,
    /// Reads what the job writes, while it does.
    follower: Option<Follower>,
}

impl Running {
    fn committed(&self) -> usize {
        self.job.outcomes.lock().values().filter(|committed| **committed).count()
    }
}

struct Campaign {
    cluster: Cluster,
    admin: Admin,
    jobs: Vec<Running>,
    chance: SplitMix64,
}

/// Runs the jobs under these faults, in random order, and checks their results.
async fn run(
    spec: &ClusterSpec,
    copiers: impl IntoIterator<Item = Copier>,
    counts: &[(Fault, usize)],
) -> Vec<(&'static str, CheckResult)> {
    let cluster = Cluster::start(spec).await.unwrap();
    create(&cluster, &[SOURCE], PARTITIONS, spec.nodes).await;
    let mut jobs = Vec::new();
    for copier in copiers {
        let job = Job {
            copier,
            bootstrap: bootstrap(&cluster),
            source: SOURCE.to_owned(),
            directory: cluster.path().to_owned(),
            outcomes: Default::default(),
            reads: Default::default(),
        };
        create(&cluster, &[&job.target()], PARTITIONS, spec.nodes).await;
        let instances = (0..INSTANCES).map(|number| Instance::start(&job, number)).collect();
        let follower = Some(Follower::start(Committed::of(&cluster, &job.target(), PARTITIONS)));
        jobs.push(Running { job, instances, follower });
    }
    let client = cluster.client();
    let writers = Writers::start(&client, &ProducerOptions::default(), &partitions(SOURCE), WRITE_PAUSE);
    let mut chance = SplitMix64::new(rounds::seed());
    let faults = rounds::shuffled(counts.iter().copied(), &mut chance);
    let mut campaign = Campaign { admin: cluster.admin(), cluster, jobs, chance };
    campaign.all_partitions_go_on().await;
    rounds::run(&faults, async |_, fault| campaign.strike(fault).await).await;
    campaign.all_partitions_go_on().await;
    assert_nothing_lost(&client, &writers.stop().await).await;
    campaign.finish().await
}

impl Campaign {
    async fn strike(&mut self, fault: Fault) {
        let job = self.chance.index(self.jobs.len());
        let numbers: Vec<_> = self.jobs.iter().map(|_| self.chance.index(INSTANCES)).collect();
        let topic = match fault {
            Fault::Leader => self.jobs[job].job.target(),
            Fault::TransactionCoordinator => "__transaction_state".to_owned(),
            Fault::GroupCoordinator => "__consumer_offsets".to_owned(),
            Fault::QuorumRestore | Fault::QuorumLoss => return self.lose_quorum(fault).await,
            Fault::Instance => {
                for (job, number) in self.jobs.iter_mut().zip(numbers) {
                    job.instances[number].replace().await;
                }
                return self.jobs_go_on().await;
            }
            Fault::Pause => {
                for (job, number) in self.jobs.iter().zip(&numbers) {
                    job.instances[*number].pause();
                }
                self.all_partitions_go_on().await;
                for (job, number) in self.jobs.iter().zip(&numbers) {
                    job.instances[*number].resume();
                }
                return self.jobs_go_on().await;
            }
        };
        let victim = self.leader_in(&topic).await;
        let absence = self.chance.duration_below(RETURN_MAX);
        Outage::Kill.during(&mut self.cluster, victim, async { sleep(absence).await }).await.unwrap();
        self.jobs_go_on().await;
    }

    /// The leader of any partition of a topic.
    async fn leader_in(&mut self, topic: &str) -> u16 {
        let view = self.cluster.admin().wait_for_leaders(topic).await.unwrap();
        let leaders: Vec<_> = view.partitions.iter().filter_map(|partition| partition.leader).collect();
        u16::try_from(leaders[self.chance.index(leaders.len())].0).unwrap()
    }

    /// Starts instances again that have ended by themselves, as a supervisor would.
    async fn revive(&mut self) {
        for instance in self.jobs.iter_mut().flat_map(|job| &mut job.instances) {
            if instance.has_ended() {
                instance.replace().await;
            }
        }
    }

    /// Waits until each job has committed a few more transactions.
    async fn jobs_go_on(&mut self) {
        let before: Vec<usize> = self.jobs.iter().map(Running::committed).collect();
        let gone_on = wait_for("all jobs go on", PATIENCE, async || {
            self.revive().await;
            let now: Vec<usize> = self.jobs.iter().map(Running::committed).collect();
            let is_done = before.iter().zip(&now).all(|(before, now)| *now >= before + STEP);
            if is_done { Ok(()) } else { Err(format!("{before:?}, then {now:?}")) }
        });
        gone_on.await.unwrap();
    }

    /// Waits until each job has got on in each partition: the partitions of an instance that is gone have another.
    async fn all_partitions_go_on(&mut self) {
        let mut before = Vec::new();
        for job in 0..self.jobs.len() {
            before.push(self.offsets(job).await.unwrap_or_default());
        }
        let gone_on = wait_for("all jobs go on in all partitions", PATIENCE, async || {
            self.revive().await;
            for (job, before) in before.iter().enumerate() {
                let now = self.offsets(job).await?;
                let has_risen = |partition| now.get(&partition) > before.get(&partition);
                if !(0..PARTITIONS).all(has_risen) {
                    return Err(format!("{}: {before:?}, then {now:?}", self.jobs[job].job.copier.name()));
                }
            }
            Ok(())
        });
        gone_on.await.unwrap();
    }

    /// The offsets that a job's group has committed.
    async fn offsets(&self, job: usize) -> Result<BTreeMap<i32, i64>, String> {
        let offsets = self.admin.committed_offsets(&self.jobs[job].job.group()).await;
        let offsets = offsets.map_err(|error| error.to_string())?;
        Ok(offsets.into_iter().map(|(at, committed)| (at.partition.0, committed.offset.0)).collect())
    }

    /// Lets the jobs copy the remaining records, stops them, and checks the results.
    async fn finish(mut self) -> Vec<(&'static str, CheckResult)> {
        let client = self.cluster.client();
        let source = read_logs(&client, partitions(SOURCE).into_iter(), Isolation::ReadCommitted).await;
        let values = |log: Vec<ConsumedRecord>| {
            log.into_iter().map(|record| record.value.unwrap_or_default().to_vec()).collect::<Vec<_>>()
        };
        let source: BTreeMap<i32, Vec<_>> =
            source.unwrap().into_iter().map(|(at, log)| (at.partition.0, values(log))).collect();
        let ends: BTreeMap<i32, i64> =
            source.iter().map(|(partition, log)| (*partition, i64::try_from(log.len()).unwrap())).collect();
        let copied = wait_for("everything is copied", PATIENCE, async || {
            self.revive().await;
            for job in 0..self.jobs.len() {
                let now = self.offsets(job).await?;
                if now != ends {
                    return Err(format!("{}: {now:?} of {ends:?}", self.jobs[job].job.copier.name()));
                }
            }
            Ok(())
        });
        copied.await.unwrap();

        let mut results = Vec::new();
        for number in 0..self.jobs.len() {
            let offsets = self.offsets(number).await.unwrap();
            let Running { job, instances, follower } = &mut self.jobs[number];
            for instance in instances.drain(..) {
                instance.stop().await;
            }
            let ends = ends_once_decided(&client, partitions(&job.target())).await;
            let followed = follower.take().unwrap().read_to(ends).await;
            let read =
                read_logs(&client, partitions(&job.target()).into_iter(), Isolation::ReadCommitted).await;
            let read: Vec<_> = read.unwrap().into_values().flatten().collect();
            let outcomes = std::mem::take(&mut *job.outcomes.lock());
            let (name, count) = (job.copier.name(), outcomes.len());
            println!("{name}: {count} transactions, {} committed records", read.len());
            let reads = std::mem::take(&mut *job.reads.lock());
            assert!(reads.values().any(|all| !all.is_empty()), "{name}: no transaction has read the target");
            let mut evidence =
                Evidence { source: source.clone(), target: copies(read), outcomes, offsets, reads };
            results.push((name, check(&evidence)));
            evidence.target = copies(followed);
            results.push((name, check(&evidence)));
        }
        results
    }
}

/// The ends of all partitions, once no transaction is open in them any more.
pub(super) async fn ends_once_decided(
    client: &klamm_client::Cluster,
    partitions: Vec<TopicPartition>,
) -> BTreeMap<TopicPartition, Offset> {
    let queries: Vec<_> = partitions.into_iter().map(|at| (at, OffsetSpec::Latest)).collect();
    let ended = wait_for("all transactions have ended", PATIENCE, async || {
        let stable = client.offsets(&queries, Isolation::ReadCommitted).await;
        let all = client.offsets(&queries, Isolation::ReadUncommitted).await;
        let mut ends = BTreeMap::new();
        for ((at, stable), all) in stable.into_iter().zip(all.into_values()) {
            let offset = |found: Result<PartitionOffset, ClientError>| match found {
                Ok(found) => Ok(found.offset.unwrap_or(Offset::ZERO)),
                Err(error) => Err(error.to_string()),
            };
            let (stable, end) = (offset(stable)?, offset(all)?);
            if stable != end {
                return Err(format!("{at}: stable up to {stable} of {end}"));
            }
            ends.insert(at, end);
        }
        Ok(ends)
    });
    ended.await.unwrap()
}

/// The records of each partition, in order.
fn copies(records: Vec<ConsumedRecord>) -> BTreeMap<i32, Vec<Copied>> {
    let mut partitions: BTreeMap<i32, Vec<Copied>> = BTreeMap::new();
    for record in records {
        let key = String::from_utf8(record.key.unwrap_or_default().to_vec()).unwrap();
        let copied = Copied { key, value: record.value.unwrap_or_default().to_vec() };
        partitions.entry(record.partition.partition.0).or_default().push(copied);
    }
    partitions
}
