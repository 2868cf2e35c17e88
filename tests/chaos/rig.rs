//! The nodes under test: who leads what, and what is done to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use klamm_client::{ClientOptions, Connection, NewTopic};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{MetadataRequest, MetadataResponse};
use klamm_tests::cluster::{ClusterSpec, wait_for};
use klamm_tests::disk::Frozen;
use klamm_tests::node_process::binary;
use klamm_tests::{setup, stalls};
use klamm_types::{BrokerId, SplitMix64};
use tokio::process::Command;
use tokio::time::{Instant, sleep_until};

use super::schedule::Kind;
use super::server::Server;
use super::{PARTITIONS, TOPIC, partitions};

/// How long a state may take to come about. Apache Kafka's need ten seconds and more.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// How long a node leads nothing after its return. A cluster moves leaderships back only after 30 s, and a client
/// that failed to connect may not retry for ten seconds (`reconnect.backoff.max.ms` of librdkafka).
const SETTLING: Duration = Duration::from_secs(10);

/// How often the syncs of a slow disk get through. It is below the hang timeout of the campaigns.
const SLOW_SYNC_PERIOD: Duration = Duration::from_millis(500);

/// Half of the silence timeout.
const PROXY_DOWNTIME: Duration = Duration::from_millis(300);

/// Three nodes that replicate everything three times.
pub(crate) fn three() -> ClusterSpec {
    ClusterSpec::default().with("default.replication.factor", "3").with("min.insync.replicas", "2")
}

/// One partition, as a node shows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Partition {
    pub(crate) leader: u16,
    replicas: Vec<u16>,
    in_sync: Vec<u16>,
}

/// The state of the cluster before a fault.
pub(crate) struct Prepared {
    pub(crate) victim: u16,
    pub(crate) was_active: bool,
    /// The partitions that the victim leads.
    pub(crate) led: Vec<usize>,
    /// The partitions that it follows.
    pub(crate) followed: Vec<usize>,
}

/// A running cluster of either kind of server.
pub(crate) struct Rig {
    /// Before the server, so that it is dropped first.
    frozen: Option<Frozen>,
    pub(crate) server: Server,
    /// When a node that came back is settled.
    settled: BTreeMap<u16, Instant>,
    /// How many disks have been wiped. The nodes take turns, so that three wipes cover every disk.
    wipes: usize,
}

impl Rig {
    /// Creates the topic on nodes that serve. Their settings must give it three replicas.
    pub(crate) async fn new(server: Server) -> Self {
        let count = i32::try_from(PARTITIONS).unwrap();
        let admin = server.admin();
        setup::create_topic(&admin, NewTopic { partitions: Some(count), ..NewTopic::named(TOPIC) }).await;
        // This must be checked now, because `arrange` would add missing replicas.
        for partition in admin.wait_for_leaders(TOPIC).await.unwrap().partitions {
            assert_eq!(partition.replicas.len(), 3, "the replication factor of a new topic: {partition:?}");
        }
        Self { frozen: None, server, settled: BTreeMap::new(), wipes: 0 }
    }

