//! The parameters of the simulation for a seed. Each run has its own mix of faults ("swarm testing", Groce et
//! al. 2012), because a run with all faults at once rarely reaches deep states.

use klamm_log::{CleanupPolicy, LogConfig, RemoteConfig};

use crate::chance::Chance;

/// The size of the cluster, its timing and its faults in one run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Scenario {
    pub(crate) brokers: i32,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i32,
    pub(crate) min_insync_replicas: u16,
    pub(crate) producers: usize,
    /// How long faults go on, in microseconds of virtual time.
    pub(crate) safety_us: u64,
    /// Mean time between two faults.
    pub(crate) fault_interval_us: u64,
    /// One-way delay of a message, from and to.
    pub(crate) delay_us: (u64, u64),
    /// How long a flush takes, from and to.
    pub(crate) flush_us: (u64, u64),
    /// Messages lost, in thousandths.
    pub(crate) loss: u32,
    /// How many of a thousand messages are delivered twice (except proposals, which the transport delivers
    /// once).
    pub(crate) duplication: u32,
    pub(crate) replica_lag_time_max_ms: i64,
    /// Whether the topic is compacted, and written in transactions.
    pub(crate) is_compacted: bool,
    /// Whether nothing fails, and most producers use `acks=1`.
    pub(crate) is_graceful: bool,
    /// `Some` if the topic is tiered.
    pub(crate) tiering: Option<Tiering>,
    /// Weights of the faults; 0 turns one off.
    pub(crate) weights: FaultWeights,
}

/// The settings of a tiered topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Tiering {
    pub(crate) retention_ms: Option<i64>,
    pub(crate) retention_bytes: Option<u64>,
    local_retention_ms: i64,
    has_transactions: bool,
    /// Unclean elections occur only with transactions, whose producers can begin anew after a loss.
    has_unclean_elections: bool,
}

/// How often each fault is chosen, against the others.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct FaultWeights {
    pub(crate) kill: u32,
    pub(crate) power_cut: u32,
    pub(crate) power_cut_of_all: u32,
    pub(crate) clean_restart: u32,
    pub(crate) wipe: u32,
    pub(crate) pause: u32,
    pub(crate) cut_one_way: u32,
    pub(crate) cut_pair: u32,
    pub(crate) isolate: u32,
    pub(crate) quorum_outage: u32,
    pub(crate) controller_failover: u32,
    pub(crate) controller_restore: u32,
    pub(crate) disk_failure: u32,
    pub(crate) hung_disk: u32,
    pub(crate) slow_disk: u32,
    pub(crate) reassign: u32,
    pub(crate) elect: u32,
    pub(crate) set_minimum: u32,
}

impl Scenario {
    /// Draws a scenario at random.
    pub(crate) fn draw(chance: &mut Chance) -> Self {
        let brokers = chance.range(3, 5) as i32;
        let replication_factor = if chance.per_mille(800) { 3 } else { 2 };
        let slow_disk = chance.per_mille(300);
        let slow_net = chance.per_mille(300);
        let lossy_net = chance.per_mille(400);
        Self {
            brokers,
            partitions: chance.range(1, 3) as i32,
            replication_factor,
            min_insync_replicas: chance.range(1, 2) as u16,
            producers: chance.range(1, 3) as usize,
            safety_us: chance.range(3_000_000, 20_000_000),
            fault_interval_us: chance.range(150_000, 3_000_000),
            delay_us: if slow_net { (200, 80_000) } else { (100, 2_000) },
            flush_us: if slow_disk { (500, 150_000) } else { (200, 3_000) },
            loss: if lossy_net { chance.range(1, 80) as u32 } else { 0 },
            duplication: if lossy_net { chance.range(0, 50) as u32 } else { 0 },
            replica_lag_time_max_ms: chance.range(500, 10_000) as i64,
            is_compacted: false,
            is_graceful: false,
            tiering: None,
            weights: FaultWeights::draw(chance),
        }
    }

    /// Returns this scenario with a compacted topic. Its partitions do not move: a replica that is removed
    /// and added again while it is away must start anew, and simulated fetches lack the `removed_end` from
    /// which it finds that out.
    pub(crate) fn compacted(self) -> Self {
        Self { is_compacted: true, weights: FaultWeights { reassign: 0, ..self.weights }, ..self }
    }

    /// Returns this scenario with frequent planned changes, and no failure of a broker, a disk or a link.
    pub(crate) fn graceful(self) -> Self {
        let FaultWeights {
            controller_failover, quorum_outage, slow_disk, reassign, elect, set_minimum, ..
        } = self.weights;
        let weights = FaultWeights {
            clean_restart: 10,
            elect: elect + 2,
            controller_failover: controller_failover.min(1),
            quorum_outage: quorum_outage.min(1) * 3,
            slow_disk,
            reassign,
            set_minimum,
            ..FaultWeights::default()
        };
        let fault_interval_us = self.fault_interval_us / 4;
        Self { is_graceful: true, weights, fault_interval_us, loss: 0, duplication: 0, ..self }
    }

