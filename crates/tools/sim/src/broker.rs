//! A simulated broker: its disk, its process, and the replicas to which it applies the metadata.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use klamm_control::{HeartbeatRequest, MIN_INSYNC_REPLICAS, RecoveryVerdict, RegisterRequest};
use klamm_log::{FetchIsolation, LogDir};
use klamm_metadata::{
    ConfigResource, Endpoint, IncarnationId, MetadataImage, PartitionRegistration, SecurityProtocol,
};
use klamm_replica::{
    BrokerState, BrokerStates, Confirmation, Durability, Input, LeaderRecovery, Registration, ReplicaConfig,
};
use klamm_types::{BrokerEpoch, BrokerId, Offset, PartitionId, Timestamp, TopicId};

use crate::chance::Chance;
use crate::disk::{Disk, topic_partition};
use crate::hosted::{Hosted, Request, new_replica};
use crate::message::{Instance, Life};
use crate::scenario::Scenario;
use crate::world::Syncs;

/// A broker, which has a disk and, unless it is down, a process.
pub(crate) struct Broker {
    pub(crate) id: BrokerId,
    pub(crate) life: Life,
    pub(crate) disk: Disk,
    pub(crate) syncs: Syncs,
    /// The epoch in the marker of a clean shutdown, until the next start takes it.
    pub(crate) clean_shutdown_epoch: Option<BrokerEpoch>,
    /// The newest image that the broker has applied, which is stored on its disk.
    pub(crate) stored: MetadataImage,
    pub(crate) process: Option<Process>,
    /// The time until which the process is paused.
    pub(crate) paused_until_us: u64,
}

pub(crate) struct Process {
    dir: Arc<LogDir>,
    incarnation: IncarnationId,
    marker: Option<BrokerEpoch>,
    pub(crate) epoch: Option<BrokerEpoch>,
    /// The time at which the process got its broker epoch.
    pub(crate) registered_us: u64,
    /// How many entries of the metadata log the process has applied.
    pub(crate) applied: usize,
    pub(crate) lease_until: Timestamp,
    /// The end of the last lease that a settled controller has granted.
    pub(crate) settled_until: Timestamp,
    /// The last answers of other brokers about their leader epochs.
    pub(crate) confirmations: BTreeMap<(BrokerId, PartitionId), Confirmation>,
    pub(crate) wants_shutdown: bool,
    pub(crate) disk_failed: bool,
    pub(crate) replicas: BTreeMap<PartitionId, Hosted>,
    /// How many replicas the process has opened so far.
    hosted: u32,
}

impl Broker {
    pub(crate) fn new(id: BrokerId, disk: Disk) -> Self {
        Self {
            id,
            life: Life(0),
            disk,
            syncs: Syncs::new(),
            clean_shutdown_epoch: None,
            stored: MetadataImage::empty(),
            process: None,
            paused_until_us: 0,
        }
    }

    /// All batches of a replica. The process must be running.
    pub(crate) fn log_bytes(&self, partition: PartitionId) -> Vec<u8> {
        let process = self.process.as_ref().expect("every broker has restarted");
        let log = &process.replicas[&partition].log;
        let mut all = Vec::new();
        let mut next = log.log_start_offset();
        while next < log.log_end_offset() {
            let read = log.read(next, 1 << 20, FetchIsolation::LogEnd).expect("a healthy log reads");
            let bytes = read.slice.expect("there is more to read").to_vec().expect("a healthy log reads");
            let last = klamm_record::Batches::new(&bytes).filter_map(Result::ok).last();
            next = last.expect("a read has a whole batch").header().next_offset();
            all.extend_from_slice(&bytes);
        }
        all
    }

    pub(crate) fn start(&mut self) {
        assert!(self.process.is_none(), "broker {} is started while it runs", self.id);
        self.life.0 += 1;
        self.paused_until_us = 0;
        let mut incarnation = [0; 16];
        incarnation[..4].copy_from_slice(&self.id.0.to_be_bytes());
        incarnation[12..].copy_from_slice(&self.life.0.to_be_bytes());
        let (dir, _) = self.disk.open();
        self.process = Some(Process {
            dir,
            incarnation: IncarnationId(incarnation),
            marker: self.clean_shutdown_epoch.take(),
            epoch: None,
            registered_us: 0,
            applied: 0,
            lease_until: Timestamp(0),
            settled_until: Timestamp(0),
            confirmations: BTreeMap::new(),
            wants_shutdown: false,
            disk_failed: false,
            replicas: BTreeMap::new(),
            hosted: 0,
        });
    }

