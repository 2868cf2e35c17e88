//! Injects faults, and decides when they are allowed.

use klamm_log::fs::Operation;
use klamm_types::{BrokerId, PartitionId};

use super::{Happening, World, slow_disks};
use crate::broker::topic_minimum;
use crate::disk::Disk;
use crate::message::Address;
use crate::quorum::SILENCE_TIMEOUT_MS;
use crate::scenario::{Fault, Scenario};

impl World {
    /// Injects a random fault, and schedules the next one.
    pub(super) fn fault(&mut self) {
        if self.healing {
            return;
        }
        let mean = self.scenario.fault_interval_us;
        let next = self.chance.range(mean / 4, mean * 2);
        self.scheduler.after(next, Happening::Fault);
        let weights = self.scenario.weights;
        let Some(fault) = Fault::draw(weights, &mut self.chance) else { return };
        if self.is_replacing_a_disk() && fault != Fault::ControllerFailover {
            return;
        }
        self.note(|_| format!("fault {fault:?}"));
        let id = BrokerId(self.chance.range(1, self.scenario.brokers as u64) as i32);
        // Only half of the silent brokers are reported, so that sessions expire as well.
        if matches!(fault, Fault::Pause | Fault::CutOneWay | Fault::Isolate) && self.chance.per_mille(500) {
            let reporter = BrokerId(id.0 % self.scenario.brokers + 1);
            let delay = u64::from(SILENCE_TIMEOUT_MS) * 1_000 + self.chance.range(0, 200_000);
            self.scheduler.after(delay, Happening::Unresponsive { broker: id, reporter });
        }
        match fault {
            Fault::Kill => self.kill(id, false),
            Fault::PowerCut => self.kill(id, true),
            Fault::PowerCutOfAll => super::tails::cut_power_of_all(self, id),
            Fault::CleanRestart => {
                if let Some(process) = &mut self.broker_mut(id).process {
                    process.wants_shutdown = process.epoch.is_some();
                }
            }
            Fault::Wipe => self.wipe(id),
            Fault::Pause => {
                let until = self.scheduler.now_us() + self.chance.range(50_000, 4_000_000);
                self.broker_mut(id).paused_until_us = until;
            }
            Fault::CutOneWay => self.cut_one_way(id),
            Fault::CutPair => super::peers::cut_pair(self, id),
            Fault::Isolate => self.isolate(id),
            Fault::QuorumOutage => self.fail_over(8_000_000),
            Fault::ControllerFailover => self.fail_over(1_500_000),
            Fault::ControllerRestore => super::restore::restore_controllers(self),
            Fault::DiskFailure => self.fail_disk(id),
            Fault::HungDisk => {
                let for_us = self.chance.range(100_000, 8_000_000);
                slow_disks::hang_disk(self, id, for_us);
                if self.chance.per_mille(700) {
                    slow_disks::hang_writes(self, id, for_us);
                }
            }
            Fault::SlowDisk => {
                let (for_us, by_us) =
                    (self.chance.range(500_000, 8_000_000), self.chance.range(40_000, 500_000));
                slow_disks::slow_down_disk(self, id, for_us, by_us);
            }
            Fault::Reassign => self.reassign(),
            Fault::Elect => {
                let partition = self.any_partition();
                self.decide(|quorum| quorum.elect_preferred(partition));
            }
            Fault::SetMinimum => {
                let minimum = self.chance.range(1, 2);
                self.decide(|quorum| quorum.set_minimum(minimum));
            }
        }
    }

    /// Kills a broker's process. A power cut also loses everything that is not on its disk.
    pub(super) fn kill(&mut self, id: BrokerId, power: bool) {
        let World { brokers, chance, .. } = self;
        let broker = &mut brokers[Self::index(id)];
        let Some(process) = broker.process.take() else { return };
        let epoch = process.epoch;
        drop(process);
        if power {
            broker.disk.cut_power(chance);
        } else {
            broker.disk.kill_process(chance);
        }
        // A running host refuses connections at once; one without power does not respond.
        if let Some(epoch) = epoch.filter(|_| !power) {
            self.scheduler.after(15_000, Happening::Died { broker: id, epoch });
        }
        let down = self.chance.range(20_000, 3_000_000);
        self.scheduler.after(down, Happening::Start { broker: id });
    }

    /// Whether replication has not refilled a lost disk yet. Until then its records have one copy fewer, and
    /// another loss could lose acknowledged ones.
    fn is_replacing_a_disk(&mut self) -> bool {
        self.replacing_disk = self.replacing_disk && !self.is_whole_in_metadata();
        self.replacing_disk
    }

