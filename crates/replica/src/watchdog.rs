//! Decides when a node is *stuck*: some of its work is waiting and does not advance.
//!
//! ```text
//!   stalled ──limit of the work──▶ stuck: gives up its role ──10 s──▶ fails /livez ──10 s──▶ exits
//! ```
//! Time is counted in samples, so a pause of the whole process is no stall. A sample counts only if the threads behind
//! the work are blocked. Waiting for the CPU or a disk has much longer limits.

use std::collections::BTreeMap;

/// The time between two samples.
pub const SAMPLE_MS: u32 = 200;
/// Work that is stalled for this many silence timeouts (30 s) is stuck although its threads are not blocked.
const BUSY_TIMEOUTS: u32 = 50;
/// Work that has computed for this long without a step is in an endless loop, and counts as blocked from then on.
const ENDLESS_MS: u32 = 300_000;
/// For how long work is stuck and blocked before the node reports itself dead. It exits after twice as long.
const DEAD_MS: u32 = 10_000;
/// For how long clients or a change of the metadata may wait beside a [`HungDisk`].
const HUNG_DISK_MS: u32 = 2_000;

/// A kind of watched work.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
pub enum Work {
    #[display("heartbeats and Raft (thread klamm-liveness)")]
    LivenessTasks,
    #[display("metadata processing (threads klamm-control)")]
    ControlTasks,
    #[display("client requests and replication (threads klamm-data)")]
    DataTasks,
    #[display("controller decisions")]
    Decisions,
    #[display("writes to the metadata log (thread metadata-log)")]
    MetadataLog,
    /// An append, a flush or anything else that holds the lock of a partition.
    #[display("an append, flush or other operation on a partition")]
    Operation,
    #[display("log flushes (threads klamm-flush)")]
    FlushQueue,
    /// One read from a file for a consumer or a follower.
    #[display("a read from a log file")]
    Read,
}

impl Work {
    /// After how many silence timeouts it is stuck. A change of voters holds up decisions for up to 2 s.
    fn timeouts(self) -> u32 {
        match self {
            Self::LivenessTasks | Self::ControlTasks | Self::DataTasks => 3,
            Self::Decisions | Self::MetadataLog | Self::Operation | Self::FlushQueue => 5,
            Self::Read => BUSY_TIMEOUTS,
        }
    }

    /// Whether a hung disk that stalls it is left to the [`DiskMonitor`](crate::DiskMonitor), which spares other disks.
    fn is_storage(self) -> bool {
        matches!(self, Self::Operation | Self::FlushQueue | Self::Read | Self::MetadataLog)
    }

    /// A hung read outside a lock only holds up its own reader.
    fn stops_broker(self) -> bool {
        !matches!(self, Self::Decisions | Self::MetadataLog | Self::Read)
    }
}

/// What the threads behind stalled work are waiting for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    Cpu,
    Disk,
    /// Neither, as in a deadlock.
    Blocked,
}

/// Work that is waiting at the time of a sample.
#[derive(Clone, Copy, Debug)]
pub struct Pending {
    pub work: Work,
    /// Tells it from other work of its kind.
    pub id: u32,
    /// Changes whenever it advances.
    pub steps: u64,
}

/// A disk that is hung and demoted. Threads that all partitions need may have got stuck on it before that was known, or
/// in reads.
#[derive(Clone, Copy, Default, Debug)]
pub struct HungDisk {
    /// Its writes hang, and run on the threads that serve clients.
    pub blocks_clients: bool,
    pub is_applying_metadata: bool,
}

/// The other nodes that were reached.
#[derive(Clone, Copy, Default, Debug)]
pub struct Peers {
    pub working: usize,
    pub stalled: usize,
    /// Behind a proxy that does not pass the question on. They may take a role, but may also be stalled.
    pub unknown: usize,
}

impl Peers {
    /// With a tie, the cluster may need this node's restart to get its majority back.
    pub fn share_the_cause(self) -> bool {
        self.stalled > self.working
    }
}

/// What a node must do.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Verdict {
    pub resigns_controller: bool,
    pub fences_broker: bool,
    pub is_dead: bool,
    pub exits: bool,
}

#[derive(Clone, Copy, Default, Debug)]
struct Stall {
    steps: u64,
    blocked_ms: u32,
    cpu_ms: u32,
    /// All of its time that counts towards [`BUSY_TIMEOUTS`].
    total_ms: u32,
}

impl Stall {
    fn extend(&mut self, work: Work, wait: Wait) {
        let grow = |millis: &mut u32| *millis = millis.saturating_add(SAMPLE_MS);
        match wait {
            Wait::Cpu if self.cpu_ms < ENDLESS_MS => grow(&mut self.cpu_ms),
            Wait::Cpu | Wait::Blocked => grow(&mut self.blocked_ms),
            // Threads that take turns at a disk may all look blocked now and then.
            Wait::Disk => self.blocked_ms = self.blocked_ms.saturating_sub(SAMPLE_MS),
        }
        match wait == Wait::Disk && work.is_storage() {
            true => self.total_ms = self.total_ms.saturating_sub(SAMPLE_MS),
            false => grow(&mut self.total_ms),
        }
    }
}