    /// The request with which the process registers with the controller.
    pub(crate) fn register_request(&self) -> Option<RegisterRequest> {
        let process = self.process.as_ref()?;
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: format!("broker-{}", self.id),
            port: 9092,
            security_protocol: SecurityProtocol::Plaintext,
        };
        let verdict = match process.marker {
            Some(_) => RecoveryVerdict::Clean,
            None => RecoveryVerdict::CrashedDurable,
        };
        Some(RegisterRequest {
            broker: self.id,
            incarnation: process.incarnation,
            directory: self.disk.directory,
            endpoints: vec![endpoint],
            rack: None,
            features: klamm_control::ControlConfig::default().features,
            cordoned: false,
            marker_epoch: process.marker,
            verdict,
        })
    }

    /// Handles the rejection of a heartbeat because the controller does not know its registration: the
    /// process registers again, and its replicas restart under the new epoch.
    pub(crate) fn lose_registration(&mut self, sent_us: u64) {
        if let Some(process) = &mut self.process
            && process.epoch.is_some()
            && sent_us >= process.registered_us
        {
            process.epoch = None;
            process.applied = 0;
            process.replicas.clear();
        }
    }

    pub(crate) fn heartbeat_request(&self) -> Option<HeartbeatRequest> {
        let process = self.process.as_ref()?;
        Some(HeartbeatRequest {
            broker: self.id,
            epoch: process.epoch?,
            applied: Offset(process.applied as i64 - 1),
            want_fence: process.disk_failed,
            want_shutdown: process.wants_shutdown,
        })
    }

    /// Applies the metadata up to an entry count.
    pub(crate) fn apply(
        &mut self,
        now: Timestamp,
        (committed, image): (usize, &MetadataImage),
        scenario: &Scenario,
        out: &mut Vec<Request>,
    ) {
        let Some(process) = &mut self.process else { return };
        let Some(epoch) = process.epoch else { return };
        if committed <= process.applied || process.disk_failed {
            return;
        }
        process.applied = committed;
        if image.history.includes(self.stored.history.position()) {
            self.stored = image.clone();
        }
        for topic in image.topics.topics() {
            for (partition, registration) in topic.partitions() {
                if registration.replicas.contains(&self.id) {
                    let config = replica_config(image, scenario);
                    let home = Home {
                        disk: &self.disk,
                        scenario,
                        topic: topic.id,
                        broker: self.id,
                        epoch,
                        life: self.life,
                    };
                    let Some(hosted) = process.host(partition, &home, config, now) else {
                        out.push(Request::DiskFailed);
                        continue;
                    };
                    let known = (registration_of(registration), brokers_of(image, registration));
                    hosted.tiered.pointer = image.tiers.pointer(topic.id, partition).copied();
                    hosted.may_lose_records = scenario.has_unclean_elections();
                    hosted.on_image(now, config, known, out);
                } else if let Some(mut hosted) = process.replicas.remove(&partition) {
                    // Deleting the log would wait for the disk, so the stuck write ends first.
                    hosted.end_hang(now, out);
                    hosted.submit(now, Input::Closed(Some(registration_of(registration))), out);
                    // The replica was moved away. Its records are deleted, so that it starts empty if it is
                    // moved back.
                    if hosted.log.truncate_fully_and_start_at(Offset::ZERO, now).is_err() {
                        out.push(Request::DiskFailed);
                    }
                }
            }
        }
    }

    /// Writes down how far a partition is flushed and committed, as the log manager does from time to time.
    pub(crate) fn checkpoint(&mut self, partition: PartitionId, out: &mut Vec<Request>) {
        let Some(process) = &self.process else { return };
        let Some(hosted) = process.replicas.get(&partition) else { return };
        let name = topic_partition(partition);
        let stored = hosted.log.checkpoint().and_then(|point| {
            process.dir.store_recovery_points([(name.clone(), Some(point))])?;
            process.dir.store_high_watermark(&name, hosted.log.high_watermark())
        });
        if stored.is_err() {
            out.push(Request::DiskFailed);
        }
    }

    /// Ends the process after the controller has allowed it: everything is on disk, and the directory is
    /// marked as cleanly closed.
    pub(crate) fn shut_down(&mut self, chance: &mut Chance, out: &mut Vec<Request>) {
        let partitions: Vec<_> =
            self.process.iter().flat_map(|process| process.replicas.keys().copied()).collect();
        for partition in partitions {
            self.checkpoint(partition, out);
        }
        let Some(process) = self.process.take() else { return };
        let flushed = process.replicas.values().all(|hosted| hosted.log.flush().is_ok());
        if flushed && !process.disk_failed {
            self.clean_shutdown_epoch = process.epoch;
        }
        drop(process);
        self.disk.kill_process(chance);
    }
}