    /// Whether all brokers serve under the registration that the metadata shows, and all partitions have all
    /// their replicas in sync.
    pub(super) fn is_whole_in_metadata(&self) -> bool {
        let image = self.quorum.latest();
        let whole = |partition: &klamm_metadata::PartitionRegistration| {
            partition.isr.len() == partition.replicas.len()
                && partition.adding.is_empty()
                && partition.removing.is_empty()
        };
        let committed = self.quorum.committed() == self.quorum.entries();
        let now_us = self.scheduler.now_us();
        // A process that is not registered yet may have come with an empty disk while its predecessor still
        // counts.
        let registered = |id| image.cluster.broker(id).map(|registration| registration.epoch);
        let up = |broker: &crate::broker::Broker| {
            let epoch = broker.process.as_ref().and_then(|process| process.epoch);
            epoch.is_some()
                && epoch == registered(broker.id)
                && broker.paused_until_us <= now_us
                && !broker.disk.is_failing()
        };
        committed
            && super::restore::has_all_metadata(self)
            && self.all_unfenced()
            && self.brokers.iter().all(up)
            && image.topics.partitions().all(|(_, _, partition)| whole(partition))
    }

    /// Takes a broker's disk away, if everything that was acknowledged is on two others, and nothing else is
    /// wrong at the time.
    fn wipe(&mut self, id: BrokerId) {
        let Scenario { replication_factor, min_insync_replicas, .. } = self.scenario;
        let minimum =
            topic_minimum(&self.quorum.latest()).unwrap_or_else(|| usize::from(min_insync_replicas));
        let redundant = replication_factor > 2 && minimum > 1;
        if !redundant || !self.is_whole_in_metadata() || self.network.is_cut(self.scheduler.now_us()) {
            return;
        }
        self.replacing_disk = true;
        self.kill(id, true);
        let World { brokers, chance, .. } = self;
        brokers[Self::index(id)].disk = Disk::empty(chance);
        brokers[Self::index(id)].clean_shutdown_epoch = None;
        brokers[Self::index(id)].stored = klamm_metadata::MetadataImage::empty();
    }

    fn cut_one_way(&mut self, id: BrokerId) {
        let until = self.scheduler.now_us() + self.chance.range(50_000, 5_000_000);
        let other = BrokerId(self.chance.range(1, self.scenario.brokers as u64) as i32);
        let other = if self.chance.per_mille(300) { Address::Quorum } else { Address::Broker(other) };
        let (a, b) = (Address::Broker(id), other);
        let (from, to) = if self.chance.per_mille(500) { (a, b) } else { (b, a) };
        self.network.cut(from, to, until);
    }

    fn isolate(&mut self, id: BrokerId) {
        let until = self.scheduler.now_us() + self.chance.range(50_000, 6_000_000);
        let brokers = (1..=self.scenario.brokers).map(|other| Address::Broker(BrokerId(other)));
        let nodes: Vec<_> = brokers.chain([Address::Quorum]).collect();
        for other in nodes {
            self.network.cut(Address::Broker(id), other, until);
            self.network.cut(other, Address::Broker(id), until);
        }
    }

    fn fail_over(&mut self, leaderless_us_max: u64) {
        if !self.quorum.is_active() || super::transfers::needs_quorum(self) {
            return;
        }
        let World { quorum, chance, .. } = self;
        quorum.fail_over(chance);
        let term = self.quorum.term();
        let leaderless = self.chance.range(20_000, leaderless_us_max);
        self.scheduler.after(leaderless, Happening::TakeOver { term });
    }

    /// Makes the next sync or write of a broker's disk fail. Soon afterwards the machine restarts with a
    /// working disk and an empty cache.
    fn fail_disk(&mut self, id: BrokerId) {
        let operation = if self.chance.per_mille(500) { Operation::SyncData } else { Operation::Write };
        let broker = self.broker_mut(id);
        if broker.process.is_some() {
            broker.disk.start_failing(operation);
        }
    }

    fn any_partition(&mut self) -> PartitionId {
        PartitionId(self.chance.range(0, self.scenario.partitions as u64 - 1) as i32)
    }

    fn reassign(&mut self) {
        let partition = self.any_partition();
        if self.chance.per_mille(300) {
            self.decide(|quorum| quorum.reassign(partition, None));
            return;
        }
        let mut brokers: Vec<_> = (1..=self.scenario.brokers).map(BrokerId).collect();
        for last in (1..brokers.len()).rev() {
            brokers.swap(last, self.chance.range(0, last as u64) as usize);
        }
        brokers.truncate(usize::try_from(self.scenario.replication_factor).unwrap_or(1));
        self.decide(|quorum| quorum.reassign(partition, Some(brokers)));
    }
}