    /// Returns this scenario with a tiered topic. Its quorum is never restored, since simulated backups do
    /// not record which history of the metadata they belong to.
    pub(crate) fn tiered(self, chance: &mut Chance) -> Self {
        let has_transactions = chance.per_mille(700);
        let tiering = Tiering {
            retention_ms: chance.per_mille(400).then(|| chance.range(1_000, 8_000).cast_signed()),
            retention_bytes: chance.per_mille(200).then(|| chance.range(2_000, 30_000)),
            local_retention_ms: chance.range(50, 1_000).cast_signed(),
            has_transactions,
            has_unclean_elections: has_transactions && chance.per_mille(500),
        };
        let weights = FaultWeights { controller_restore: 0, ..self.weights };
        Self { tiering: Some(tiering), weights, ..self }
    }

    pub(crate) fn has_transactions(&self) -> bool {
        self.is_compacted || self.tiering.is_some_and(|tiering| tiering.has_transactions)
    }

    pub(crate) fn has_unclean_elections(&self) -> bool {
        self.tiering.is_some_and(|tiering| tiering.has_unclean_elections)
    }

    /// The settings of the topic's logs. If they are compacted, most faults last much longer than tombstones
    /// are retained.
    pub(crate) fn log_config(&self) -> LogConfig {
        if let Some(Tiering { local_retention_ms, .. }) = self.tiering {
            let remote = RemoteConfig { storage_enable: true, local_retention_ms, ..RemoteConfig::default() };
            return LogConfig { remote, segment_bytes: 1_000, ..LogConfig::default() };
        }
        if !self.is_compacted {
            return LogConfig::default();
        }
        let cleanup_policy = CleanupPolicy { compact: true, delete: false };
        LogConfig { cleanup_policy, delete_retention_ms: 100, segment_bytes: 1_500, ..LogConfig::default() }
    }
}

impl FaultWeights {
    fn draw(chance: &mut Chance) -> Self {
        let mut weight = |likely: u32| if chance.per_mille(likely) { chance.range(1, 10) as u32 } else { 0 };
        Self {
            kill: weight(700),
            power_cut: weight(600),
            power_cut_of_all: weight(250),
            clean_restart: weight(400),
            wipe: weight(300),
            pause: weight(500),
            cut_one_way: weight(400),
            cut_pair: weight(300),
            isolate: weight(400),
            quorum_outage: weight(250),
            controller_failover: weight(500),
            controller_restore: weight(300),
            disk_failure: weight(200),
            hung_disk: weight(200),
            slow_disk: weight(150),
            reassign: weight(300),
            elect: weight(200),
            set_minimum: weight(150),
        }
    }

    /// The weights with the faults that they belong to.
    pub(crate) fn table(self) -> [(Fault, u32); 18] {
        [
            (Fault::Kill, self.kill),
            (Fault::PowerCut, self.power_cut),
            (Fault::PowerCutOfAll, self.power_cut_of_all),
            (Fault::CleanRestart, self.clean_restart),
            (Fault::Wipe, self.wipe),
            (Fault::Pause, self.pause),
            (Fault::CutOneWay, self.cut_one_way),
            (Fault::CutPair, self.cut_pair),
            (Fault::Isolate, self.isolate),
            (Fault::QuorumOutage, self.quorum_outage),
            (Fault::ControllerFailover, self.controller_failover),
            (Fault::ControllerRestore, self.controller_restore),
            (Fault::DiskFailure, self.disk_failure),
            (Fault::HungDisk, self.hung_disk),
            (Fault::SlowDisk, self.slow_disk),
            (Fault::Reassign, self.reassign),
            (Fault::Elect, self.elect),
            (Fault::SetMinimum, self.set_minimum),
        ]
    }
}

/// The kinds of faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// The process of a broker is killed; what it wrote is still in the page cache.
    Kill,
    /// The power of a broker fails; what is not on disk survives in part or not at all.
    PowerCut,
    /// The power of all brokers fails. One of them may also lose flushed records at the ends of its logs.
    PowerCutOfAll,
    /// A broker shuts down in a controlled way and comes back.
    CleanRestart,
    /// A broker loses its disk and comes back with an empty one.
    Wipe,
    /// A broker's process is paused for a while.
    Pause,
    /// Messages from one node to another are lost for a while.
    CutOneWay,
    /// Two brokers cannot reach each other for a while, or a broker cannot reach the controller.
    CutPair,
    /// A broker can reach no other node for a while.
    Isolate,
    /// There is no active controller for longer than a session.
    QuorumOutage,
    /// The active controller dies; what it had not committed survives in part.
    ControllerFailover,
    /// All controllers are lost, and start again from an older copy or as a new quorum.
    ControllerRestore,
    /// A broker's disk begins to fail; the broker is restarted with it mended after a while.
    DiskFailure,
    /// No sync of a broker ends for a while. Mostly its appends get stuck too, which suspends their replicas.
    HungDisk,
    /// The syncs of a broker take much longer for a while.
    SlowDisk,
    /// An administrator moves a partition to other brokers, or calls a move off.
    Reassign,
    /// An administrator has the first replica of a partition lead.
    Elect,
    /// An administrator changes `min.insync.replicas`.
    SetMinimum,
}

impl Fault {
    /// One of the faults that the weights allow, `None` if they allow none.
    pub(crate) fn draw(weights: FaultWeights, chance: &mut Chance) -> Option<Self> {
        let table = weights.table();
        let total: u32 = table.iter().map(|(_, weight)| weight).sum();
        if total == 0 {
            return None;
        }
        let mut id = chance.range(0, u64::from(total) - 1) as u32;
        table.into_iter().find_map(|(fault, weight)| {
            if id < weight {
                return Some(fault);
            }
            id -= weight;
            None
        })
    }
}