/// What a broker needs to open a replica.
struct Home<'a> {
    disk: &'a Disk,
    scenario: &'a Scenario,
    topic: TopicId,
    broker: BrokerId,
    epoch: BrokerEpoch,
    life: Life,
}

impl Process {
    /// The replica of a partition; `None` if its log cannot be opened, which only a failing disk explains.
    fn host(
        &mut self,
        partition: PartitionId,
        home: &Home<'_>,
        config: ReplicaConfig,
        now: Timestamp,
    ) -> Option<&mut Hosted> {
        match self.replicas.entry(partition) {
            Entry::Occupied(hosted) => Some(hosted.into_mut()),
            Entry::Vacant(place) => {
                let opened =
                    home.disk.open_log(&self.dir, home.topic, partition, home.scenario.log_config(), now);
                assert!(opened.is_ok() || home.disk.is_failing(), "a log does not open: {opened:?}");
                self.hosted += 1;
                let instance = Instance { life: home.life, number: self.hosted };
                let replica = new_replica(home.broker, home.epoch, opened.as_ref().ok()?, config);
                Some(place.insert(Hosted::new(instance, partition, opened.ok()?, replica, config)))
            }
        }
    }
}

/// `min.insync.replicas` of the topic, if it was changed.
pub(crate) fn topic_minimum(image: &MetadataImage) -> Option<usize> {
    let topic = image.topics.topics().next()?;
    image.configs.resource(&ConfigResource::Topic(topic.name.clone()))?.get(MIN_INSYNC_REPLICAS)?.parse().ok()
}

fn replica_config(image: &MetadataImage, scenario: &Scenario) -> ReplicaConfig {
    let configured = usize::from(scenario.min_insync_replicas);
    ReplicaConfig {
        durability: Durability::Flushed,
        min_in_sync_replicas: topic_minimum(image).unwrap_or(configured),
        replica_lag_time_max_ms: scenario.replica_lag_time_max_ms,
    }
}

fn brokers_of(image: &MetadataImage, registration: &PartitionRegistration) -> BrokerStates {
    let known = registration.replicas.iter().filter_map(|id| image.cluster.broker(*id));
    let state = |broker: &Arc<klamm_metadata::BrokerRegistration>| BrokerState {
        epoch: broker.epoch,
        fenced: broker.fenced,
        shutting_down: broker.shutting_down,
    };
    known.map(|broker| (broker.id, state(broker))).collect()
}

fn registration_of(registration: &PartitionRegistration) -> Registration {
    Registration {
        replicas: registration.replicas.clone(),
        leader: registration.leader,
        in_sync_replicas: registration.isr.iter().copied().collect(),
        has_elr: !registration.elr.is_empty(),
        leader_epoch: registration.leader_epoch,
        partition_epoch: registration.partition_epoch,
        recovery: match registration.recovery {
            klamm_metadata::LeaderRecovery::Recovered => LeaderRecovery::Recovered,
            klamm_metadata::LeaderRecovery::Recovering => LeaderRecovery::Recovering,
        },
        last_unclean_epoch: registration.last_unclean_epoch,
        transfer: registration.transfer,
    }
}
