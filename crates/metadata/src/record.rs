//! The records of the metadata log. `klamm-control` decides on them, `convert` encodes them, and
//! `MetadataDelta::replay` applies them to an image.

use klamm_types::{
    BrokerEpoch, BrokerId, PartitionId, ProducerId, QuorumId, TierPointer, Timestamp, TopicId, TopicName,
};

use crate::{
    AclChange, BrokerChanged, BrokerFile, BrokerRegistration, ClusterStateKey, ConfigResource, DefaultsOwner,
    DeletionDefaults, MetadataImage, PartitionChanged, PartitionRegistration, RegistryFact, Timeline,
    Undeletion,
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
        /// The topic's name, which no other topic has at this time.
        name: TopicName,
    },
    /// A topic was deleted, with its partitions and settings.
    TopicDeleted {
        id: TopicId,
    },
    /// A deleted topic is in the [trash](crate::TrashImage). For a topic that is there already, the record
    /// sets the time. This record and the next three need `klamm.deletion.version` 1.
    TopicTrashed {
        id: TopicId,
        sequence: u64,
        deleted_at: Option<Timestamp>,
    },
    /// A topic has left the trash, and its records are to be deleted.
    TopicPurged {
        id: TopicId,
    },
    /// A topic has left the trash and exists again, without partitions and settings yet.
    TopicUndeleted {
        id: TopicId,
        name: TopicName,
    },
    /// A broker's logs of a topic in the trash are gone, or may lack records.
    TrashedLogsLost {
        id: TopicId,
        broker: BrokerId,
        /// Whether the broker deletes them to make room. Otherwise they may only be out of reach.
        is_given_up: bool,
    },
    /// A partition exists.
    PartitionCreated {
        topic: TopicId,
        /// The number that follows the topic's last partition.
        partition: PartitionId,
        registration: PartitionRegistration,
    },
    PartitionChanged(PartitionChanged),
    /// A setting has a new value, or was removed.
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
        /// The epoch of that broker's registration.
        epoch: BrokerEpoch,
        /// The end of the block, exclusive.
        end: ProducerId,
    },
    /// A broker cannot serve some of its replicas; from `metadata.version` 4 on.
    ReplicasOffline(ReplicasOffline),
    /// Sets the permanent id of the quorum.
    QuorumFounded {
        id: QuorumId,
    },
    /// The following records belong to this timeline. It needs `metadata.version` 8.
    TimelineStarted(Timeline),
    /// Replaces the whole image, except for its provenance, after the quorum has lost metadata. It needs
    /// `metadata.version` 8.
    ImageRestored(Box<MetadataImage>),
    /// A partition has a new state in the object store. It needs `metadata.version` 8.
    PartitionTiered {
        topic: TopicId,
        partition: PartitionId,
        pointer: TierPointer,
    },
    /// Says whether the object store may still have objects of a deleted topic. It needs `metadata.version`
    /// 8.
    PendingSweep {
        topic: TopicId,
        exists: bool,
    },
}

impl MetadataRecord {
    /// Whether the record changes topics, assignments or settings. A restore compares histories by these
    /// edits.
    pub(crate) fn is_edit(&self) -> bool {
        match self {
            Self::TopicCreated { .. }
            | Self::TopicDeleted { .. }
            | Self::TopicTrashed { .. }
            | Self::TopicPurged { .. }
            | Self::TopicUndeleted { .. }
            | Self::PartitionCreated { .. }
            | Self::ConfigChanged { .. } => true,
            Self::PartitionChanged(change) => change.replicas.is_some(),
            _ => false,
        }
    }
}

impl ClusterStateKey {
    /// The record that sets or removes the key with this name after the prefix.
    pub fn record(self, name: impl std::fmt::Display, value: Option<String>) -> MetadataRecord {
        MetadataRecord::ConfigChanged { resource: ConfigResource::Planner, key: self.with(name), value }
    }
}

impl Undeletion {
    /// The record that stores this for `topic`.
    pub fn record(self, topic: TopicId) -> MetadataRecord {
        ClusterStateKey::Undeleted.record(topic, Some(self.value()))
    }
}

impl AclChange<'_> {
    /// The record that stores the change.
    pub fn record(self) -> MetadataRecord {
        ClusterStateKey::AclChange.record(self.name(), Some(self.value()))
    }

    /// The record that forgets the change.
    pub fn tombstone(self) -> MetadataRecord {
        ClusterStateKey::AclChange.record(self.name(), None)
    }
}

impl From<RegistryFact<'_>> for MetadataRecord {
    fn from(fact: RegistryFact<'_>) -> Self {
        Self::ConfigChanged { resource: ConfigResource::Planner, key: fact.key(), value: Some(fact.value()) }
    }
}

impl BrokerFile {
    /// Returns the record that stores this as the file of `broker`.
    pub fn record(&self, broker: BrokerId) -> MetadataRecord {
        let key = DefaultsOwner::Broker(broker).key();
        MetadataRecord::ConfigChanged {
            resource: ConfigResource::Planner,
            key,
            value: Some(self.to_string()),
        }
    }
}

impl DeletionDefaults {
    /// Returns the record that stores these values for `owner`, or that removes its entry if there are none.
    pub fn record(&self, owner: DefaultsOwner) -> MetadataRecord {
        let value = (!self.is_empty()).then(|| self.to_string());
        MetadataRecord::ConfigChanged { resource: ConfigResource::Planner, key: owner.key(), value }
    }
}

/// Replicas that a broker cannot serve because their log directory has failed or is missing. They stay
/// offline until the broker registers again or the partition no longer has a replica there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicasOffline {
    pub broker: BrokerId,
    /// The epoch of the broker's registration.
    pub epoch: BrokerEpoch,
    pub replicas: Vec<(TopicId, PartitionId)>,
}

impl ReplicasOffline {
    /// The most replicas in one record, so that a batch of a thousand records stays within the size limit.
    pub const REPLICAS_MAX: usize = 500;
}
