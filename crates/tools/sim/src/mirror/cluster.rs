//! The three brokers of the copy. The controller's decisions about the topic are real. Elections are a model,
//! in which all replicas stay in sync.

use std::sync::Arc;

use klamm_control::{NewTopic, ProducerIdControl};
use klamm_log::{Log, LogConfig, MirrorConfig};
use klamm_metadata::BrokerFile;
use klamm_replica::mirror::is_discarded;
use klamm_replica::{BrokerState, LeaderRecovery, Registration, ReplicaConfig};
use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, MIRROR_SOURCE, MIRROR_STATE, MirrorState, Offset, PartitionEpoch,
    PartitionId, ProducerId, Timestamp,
};

use crate::chance::Chance;
use crate::disk::Disk;
use crate::hosted::{Hosted, Request, new_replica};
use crate::message::{Instance, Life};
use crate::mistakes::Metadata;
use crate::quorum::{AnySetting, TOPIC};

pub(super) const BROKERS: [BrokerId; 3] = [BrokerId(0), BrokerId(1), BrokerId(2)];
const PARTITION: PartitionId = PartitionId(0);
const BROKER_EPOCH: BrokerEpoch = BrokerEpoch(1);

/// What the metadata says about the partition.
#[derive(Clone, Copy)]
struct Image {
    leader: BrokerId,
    epoch: i32,
    state: MirrorState,
    restart: Option<LeaderEpoch>,
}

struct Broker {
    disk: Disk,
    hosted: Hosted,
    /// The index of the image that it applies next.
    next_image: usize,
}

pub(super) struct Cluster {
    metadata: Metadata,
    images: Vec<Image>,
    brokers: Vec<Broker>,
}

fn log_config(state: MirrorState) -> LogConfig {
    let mirror = MirrorConfig { source: None, state: Some(state) };
    LogConfig { mirror, segment_bytes: 2_000, ..LogConfig::default() }
}

fn replica_config() -> ReplicaConfig {
    ReplicaConfig { replica_lag_time_max_ms: 3_600_000, ..ReplicaConfig::default() }
}

fn open(metadata: &Metadata, disk: &Disk, (broker, life): (BrokerId, Life), now: Timestamp) -> Hosted {
    let topic = metadata.topic().expect("the topic exists");
    let log = disk.open_log(&disk.open().0, topic, PARTITION, log_config(MirrorState::Mirroring), now);
    let log = log.expect("a log recovers from a power cut");
    let replica = new_replica(broker, BROKER_EPOCH, &log, replica_config());
    Hosted::new(Instance { life, number: 0 }, PARTITION, log, replica, replica_config())
}

impl Cluster {
    /// Founds a cluster that has given out producer ids, and creates the mirror in it. Also returns the first
    /// producer id after that.
    pub(super) fn create_mirror(chance: &mut Chance) -> (Metadata, ProducerId) {
        let mut metadata = Metadata::found(chance);
        let epoch = metadata.register(BROKERS[0], BrokerFile::default());
        let allocate = |metadata: &mut Metadata| {
            let block = ProducerIdControl::new(&metadata.image).allocate(BROKERS[0], epoch);
            metadata.commit(block.expect("the broker is registered")).first
        };
        allocate(&mut metadata);
        let settings = [(MIRROR_SOURCE, "source"), (MIRROR_STATE, MirrorState::Mirroring.as_str())];
        let topic = NewTopic {
            name: TOPIC.to_owned(),
            partitions: Some(1),
            replication_factor: Some(1),
            configs: settings.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            ..NewTopic::default()
        };
        let created = metadata.control().create_topics(&[topic], &AnySetting, chance.source());
        assert!(metadata.commit(created).iter().all(Result::is_ok), "the controller creates a mirror");
        let first = allocate(&mut metadata);
        (metadata, first)
    }

    pub(super) fn start(metadata: Metadata, now: Timestamp, chance: &mut Chance) -> Self {
        let brokers = BROKERS.map(|id| {
            let disk = Disk::empty(chance);
            Broker { hosted: open(&metadata, &disk, (id, Life(0)), now), disk, next_image: 0 }
        });
        let first = Image { leader: BROKERS[0], epoch: 0, state: MirrorState::Mirroring, restart: None };
        Self { metadata, images: vec![first], brokers: brokers.into() }
    }

