//! Three brokers of one history: their starts and stops, their clocks and settings, and what clients see.
//!
//! `replicas` copies and expires local records, `tiering` uploads and trims them, and `backups` finds out
//! whose the store is.

mod backups;
mod replicas;
mod tiering;

use std::collections::{BTreeMap, BTreeSet};

use klamm_control::ClockPoll;
use klamm_log::LogConfig;
use klamm_metadata::{AgreedClock, BrokerFile, ConfigResource, REMOTE_STORAGE_ENABLE, is_tiered};
use klamm_replica::tier::{Sighting, Tiering};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TierPointer, Timestamp, TopicId};

use self::backups::Surveyor;
use self::replicas::Log;
use super::metadata::{Metadata, PARTITION, topic_name};
use super::store::{Record, Store};
use super::{FOREVER, Site};

const MIN_IN_SYNC: usize = 2;

#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) metadata: Metadata,
    pub(super) brokers: [Broker; 3],
    /// The indexes of the brokers in the in-sync set.
    in_sync: BTreeSet<usize>,
    leader: Option<usize>,
    leader_epoch: LeaderEpoch,
    clocks: ClockPoll,
    is_tiered: bool,
    /// Whether the metadata says that a store has been claimed.
    has_used_store: bool,
    /// How many uploaded records stay on the disks.
    local_records: i64,
    /// The cluster's `klamm.trash.retention.ms`.
    grace_ms: i64,
}

#[derive(Clone)]
pub(super) struct Broker {
    pub(super) id: BrokerId,
    /// `log.retention.ms` in its file.
    pub(super) file_retention_ms: i64,
    pub(super) has_own_directory: bool,
    pub(super) clock_error_ms: i64,
    /// When the files on its disk were created, in an arbitrary unit.
    disk: u64,
    /// The port of the controller in its file.
    controller_port: u16,
    logs: BTreeMap<TopicId, Log>,
    process: Option<Process>,
}

#[derive(Clone)]
struct Process {
    epoch: BrokerEpoch,
    clock: AgreedClock,
    /// The topic's settings, as this broker applies them.
    config: LogConfig,
    tiering: Tiering,
    sighting: Option<Sighting>,
    surveyor: Surveyor,
    /// Whether the broker has raised an alarm in the last tick.
    has_alarm: bool,
}

impl Broker {
    pub(super) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    pub(super) fn lose_disk(&mut self, site: &mut Site) {
        self.logs.clear();
        self.disk = site.chance.bits();
    }

    pub(super) fn lose_ids(&mut self) {
        self.logs.values_mut().for_each(|log| log.has_id = false);
    }

    fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("only a running broker works")
    }

    fn wall(&self, site: &Site) -> Timestamp {
        site.now.plus_millis(self.clock_error_ms)
    }

    fn agreed(&self, site: &Site) -> Option<Timestamp> {
        self.process.as_ref()?.clock.agreed(site.now, self.wall(site))
    }

    fn file(&self, site: &Site) -> BrokerFile {
        let given =
            [("log.retention.ms", self.file_retention_ms), ("klamm.trash.retention.ms", site.grace_ms)];
        let given = BTreeMap::from(given.map(|(name, value)| (name, value.to_string())));
        BrokerFile::new(|name| given.get(name).map(String::as_str))
    }

    /// What this broker takes for the store; `None` if its calls fail.
    fn store<'a>(&self, site: &'a Site) -> Option<&'a Store> {
        if self.has_own_directory {
            Some(&site.own_directory)
        } else {
            (!site.is_store_away).then_some(&site.store)
        }
    }

    fn store_mut<'a>(&self, site: &'a mut Site) -> Option<&'a mut Store> {
        match self.has_own_directory {
            true => Some(&mut site.own_directory),
            false => (!site.is_store_away).then_some(&mut site.store),
        }
    }
}

impl Cluster {
    /// A new, running cluster that keeps everything.
    pub(super) fn found(site: &mut Site) -> Self {
        let mut cluster = Self::on_empty_disks(Metadata::found(&mut site.chance), [FOREVER; 3], site);
        cluster.start_all(site);
        cluster
    }