    /// The partitions as one particular node reports them.
    async fn look(&self, id: u16) -> Result<Vec<Partition>, String> {
        let text = |error: klamm_client::ClientError| error.to_string();
        let options = ClientOptions {
            connect_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(5),
            ..ClientOptions::default()
        };
        let connection = Connection::open(self.server.endpoint(id), &options).await.map_err(text)?;
        let topic = MetadataRequestTopic { name: Some(TOPIC.to_owned()), ..MetadataRequestTopic::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let shown = read(&connection.call(&request).await.map_err(text)?);
        if shown.len() == PARTITIONS { Ok(shown) } else { Err(format!("node {id} shows {shown:?}")) }
    }

    /// Nodes that came back a moment ago.
    pub(crate) fn unsettled(&self) -> BTreeSet<u16> {
        let now = Instant::now();
        self.settled.iter().filter(|(_, settled)| now < **settled).map(|(id, _)| *id).collect()
    }

    /// Waits until every replica is in sync and every partition is led by its preferred replica, with no leaderships
    /// on `idle` nodes, and all nodes report this.
    pub(crate) async fn arrange(&self, idle: &BTreeSet<u16>) {
        let orders = orders(idle);
        let admin = self.server.admin();
        let first = self.server.ids()[0];
        let is_ordered = |shown: &[Partition]| shown.iter().map(|at| &at.replicas).eq(&orders);
        let shown = wait_for("a node shows the topic", PATIENCE, async || self.look(first).await).await;
        if !is_ordered(&shown.unwrap()) {
            let ids = |order: &Vec<u16>| Some(order.iter().map(|id| BrokerId(i32::from(*id))).collect());
            let moves: Vec<_> = partitions().zip(orders.iter().map(ids)).collect();
            admin.reassign(&moves).await.unwrap();
        }
        let arranged =
            wait_for("all nodes show all replicas in sync, led as arranged", PATIENCE, async || {
                for id in self.server.ids() {
                    let shown = self.look(id).await?;
                    let in_sync = shown.iter().all(|at| at.in_sync.len() == 3);
                    if !is_ordered(&shown) || !in_sync {
                        return Err(format!("node {id}: {shown:?}, not {orders:?}"));
                    }
                    if shown.iter().zip(&orders).any(|(at, order)| at.leader != order[0]) {
                        let elected = admin.elect_leaders(false, None).await;
                        return Err(format!("node {id}: {shown:?}, not {orders:?}; election: {elected:?}"));
                    }
                }
                Ok(())
            });
        arranged.await.unwrap();
    }

    /// Arranges leaderships for a fault of this kind, which leaves a settled node to take over.
    pub(crate) async fn prepare(&self, kind: Kind, chance: &mut SplitMix64) -> Prepared {
        let ids = self.server.ids();
        loop {
            let active = self.server.active_controller().await;
            let mut idle = self.unsettled();
            let may_be_victim = |id: &u16| match kind {
                Kind::LeaderAndController | Kind::StuckControl => *id == active && !idle.contains(id),
                Kind::Leader | Kind::Pair => *id != active && !idle.contains(id),
                Kind::Follower => *id != active,
                Kind::Wipe => *id == ids[self.wipes % ids.len()] && !idle.contains(id),
                _ => !idle.contains(id),
            };
            let victims: Vec<u16> = ids.iter().copied().filter(may_be_victim).collect();
            if victims.is_empty() || ids.len() < idle.len() + 2 {
                let next = self.settled.values().filter(|settled| Instant::now() < **settled).min();
                sleep_until(*next.expect("all nodes serve, and settle")).await;
                continue;
            }
            let victim = victims[chance.index(victims.len())];
            if kind == Kind::Follower {
                idle.insert(victim);
            }
            self.arrange(&idle).await;
            // The quorum may have elected another leader meanwhile.
            if self.server.active_controller().await == active {
                let orders = orders(&idle);
                let (led, followed) = (0..PARTITIONS).partition(|partition| orders[*partition][0] == victim);
                return Prepared { victim, was_active: victim == active, led, followed };
            }
        }
    }

    /// Waits until all other nodes show that the victim leads nothing, and, if it `is_gone`, is in no in-sync set.
    pub(crate) async fn wait_replaced(&self, victim: u16, is_gone: bool) {
        let others = self.others(victim);
        let replaced = wait_for("others have taken over", PATIENCE, async || {
            for id in &others {
                let shown = self.look(*id).await?;
                let is_over = |at: &Partition| {
                    at.leader != victim
                        && others.contains(&at.leader)
                        && !(is_gone && at.in_sync.contains(&victim))
                };
                if !shown.iter().all(is_over) {
                    return Err(format!("node {id}: {shown:?}"));
                }
            }
            Ok(())
        });
        replaced.await.unwrap();
    }

    /// Applies the fault to the victim. If its process ends, it has ended when this returns.
    pub(crate) async fn strike(&mut self, kind: Kind, victim: u16) {
        match kind {
            Kind::Calm => {}
            Kind::Leader
            | Kind::Follower
            | Kind::LeaderAndController
            | Kind::Wipe
            | Kind::Damage
            | Kind::Flip
            | Kind::Absence
            | Kind::RestoredQuorum
            | Kind::LostQuorum => self.server.kill(victim),
            Kind::StuckLiveness | Kind::StuckControl | Kind::StuckData | Kind::StuckFlush => {
                let pid = self.server.klamm().node(victim).pid().unwrap();
                self.frozen = Some(stalls::stop_threads(pid, &kind.stuck_threads().unwrap()).unwrap());
            }
            Kind::ProxyRestart => self.server.klamm().network().restart_proxies(PROXY_DOWNTIME).await,
            Kind::SlowReads => super::replay::from_slow_disk(self.server.klamm(), victim).await,
            Kind::PowerCut => self.server.klamm().cut_power(&[victim]).unwrap(),
            Kind::HungSyncs | Kind::SlowSyncs => {
                let period = (kind == Kind::SlowSyncs).then_some(SLOW_SYNC_PERIOD);
                self.frozen = Some(self.server.klamm().delay_syncs(victim, period).unwrap());
            }
            Kind::Term => self.server.klamm().node(victim).terminate(PATIENCE).await.unwrap(),
            Kind::Pause | Kind::LongPause => self.server.klamm().node(victim).pause().unwrap(),
            Kind::Freeze => self.frozen = Some(self.server.klamm().freeze(victim).unwrap()),
            Kind::Pair => {
                let active = self.server.active_controller().await;
                for other in self.server.ids().into_iter().filter(|id| ![victim, active].contains(id)) {
                    self.server.klamm().network().cut(victim, other);
                    self.server.klamm().network().cut(other, victim);
                }
            }
            Kind::Mute | Kind::Deaf => {
                for other in self.others(victim) {
                    let (from, to) = if kind == Kind::Mute { (victim, other) } else { (other, victim) };
                    self.server.klamm().network().cut(from, to);
                }
            }
        }
    }

    /// Brings the victim back.
    pub(crate) async fn restore(&mut self, kind: Kind, victim: u16, chance: &mut SplitMix64) {
        match kind {
            Kind::Calm | Kind::ProxyRestart | Kind::SlowReads => {}
            Kind::StuckLiveness | Kind::StuckControl | Kind::StuckData | Kind::StuckFlush => {
                let end = self.server.klamm().node(victim).ended(PATIENCE).await.unwrap_err().to_string();
                assert!(end.contains("this node is still stuck"), "{end}");
                self.frozen = None;
                self.server.restart(victim);
            }
            Kind::Pause | Kind::LongPause => self.server.klamm().node(victim).resume().unwrap(),
            Kind::Mute | Kind::Deaf | Kind::Pair => self.server.klamm().network().heal(),
            Kind::Leader | Kind::Follower | Kind::LeaderAndController | Kind::Term | Kind::Absence => {
                self.server.restart(victim);
            }
            Kind::Freeze | Kind::HungSyncs | Kind::SlowSyncs => self.frozen = None,
            Kind::PowerCut => {
                let others = self.others(victim);
                self.server.klamm().cut_power(&others).unwrap();
                self.restart_all(chance);
            }
            Kind::RestoredQuorum | Kind::LostQuorum => {
                self.replace_quorum(victim, kind == Kind::RestoredQuorum).await;
                self.restart_all(chance);
            }
            Kind::Damage => {
                super::replicas::damage(&self.server.data(victim), chance);
                self.server.restart(victim);
            }
            Kind::Flip => {
                super::replicas::flip_bits(&self.server.data(victim), chance);
                self.server.restart(victim);
            }
            Kind::Wipe => {
                self.wipes += 1;
                // Kafka would need to be formatted again.
                super::replicas::wipe(&self.server.klamm().home(victim).join("data"));
                self.server.restart(victim);
            }
        }
        // Clients keep their connections to a node that is paused briefly.
        if !kind.is_harmless() && kind != Kind::Pause {
            self.settled.insert(victim, Instant::now() + SETTLING);
        }
    }

    /// How often the nodes have logged a fence or a new active controller.
    pub(crate) fn failovers(&mut self) -> usize {
        let Server::Klamm(cluster) = &mut self.server else { return 0 };
        let logs: String = cluster.ids().map(|id| cluster.node(id).log_end(usize::MAX)).collect();
        ["broker fenced", "is fenced until", "became the active controller"]
            .iter()
            .map(|line| logs.matches(line).count())
            .sum()
    }

    fn others(&self, victim: u16) -> Vec<u16> {
        self.server.ids().into_iter().filter(|id| *id != victim).collect()
    }

    fn restart_all(&mut self, chance: &mut SplitMix64) {
        for id in chance.shuffled(self.server.ids()) {
            self.server.restart(id);
        }
    }

    /// Kills the nodes that have outlived `victim`, removes their metadata logs, and creates a new quorum on `victim`.
    async fn replace_quorum(&mut self, victim: u16, keeps_log: bool) {
        let others = self.others(victim);
        for id in &others {
            self.server.klamm().node(*id).send_kill().unwrap();
        }
        for id in others.into_iter().chain((!keeps_log).then_some(victim)) {
            self.server.kill(id);
            fs::remove_dir_all(self.server.data(id).join("metadata")).unwrap();
        }
        let mut recover = Command::new(binary().unwrap());
        recover.args(["quorum", "recover", "--config", "server.properties"]);
        recover.current_dir(self.server.klamm().home(victim)).env_clear().stdin(Stdio::null());
        let output = recover.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

fn read(answer: &MetadataResponse) -> Vec<Partition> {
    let id = |id: i32| u16::try_from(id).unwrap_or(0);
    let mut partitions: Vec<_> = answer.topics.iter().flat_map(|topic| &topic.partitions).collect();
    partitions.sort_by_key(|partition| partition.partition_index);
    let partition =
        |partition: &&klamm_protocol::messages::metadata_response::MetadataResponsePartition| Partition {
            leader: id(partition.leader_id),
            replicas: partition.replica_nodes.iter().copied().map(id).collect(),
            in_sync: partition.isr_nodes.iter().copied().map(id).collect(),
        };
    partitions.iter().map(partition).collect()
}

/// The replicas of each partition, the preferred leader first. Each node leads one partition, or none if it is
/// `idle`.
fn orders(idle: &BTreeSet<u16>) -> Vec<Vec<u16>> {
    let order = |partition: u16| {
        let mut order: Vec<u16> = (0..3).map(|step| (partition + step) % 3 + 1).collect();
        order.sort_by_key(|id| idle.contains(id));
        order
    };
    (0..PARTITIONS as u16).map(order).collect()
}
