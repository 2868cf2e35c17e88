//! The records of the metadata log.

use klamm_types::{
    BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, PartitionId, ProducerId, QuorumId, TierPointer,
    TopicId, TopicName,
};

use crate::{
    BrokerRegistration, LeaderRecovery, MetadataImage, PartitionRegistration, PlannerMarks, Timeline,
};

/// A record of the metadata log. An image changes only by replaying records in the order of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MetadataRecord {
    /// A broker registered; it replaces an earlier registration of that id.
    BrokerRegistered(BrokerRegistration),
    /// A registered broker's state changed: fenced, shutting down or cordoned.
    BrokerChanged(BrokerChanged),
    /// The registration of a broker was removed.
    BrokerUnregistered {
        broker: BrokerId,
        /// The registration that ends.
        epoch: BrokerEpoch,
    },
    /// A topic exists, without partitions yet.
    TopicCreated {
        id: TopicId,
        /// Its name, which no other topic has at this time.
        name: TopicName,
    },
    /// A topic was deleted, with its partitions and settings.
    TopicDeleted {
        id: TopicId,
    },
    /// A partition exists.
    PartitionCreated {
        topic: TopicId,
        /// The number that follows the topic's last partition.
        partition: PartitionId,
        registration: PartitionRegistration,
    },
    PartitionChanged(PartitionChanged),
    /// A setting has a new value, or none of its own any more.
    ConfigChanged {
        resource: ConfigResource,
        key: String,
        /// The value; `None` removes it.
        value: Option<String>,
    },
    /// The cluster uses a feature at this level; 0 is off.
    FeatureLevelSet {
        /// For example `metadata.version`.
        name: String,
        level: u16,
    },
    /// All producer ids below `end` are allocated (KIP-730).
    ProducerIdsAllocated {
        /// The broker that got the newest block.
        broker: BrokerId,
        /// Its registration.
        epoch: BrokerEpoch,
        /// Exclusive end.
        end: ProducerId,
    },
    /// A broker cannot serve some of its replicas; from `metadata.version` 4 on.
    ReplicasOffline(ReplicasOffline),
    /// Sets the permanent id of the quorum.
    QuorumFounded {
        id: QuorumId,
    },
    /// The following records belong to this timeline; from `metadata.version` 8 on, like the next variant.
    TimelineStarted(Timeline),
    /// Replaces the whole image, except for its provenance, after the quorum has lost metadata.
    ImageRestored(Box<MetadataImage>),
    /// The state of a partition in the object store; from `metadata.version` 8 on, like the next variant.
    PartitionTiered {
        topic: TopicId,
        partition: PartitionId,
        pointer: TierPointer,
    },
    /// Whether the object store may still have objects of a deleted topic.
    TierTombstone {
        topic: TopicId,
        exists: bool,
    },
}

/// Changes of a broker's registration; `None` means unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerChanged {
    pub broker: BrokerId,
    /// The registration that changes.
    pub epoch: BrokerEpoch,
    /// Fenced or not.
    pub fenced: Option<bool>,
    /// Whether it is in a controlled shutdown.
    pub shutting_down: Option<bool>,
    /// Whether it gets no new replicas.
    pub cordoned: Option<bool>,
}

impl BrokerChanged {
    /// A change of this registration that changes nothing yet.
    pub fn of(registration: &BrokerRegistration) -> Self {
        Self {
            broker: registration.id,
            epoch: registration.epoch,
            fenced: None,
            shutting_down: None,
            cordoned: None,
        }
    }
}

/// Replicas that a broker cannot serve because their log directory has failed or is missing. They stay offline until
/// the broker registers again or the partition no longer has a replica there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicasOffline {
    pub broker: BrokerId,
    /// Its registration.
    pub epoch: BrokerEpoch,
    pub replicas: Vec<(TopicId, PartitionId)>,
}

impl ReplicasOffline {
    /// The most replicas in one record, so that a batch of a thousand records stays within the size limit.
    pub const REPLICAS_MAX: usize = 500;
}