    /// Stopped brokers with these defaults in their files. Their logs are empty, as an operator has decided.
    pub(super) fn on_empty_disks(metadata: Metadata, files: [i64; 3], site: &mut Site) -> Self {
        let logs: BTreeMap<_, _> = metadata.topic().map(|topic| (topic, Log::new())).into_iter().collect();
        let disks = [(); 3].map(|()| site.chance.bits());
        let broker = |index: usize| Broker {
            id: BrokerId(index as i32 + 1),
            file_retention_ms: files[index],
            has_own_directory: false,
            clock_error_ms: 0,
            disk: disks[index],
            controller_port: 1,
            logs: logs.clone(),
            process: None,
        };
        Self {
            metadata,
            brokers: [0, 1, 2].map(broker),
            in_sync: BTreeSet::from([0, 1, 2]),
            leader: None,
            leader_epoch: LeaderEpoch(0),
            clocks: ClockPoll::default(),
            is_tiered: false,
            has_used_store: false,
            local_records: [0, 2, 1_000][site.chance.range(0, 2) as usize],
            grace_ms: 0,
        }
    }

    /// Snapshots of all disks, on other machines that have the same names.
    pub(super) fn disks(&self) -> Self {
        let mut copy = self.clone();
        copy.kill_all();
        for broker in &mut copy.brokers {
            broker.has_own_directory = false;
            broker.clock_error_ms = 0;
        }
        copy
    }

    /// Turns snapshots into copies of their files, or gives the cluster other addresses.
    pub(super) fn move_elsewhere(&mut self, site: &mut Site) {
        let has_new_files = site.chance.per_mille(500);
        for broker in &mut self.brokers {
            match has_new_files {
                true => broker.disk = site.chance.bits(),
                false => broker.controller_port += 1,
            }
        }
    }

    pub(super) fn files(&self) -> [i64; 3] {
        self.brokers.each_ref().map(|broker| broker.file_retention_ms)
    }

    pub(super) fn is_running(&self) -> bool {
        self.brokers.iter().any(Broker::is_running)
    }

    fn running(&self) -> Vec<usize> {
        (0..3).filter(|index| self.brokers[*index].is_running()).collect()
    }

    pub(super) fn kill_all(&mut self) {
        self.brokers.iter_mut().for_each(|broker| broker.process = None);
        self.leader = None;
    }

    pub(super) fn start_all(&mut self, site: &mut Site) {
        self.metadata.start_timeline(&mut site.chance);
        self.clocks = ClockPoll::default();
        (0..3).for_each(|index| self.start(index, site));
    }

    pub(super) fn stop(&mut self, index: usize) {
        self.brokers[index].process = None;
        self.leave_in_sync_set(index);
        self.elect();
    }

    pub(super) fn start(&mut self, index: usize, site: &Site) {
        let broker = &mut self.brokers[index];
        let epoch = self.metadata.register(broker.id, broker.file(site));
        broker.process = Some(Process {
            epoch,
            clock: AgreedClock::default(),
            config: LogConfig::default(),
            tiering: Tiering::new(),
            sighting: None,
            surveyor: Surveyor::default(),
            has_alarm: false,
        });
        self.apply_settings(site);
        self.open_log(index);
        self.elect();
    }

    /// Gives each broker the settings that follow from the metadata and its file.
    pub(super) fn apply_settings(&mut self, site: &Site) {
        let image = &self.metadata.image;
        let own = image.configs.value(&ConfigResource::Topic(topic_name()), "retention.ms");
        self.is_tiered = is_tiered(image, &topic_name());
        self.grace_ms = image.trash_retention_ms();
        for broker in self.brokers.iter_mut().filter(|broker| broker.is_running()) {
            let default = || image.defaults_for(broker.id, broker.file(site)).get("log.retention.ms");
            let retention_ms = own.map(str::to_owned).or_else(default).and_then(|text| text.parse().ok());
            broker.process().config.retention_ms = retention_ms.filter(|limit| *limit != FOREVER);
        }
    }

    pub(super) fn create_topic(&mut self, site: &mut Site, is_tiered: bool) {
        self.metadata.create_topic(self.brokers.iter().map(|broker| broker.id).collect(), &mut site.chance);
        self.set_tiered(is_tiered, site);
        self.in_sync = self.running().into_iter().collect();
        let topic = self.topic().expect("it was just created");
        for index in self.running() {
            self.brokers[index].logs.insert(topic, Log::new());
            self.brokers[index].process().tiering = Tiering::new();
        }
        self.leader = None;
        self.elect();
    }

