//! One run: programs side by side on a new cluster of Klamm or of Apache Kafka, while its nodes fail one by one.

use std::fs;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use klamm_client::{Admin, ClientOptions, Cluster as Connections, NodeAddress};
use klamm_tests::cluster::{Cluster, ClusterSpec, HarnessError, wait_for};
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::rounds::Outage;
use klamm_tests::tools::Jars;
use klamm_types::SplitMix64;
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use crate::twins::application::{Application, PATIENCE};
use crate::twins::driver::{Driver, Installed};
use crate::twins::ledger::Harms;
use crate::twins::program::{Client, Program};

/// How long the next act waits for the slowest program. One that needs the failed node falls behind, and catches up later.
const ACT_TIME_MAX: Duration = Duration::from_secs(3);
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The settings of both systems: small internal topics and short timers.
const SETTINGS: [(&str, &str); 16] = [
    ("auto.create.topics.enable", "false"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.state.log.num.partitions", "3"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
    ("broker.session.timeout.ms", "3000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("controller.quorum.election.timeout.ms", "2000"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "1000"),
    ("group.consumer.min.heartbeat.interval.ms", "1000"),
    ("group.consumer.session.timeout.ms", "10000"),
    ("group.consumer.min.session.timeout.ms", "10000"),
    ("log.index.size.max.bytes", "65536"),
    ("log.cleaner.dedupe.buffer.size", "4194304"),
    ("replica.lag.time.max.ms", "10000"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum System {
    Klamm,
    Kafka,
}

/// Runs the programs of `seeds`, among which a seed may be repeated, with the faults of `round`. Returns the harms of
/// each, and leaves the traces and all logs in `directory`.
pub(crate) async fn run(
    installed: &Installed,
    system: System,
    round: u64,
    seeds: &[u64],
    directory: &Path,
) -> Vec<Harms> {
    fs::create_dir_all(directory).unwrap();
    let start = Instant::now();
    let mut nodes = Nodes::start(system, &installed.jars).await.unwrap();
    let addresses = nodes.bootstrap();
    let bootstrap = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let programs = async {
        let drivers =
            Client::ALL.map(|client| Rc::new(Driver::start(installed, client, &bootstrap, directory)));
        let begun = watch::Sender::new(0);
        let mut progress = Vec::new();
        let mut running = Vec::new();
        for (index, seed) in seeds.iter().enumerate() {
            // A request to a paused node is not given up. It could delete a topic that has been created again since.
            let options = ClientOptions { request_timeout: PATIENCE, ..ClientOptions::default() };
            let admin = Admin::new(Connections::new(addresses.clone(), options));
            let name = format!("seed{seed}-{index}");
            let driver = Rc::clone(&drivers[Client::of(*seed) as usize]);
            let application = Application::new(name.clone(), Program::of(*seed), driver, admin);
            let done = watch::Sender::new(0);
            progress.push(done.subscribe());
            running.push((name, spawn_local(application.run(begun.subscribe(), done))));
        }
        let faults = conduct(&mut nodes, round, &begun, &mut progress).await.unwrap();
        fs::write(directory.join("faults"), faults).unwrap();
        let mut all = Vec::new();
        for (name, program) in running {
            let (harms, trace) = program.await.unwrap();
            fs::write(directory.join(name), format!("{trace}{harms:#?}\n")).unwrap();
            all.push(harms);
        }
        all
    };
    let harms = LocalSet::new().run_until(Box::pin(programs)).await;
    for id in 1..=3 {
        fs::copy(nodes.path().join(format!("node{id}/log")), directory.join(format!("node{id}.log")))
            .unwrap();
    }
    eprintln!("round {round}: {} programs on {system:?} in {:.0?}", seeds.len(), start.elapsed());
    harms
}

/// Lets the programs begin their acts, and makes the faults between them. Returns the times of the faults.
async fn conduct(
    nodes: &mut Nodes,
    round: u64,
    begun: &watch::Sender<usize>,
    progress: &mut [watch::Receiver<usize>],
) -> Result<String, HarnessError> {
    let begin_act = || begun.send_modify(|begun| *begun += 1);
    let mut finish_act = async |limit| {
        let acts = *begun.borrow();
        let all = async {
            for done in &mut *progress {
                // A program that hangs has ended.
                drop(done.wait_for(|done| *done >= acts).await);
            }
        };
        timeout(limit, all).await.unwrap_or_default();
    };
    let start = Instant::now();
    let mut times = String::new();
    let mut random = SplitMix64::new(round);
    begin_act();
    finish_act(PATIENCE).await;
    for outage in random.shuffled(vec![Outage::Kill, Outage::Stop, Outage::Pause]) {
        let victim = 1 + random.below(3) as u16;
        begin_act();
        sleep(random.duration_below(Duration::from_millis(300))).await;
        times += &format!("{:.3?} {outage:?} of node {victim}\n", start.elapsed());
        nodes.fail(outage, victim).await?;
        finish_act(ACT_TIME_MAX).await;
        begin_act();
        finish_act(ACT_TIME_MAX).await;
        times += &format!("{:.3?} its return\n", start.elapsed());
        nodes.restore(outage, victim).await?;
        begin_act();
        finish_act(ACT_TIME_MAX).await;
        nodes.until_in_sync().await?;
    }
    begin_act();
    Ok(times + &format!("{:.3?} the end\n", start.elapsed()))
}

pub(crate) enum Nodes {
    Klamm(Cluster),
    Kafka(Kafka),
}

impl Nodes {
    pub(crate) async fn start(system: System, jars: &Jars) -> Result<Self, HarnessError> {
        let settings = SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        Ok(match system {
            System::Klamm => {
                let spec = ClusterSpec { settings, ..ClusterSpec::default() };
                Self::Klamm(Cluster::start(&spec).await?)
            }
            System::Kafka => {
                let mut spec = KafkaSpec { settings, ..KafkaSpec::light(3) };
                // Each run starts eight Java machines, and verifying their classes is a good part of that.
                spec.machine_options.extend(
                    ["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"].map(str::to_owned),
                );
                Self::Kafka(Kafka::start(jars, &spec).await?)
            }
        })
    }

    pub(crate) fn bootstrap(&self) -> Vec<NodeAddress> {
        match self {
            Self::Klamm(cluster) => cluster.bootstrap(),
            Self::Kafka(kafka) => kafka.bootstrap(),
        }
    }

    fn path(&self) -> &Path {
        match self {
            Self::Klamm(cluster) => cluster.path(),
            Self::Kafka(kafka) => kafka.path(),
        }
    }

    async fn fail(&mut self, outage: Outage, id: u16) -> Result<(), HarnessError> {
        match (self, outage) {
            (Self::Klamm(cluster), Outage::Stop) => cluster.node(id).terminate(RECOVERY_TIME_MAX).await,
            (Self::Klamm(cluster), Outage::Pause) => cluster.node(id).pause(),
            (Self::Klamm(cluster), _) => cluster.node(id).kill(),
            (Self::Kafka(kafka), Outage::Stop) => kafka.terminate(&[id], RECOVERY_TIME_MAX).await,
            (Self::Kafka(kafka), Outage::Pause) => kafka.pause(id),
            (Self::Kafka(kafka), _) => kafka.kill(id),
        }
    }

    /// Brings a node back, and waits until it serves.
    async fn restore(&mut self, outage: Outage, id: u16) -> Result<(), HarnessError> {
        match (&mut *self, outage) {
            (Self::Klamm(cluster), Outage::Pause) => cluster.node(id).resume(),
            (Self::Klamm(cluster), _) => cluster.node(id).restart(),
            (Self::Kafka(kafka), Outage::Pause) => kafka.resume(id),
            (Self::Kafka(kafka), _) => kafka.restart(id),
        }?;
        // The usual wait gives a node one second to answer, which is too little under this load.
        let address = self.bootstrap().remove(usize::from(id) - 1);
        let admin = Admin::new(Connections::new(vec![address], ClientOptions::default()));
        wait_for("all nodes serve", RECOVERY_TIME_MAX, async || {
            sleep(POLL_INTERVAL).await;
            let brokers = admin.describe_cluster().await.map_err(|error| error.to_string())?.brokers;
            let serving = brokers.iter().filter(|broker| !broker.is_fenced).count();
            if serving == 3 { Ok(()) } else { Err(format!("{brokers:?}")) }
        })
        .await
    }

    async fn until_in_sync(&self) -> Result<(), HarnessError> {
        let client = Connections::new(self.bootstrap(), ClientOptions::default());
        wait_for("all replicas are in sync", RECOVERY_TIME_MAX, async || {
            let topics = client.metadata(None).await.map_err(|error| error.to_string())?.topics;
            let Some(behind) =
                topics.iter().find(|it| it.partitions.iter().any(|one| one.isr_nodes.len() < 3))
            else {
                return Ok(());
            };
            sleep(POLL_INTERVAL).await;
            Err(format!("{behind:?}"))
        })
        .await
    }
}
