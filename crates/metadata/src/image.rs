//! The metadata image: the state of the cluster after replaying the records up to some offset.

mod acl_changes;
mod acl_index;
mod broker_file;
mod cluster;
mod configs;
mod defaults;
mod features;
mod goals;
mod history;
mod mirrors;
mod offline;
mod producer_ids;
mod registry_facts;
mod renamed;
mod store_access;
mod tiers;
mod topics;
mod trash;
mod undeletions;
mod upgrade;

pub use acl_changes::{AclChange, AclDifference, StoredAcl};
pub use acl_index::{AclIndex, IndexedPattern};
pub use broker_file::BrokerFile;
pub use cluster::ClusterImage;
pub use configs::ConfigurationsImage;
pub use defaults::{DefaultsOwner, DeletionDefaults, UncleanDefault};
pub use features::{
    DEAD_LETTERS_LEVEL, FeaturesImage, GROUP_VERSION, KLAMM_VERSION, METADATA_VERSION,
    METADATA_VERSION_LEVELS, MIGRATED_LEVELS, RELEASE_0_7_LEVEL, SHARE_VERSION, STREAMS_VERSION,
    TRANSACTION_VERSION, is_irreversible, supported_features, validation_switch,
};
pub use goals::{Goal, NodeGoal};
pub use history::{HistoryImage, HistoryPosition, Timeline};
use klamm_types::{Offset, QuorumId};
pub use mirrors::MirrorSettings;
pub use offline::OfflineReplicasImage;
pub use producer_ids::ProducerIdsImage;
pub use registry_facts::RegistryFact;
pub use store_access::{is_used_store_entry, unreadable_store_key, used_store_entry};
pub use tiers::{REMOTE_STORAGE_ENABLE, TiersImage, is_always_copied, is_tiered};
pub use topics::{BrokerLoad, PartitionCounts, TopicImage, TopicsImage};
pub use trash::{TrashImage, TrashedTopic};
pub use undeletions::Undeletion;
pub use upgrade::MissingUpgradeStep;

/// The last entry of the metadata log that an image includes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MetadataProvenance {
    /// The last offset that was replayed, inclusive; -1 for the empty log.
    pub last_offset: Offset,
    /// The term of the entry at that offset; -1 for the empty log.
    pub last_epoch: i64,
}

impl MetadataProvenance {
    /// Nothing has been replayed.
    pub const EMPTY: Self = Self { last_offset: Offset(-1), last_epoch: -1 };
}

impl Default for MetadataProvenance {
    fn default() -> Self {
        Self::EMPTY
    }
}

/// Everything known about the cluster at one offset. Immutable; a copy costs a few pointers.
///
/// It changes only by [`MetadataDelta::replay`](crate::MetadataDelta::replay) (`deterministic-replay`). Two
/// images with equal provenance are equal, and so are the bytes of their snapshots.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetadataImage {
    pub provenance: MetadataProvenance,
    pub topics: TopicsImage,
    /// Deleted topics that can come back.
    pub trash: TrashImage,
    pub cluster: ClusterImage,
    /// Replicas that their brokers cannot serve.
    pub offline: OfflineReplicasImage,
    pub configs: ConfigurationsImage,
    pub features: FeaturesImage,
    /// The producer ids that have been allocated to brokers.
    pub producer_ids: ProducerIdsImage,
    /// The id of the metadata quorum; `None` only before its first records, or below level 3 of
    /// `metadata.version`.
    pub quorum_id: Option<QuorumId>,
    pub history: HistoryImage,
    pub tiers: TiersImage,
}

impl MetadataImage {
    /// Returns the image of an empty log.
    pub fn empty() -> Self {
        Self::default()
    }
}