#[derive(Debug)]
pub struct Watchdog {
    silence_timeout_ms: u32,
    limit_min_ms: u32,
    stalls: BTreeMap<(Work, u32), Stall>,
    /// For how long the broker has stood still beside a hung disk.
    hung_disk_ms: u32,
}

impl Watchdog {
    /// The limits are multiples of `silence_timeout_ms`, and at least `limit_min_ms`.
    pub fn new(silence_timeout_ms: u32, limit_min_ms: u32) -> Self {
        Self { silence_timeout_ms, limit_min_ms, stalls: BTreeMap::new(), hung_disk_ms: 0 }
    }

    /// Takes a sample. `wait_of` is called only for work that has not advanced since the last one.
    pub fn on_sample(&mut self, pending: &[Pending], mut wait_of: impl FnMut(&Pending) -> Wait) {
        let before = std::mem::take(&mut self.stalls);
        for one in pending {
            let key = (one.work, one.id);
            let mut known = before.get(&key).copied().filter(|stall| stall.steps == one.steps);
            if let Some(stall) = &mut known {
                stall.extend(one.work, wait_of(one));
            }
            self.stalls.insert(key, known.unwrap_or(Stall { steps: one.steps, ..Stall::default() }));
        }
    }

    /// Follows each sample. Returns whether the broker must be fenced because `disk` blocks it. This needs no [`Peers`],
    /// since the demotion has shown that they do not share the cause.
    pub fn on_hung_disk(&mut self, disk: Option<HungDisk>) -> bool {
        let clients_wait = self.stalls.get(&(Work::DataTasks, 0)).is_some_and(|stall| stall.total_ms > 0);
        let stands_still = disk.is_some_and(|disk| clients_wait || disk.is_applying_metadata);
        self.hung_disk_ms = if stands_still { self.hung_disk_ms.saturating_add(SAMPLE_MS) } else { 0 };
        self.hung_disk_ms > HUNG_DISK_MS || disk.is_some_and(|disk| disk.blocks_clients)
    }

    /// The work that is stuck, each kind once.
    pub fn stuck(&self) -> Vec<Work> {
        let mut stuck: Vec<_> = self.beyond(Work::timeouts, 1).collect();
        stuck.dedup();
        stuck
    }

    /// What this node tells its peers. It is true well before any verdict, so that nodes see a cause that they share.
    pub fn is_stalled(&self) -> bool {
        self.beyond(|work| if work == Work::ControlTasks { 1 } else { work.timeouts() }, 3).next().is_some()
    }

    /// True from the first sample in which work of the broker is blocked.
    pub fn may_fence_broker(&self) -> bool {
        let blocked = self.stalls.iter().filter(|(_, stall)| stall.blocked_ms > 0).map(|(key, _)| key.0);
        blocked.chain(self.beyond(Work::timeouts, 3)).any(Work::stops_broker)
    }

    /// Nothing is done about a cause that most peers share, and a role is given up only if a peer can take it.
    pub fn verdict(&mut self, peers: Peers) -> Verdict {
        if peers.share_the_cause() {
            // Nodes recover one by one, so the time until an exit starts only when the first have.
            let limits: Vec<_> = self.stalls.keys().map(|key| self.limit_ms(key.0.timeouts())).collect();
            for (stall, limit_ms) in self.stalls.values_mut().zip(limits) {
                stall.blocked_ms = stall.blocked_ms.min(limit_ms);
            }
            return Verdict::default();
        }
        let stuck = self.stuck();
        // A new controller costs clients nothing, so its threads get less time.
        let cannot_decide = stuck.contains(&Work::Decisions)
            || stuck.contains(&Work::MetadataLog)
            || self.beyond(|_| 1, 1).any(|work| work == Work::ControlTasks);
        // After a restart, the same read would hang again.
        let overdue = self.stalls.iter().filter(|(key, _)| key.0 != Work::Read);
        let overdue =
            overdue.map(|(key, stall)| stall.blocked_ms.saturating_sub(self.limit_ms(key.0.timeouts())));
        let may_be_shared = peers.unknown > 0 && peers.working == 0;
        let overdue_ms = overdue.max().filter(|_| !may_be_shared).unwrap_or(0);
        let has_successor = peers.working + peers.unknown > 0;
        Verdict {
            resigns_controller: has_successor && cannot_decide,
            fences_broker: has_successor && stuck.iter().any(|work| work.stops_broker()),
            is_dead: overdue_ms >= DEAD_MS,
            exits: overdue_ms >= 2 * DEAD_MS,
        }
    }

    /// The work that has reached its limits, divided by `part`.
    fn beyond(&self, timeouts: fn(Work) -> u32, part: u32) -> impl Iterator<Item = Work> {
        self.stalls.iter().filter_map(move |(&(work, _), stall)| {
            let is_beyond = stall.blocked_ms >= self.limit_ms(timeouts(work)) / part
                || stall.total_ms >= self.limit_ms(BUSY_TIMEOUTS) / part;
            is_beyond.then_some(work)
        })
    }

    fn limit_ms(&self, timeouts: u32) -> u32 {
        self.silence_timeout_ms.saturating_mul(timeouts).max(self.limit_min_ms)
    }
}

#[cfg(test)]
#[path = "watchdog_test.rs"]
mod tests;