/// Changes of a partition; `None` means unchanged. The epochs are the new ones.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionChanged {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// See [`PartitionRegistration::replicas`].
    pub replicas: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::isr`].
    pub isr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::elr`].
    pub elr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::unverified_elr`].
    pub unverified_elr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::last_known_elr`].
    pub last_known_elr: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::adding`].
    pub adding: Option<Vec<BrokerId>>,
    /// See [`PartitionRegistration::removing`].
    pub removing: Option<Vec<BrokerId>>,
    /// The new leader; `Some(None)` if there is none any more.
    pub leader: Option<Option<BrokerId>>,
    /// The leader epoch from now on: as before, or one more.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch from now on: one more than before.
    pub partition_epoch: PartitionEpoch,
    /// See [`PartitionRegistration::recovery`].
    pub recovery: Option<LeaderRecovery>,
    /// See [`PartitionRegistration::last_unclean_epoch`]; it is never unset.
    pub last_unclean_epoch: Option<LeaderEpoch>,
    /// See [`PartitionRegistration::marks`].
    pub marks: Option<PlannerMarks>,
}

impl PartitionChanged {
    /// The change from `old` to `new`: the fields that differ, and the new epochs.
    pub fn between(
        topic: TopicId,
        partition: PartitionId,
        old: &PartitionRegistration,
        new: &PartitionRegistration,
    ) -> Self {
        let changed = |old: &Vec<BrokerId>, new: &Vec<BrokerId>| (old != new).then(|| new.clone());
        Self {
            topic,
            partition,
            replicas: changed(&old.replicas, &new.replicas),
            isr: changed(&old.isr, &new.isr),
            elr: changed(&old.elr, &new.elr),
            unverified_elr: changed(&old.unverified_elr, &new.unverified_elr),
            last_known_elr: changed(&old.last_known_elr, &new.last_known_elr),
            adding: changed(&old.adding, &new.adding),
            removing: changed(&old.removing, &new.removing),
            leader: (old.leader != new.leader).then_some(new.leader),
            leader_epoch: new.leader_epoch,
            partition_epoch: new.partition_epoch,
            recovery: (old.recovery != new.recovery).then_some(new.recovery),
            last_unclean_epoch: new
                .last_unclean_epoch
                .filter(|_| old.last_unclean_epoch != new.last_unclean_epoch),
            marks: (old.marks != new.marks).then_some(new.marks),
        }
    }

    /// The registration that follows `old`; the inverse of [`between`](Self::between).
    pub fn merge_into(&self, old: &PartitionRegistration) -> PartitionRegistration {
        let merged = |new: &Option<Vec<BrokerId>>, old: &Vec<BrokerId>| new.as_ref().unwrap_or(old).clone();
        PartitionRegistration {
            replicas: merged(&self.replicas, &old.replicas),
            isr: merged(&self.isr, &old.isr),
            elr: merged(&self.elr, &old.elr),
            unverified_elr: merged(&self.unverified_elr, &old.unverified_elr),
            last_known_elr: merged(&self.last_known_elr, &old.last_known_elr),
            adding: merged(&self.adding, &old.adding),
            removing: merged(&self.removing, &old.removing),
            leader: self.leader.unwrap_or(old.leader),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            recovery: self.recovery.unwrap_or(old.recovery),
            last_unclean_epoch: self.last_unclean_epoch.or(old.last_unclean_epoch),
            marks: self.marks.unwrap_or(old.marks),
        }
    }
}

/// The resource that has a setting.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ConfigResource {
    /// A topic. Its settings are removed when it is deleted.
    Topic(TopicName),
    Broker(BrokerId),
    /// The default of all brokers.
    BrokerDefault,
    /// A consumer, share or streams group; it need not exist (KIP-848).
    Group(String),
    /// A subscription to client metrics (KIP-714).
    ClientMetrics(String),
    /// A user, with its SCRAM credentials by mechanism; like the variants below, from `metadata.version` 5 on.
    User(String),
    /// The ACLs of the resource pattern with this stored name.
    Acls(String),
    /// The quotas of the entity with this stored name.
    Quota(String),
    /// The delegation token with this id.
    DelegationToken(String),
    /// The [wishes](crate::Wish) for the planner; from `metadata.version` 8 on.
    Planner,
}

impl ConfigResource {
    /// Whether older nodes cannot read it: those that know only levels below [`SECURITY_LEVEL`](crate::SECURITY_LEVEL).
    pub const fn is_about_security(&self) -> bool {
        matches!(self, Self::User(_) | Self::Acls(_) | Self::Quota(_) | Self::DelegationToken(_))
    }
}