    fn newest(&self) -> Image {
        self.images[self.images.len() - 1]
    }

    pub(super) fn leader(&self) -> BrokerId {
        self.newest().leader
    }

    pub(super) fn logs(&self) -> impl Iterator<Item = &Arc<Log>> {
        self.brokers.iter().map(|broker| &broker.hosted.log)
    }

    pub(super) fn hosted(&mut self, broker: BrokerId) -> &mut Hosted {
        &mut self.brokers[broker.0.unsigned_abs() as usize].hosted
    }

    /// Returns `None` if the broker has restarted since.
    pub(super) fn of_instance(&mut self, broker: BrokerId, instance: Instance) -> Option<&mut Hosted> {
        Some(self.hosted(broker)).filter(|hosted| hosted.instance == instance)
    }

    pub(super) fn set_state(&mut self, state: MirrorState) {
        self.metadata.alter(&[(MIRROR_STATE, Some(state.to_string()))]);
        self.images.push(Image { state, ..self.newest() });
    }

    pub(super) fn restart_copy(&mut self) {
        let epoch = self.newest().epoch + 1;
        self.images.push(Image { epoch, restart: Some(LeaderEpoch(epoch)), ..self.newest() });
    }

    pub(super) fn restart_epoch(&self) -> Option<LeaderEpoch> {
        self.newest().restart
    }

    /// Sometimes elects a leader, and sometimes cuts a broker's power before that.
    pub(super) fn cause_fault(&mut self, now: Timestamp, chance: &mut Chance) {
        if !chance.per_mille(60) {
            return;
        }
        let leader = BROKERS[chance.range(0, 2) as usize];
        self.images.push(Image { leader, epoch: self.newest().epoch + 1, ..self.newest() });
        if chance.per_mille(400) {
            let index = chance.range(0, 2) as usize;
            let broker = &mut self.brokers[index];
            broker.disk.cut_power(chance);
            let life = Life(broker.hosted.instance.life.0 + 1);
            broker.hosted = open(&self.metadata, &broker.disk, (BROKERS[index], life), now);
            broker.next_image = self.images.len() - 1;
        }
    }

    pub(super) fn apply_next_image(&mut self, id: BrokerId, now: Timestamp, out: &mut Vec<Request>) {
        let broker = &mut self.brokers[id.0.unsigned_abs() as usize];
        let Some(image) = self.images.get(broker.next_image) else { return };
        broker.next_image += 1;
        let known = broker.hosted.replica.registration().map(|known| known.leader_epoch);
        if let Some(restart) = image.restart.filter(|restart| known < Some(*restart))
            && is_discarded(restart, LeaderEpoch(image.epoch), broker.hosted.log.latest_epoch())
        {
            let log = Arc::clone(&broker.hosted.log);
            log.truncate_fully_and_start_at(Offset::ZERO, now).expect("a log can be emptied");
            let replica = new_replica(id, BROKER_EPOCH, &log, replica_config());
            let instance = Instance { number: broker.hosted.instance.number + 1, ..broker.hosted.instance };
            broker.hosted = Hosted::new(instance, PARTITION, log, replica, replica_config());
        }
        broker.hosted.log.set_config(Arc::new(log_config(image.state)));
        let registration = Registration {
            replicas: BROKERS.into(),
            leader: Some(image.leader),
            in_sync_replicas: BROKERS.into(),
            has_elr: false,
            leader_epoch: LeaderEpoch(image.epoch),
            partition_epoch: PartitionEpoch(image.epoch),
            recovery: LeaderRecovery::Recovered,
            last_unclean_epoch: None,
            transfer: None,
        };
        let state = BrokerState { epoch: BROKER_EPOCH, fenced: false, shutting_down: false };
        let brokers = BROKERS.map(|id| (id, state)).into();
        broker.hosted.on_image(now, replica_config(), (registration, brokers), out);
    }

    /// Whether all brokers have the newest image, and all that one of them has is committed everywhere.
    pub(super) fn is_settled(&self) -> bool {
        let end = self.logs().map(|log| log.log_end_offset()).max();
        self.brokers.iter().all(|broker| broker.next_image == self.images.len())
            && self.logs().all(|log| Some(log.high_watermark()) == end)
    }
}