    pub(super) fn in_sync_set(&self) -> BTreeSet<usize> {
        self.in_sync.clone()
    }

    /// Serves a topic that has taken its name back, and had this in-sync set at its deletion.
    pub(super) fn resume_topic(&mut self, in_sync: BTreeSet<usize>, site: &Site) {
        self.in_sync = in_sync;
        for process in self.brokers.iter_mut().filter_map(|broker| broker.process.as_mut()) {
            process.tiering = Tiering::new();
            process.sighting = None;
        }
        self.apply_settings(site);
        self.leader = None;
        self.elect();
    }

    /// Whether a disk or the store has this record of any topic.
    pub(super) fn keeps(&self, site: &Site, topic: TopicId, offset: Offset, record: Record) -> bool {
        let pointer = self.metadata.image.tiers.pointer(topic, PARTITION);
        let local = self.brokers.iter().filter_map(|broker| broker.logs.get(&topic)?.get(offset));
        local
            .chain(pointer.and_then(|pointer| site.store.read(topic, pointer, offset)))
            .any(|kept| kept == record)
    }

    pub(super) fn set_tiered(&mut self, is_on: bool, site: &Site) {
        let settings = [(REMOTE_STORAGE_ENABLE, is_on), ("remote.log.delete.on.disable", true)];
        self.metadata.alter(&settings.map(|(name, value)| (name, Some(value.to_string()))));
        self.apply_settings(site);
    }

    pub(super) fn set_retention(&mut self, retention_ms: Option<i64>, site: &Site) {
        self.metadata.alter(&[("retention.ms", retention_ms.map(|limit| limit.to_string()))]);
        self.apply_settings(site);
    }

    pub(super) fn is_tiered(&self) -> bool {
        self.is_tiered
    }

    pub(super) fn topic(&self) -> Option<TopicId> {
        self.metadata.topic()
    }

    pub(super) fn pointer(&self) -> TierPointer {
        self.metadata.pointer().unwrap_or(TierPointer::EMPTY)
    }

    /// The agreed time of the active controller, which is the first node that runs.
    pub(super) fn time(&self, site: &Site) -> Option<Timestamp> {
        self.brokers.iter().find(|broker| broker.is_running())?.agreed(site)
    }

    pub(super) fn tick(&mut self, site: &mut Site) {
        let running = self.running();
        let Some(&controller) = running.first() else { return };
        self.compare_clocks(controller, site);
        self.metadata.commit(self.metadata.control().expire_trash(self.time(site)));
        for &index in &running {
            let wall = self.brokers[index].wall(site);
            let process = self.brokers[index].process();
            process.has_alarm = process.clock.fault(site.now, wall).is_some();
            self.survey(index, site);
            self.settle_deleted_logs(index);
        }
        for &index in &running {
            self.replicate(index, site);
            self.expire_locally(index, site);
            self.run_tiering(index, site);
        }
    }

    fn compare_clocks(&mut self, controller: usize, site: &Site) {
        for broker in self.brokers.iter().filter(|broker| broker.is_running()) {
            self.clocks.on_heartbeat(broker.id, site.now, broker.wall(site));
        }
        let controller = &self.brokers[controller];
        let verdict =
            self.clocks.verdict(&self.metadata.image, controller.id, site.now, controller.wall(site));
        for process in self.brokers.iter_mut().filter_map(|broker| broker.process.as_mut()) {
            process.clock.on_verdict(site.now, verdict);
            process.clock.on_metadata_current(site.now);
        }
    }

    /// A model of `klamm cluster health`, as of the last tick.
    pub(super) fn is_healthy(&self) -> bool {
        let is_quiet = |broker: &Broker| broker.process.as_ref().is_some_and(|process| !process.has_alarm);
        self.brokers.iter().all(is_quiet) && self.in_sync.len() == 3
    }

    /// What a consumer gets from the leader.
    pub(super) fn read(&self, site: &Site, offset: Offset) -> Option<Record> {
        let log = self.log(self.leader?).filter(|log| offset >= log.start)?;
        let remote = || self.brokers[self.leader?].store(site)?.read(self.topic()?, &self.pointer(), offset);
        log.get(offset).or_else(remote)
    }
}
