//! The cluster metadata: records, images and deltas.
//!
//! **For:** the records of the metadata log ([`MetadataRecord`]), the image that results from them
//! ([`MetadataImage`]), and the changes between two images for one broker ([`LocalReplicaChanges`]).
//! It also has the time on which the nodes agree ([`AgreedClock`]).
//!
//! ```text
//!   log entry --decode--> records --MetadataDelta::replay--> (delta, new image) --> publishers
//!   snapshot  --decode--> records --MetadataDelta::replay--> image --MetadataDelta::between--> the same
//! ```
//!
//! **Not for:** decisions (`control` makes them) and I/O: bytes come in and go out as values.
//!
//! **Called by:** `control`, `controller`, `broker`, `kafka-api`. **Calls:** `pb`, `types`.
//!
//! **Invariants** (`docs/internals/invariants.md`): `epochs-only-grow`, `deterministic-replay`,
//! `valid-replica-sets`.

mod agreed_clock;
mod cluster_state_key;
mod config_resource;
mod convert;
mod delta;
mod image;
mod local_changes;
mod min_isr;
mod partition;
mod persistent_map;
mod record;
mod registration;
mod replay_error;
mod shown_level;
mod snapshot;
mod snapshot_records;
mod trashed_logs;

pub use agreed_clock::{
    AgreedClock, CLOCK_TOLERANCE_MS, ClockFault, ClockVerdict, JUMP_HOLD_MS, clocks_agree,
};
pub use cluster_state_key::ClusterStateKey;
pub use config_resource::ConfigResource;
pub use convert::history::{position_from_pb, position_to_pb};
pub use convert::tiers::{pointer_from_pb, pointer_to_pb};
pub use convert::{
    BATCH_BYTES_MAX, RecordError, decode_batch, encode_batch, endpoint_from_pb, endpoint_to_pb,
    feature_from_pb, feature_to_pb, from_batch, recovery_from_pb, recovery_to_pb, to_batch,
};
pub use delta::{MetadataDelta, PartitionStep};
pub use image::{AclChange, AclDifference, StoredAcl, Undeletion};
pub use image::{
    AclIndex, BrokerLoad, ClusterImage, ConfigurationsImage, DEAD_LETTERS_LEVEL, FeaturesImage,
    GROUP_VERSION, IndexedPattern, KLAMM_VERSION, METADATA_VERSION, METADATA_VERSION_LEVELS, MetadataImage,
    MetadataProvenance, OfflineReplicasImage, PartitionCounts, ProducerIdsImage, RELEASE_0_7_LEVEL,
    SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION, TopicImage, TopicsImage, supported_features,
    validation_switch,
};
pub use image::{BrokerFile, DefaultsOwner, DeletionDefaults, UncleanDefault};
pub use image::{Goal, MirrorSettings, NodeGoal, RegistryFact};
pub use image::{HistoryImage, HistoryPosition, Timeline};
pub use image::{MIGRATED_LEVELS, MissingUpgradeStep, is_irreversible};
pub use image::{REMOTE_STORAGE_ENABLE, TiersImage, is_always_copied, is_tiered};
pub use image::{TrashImage, TrashedTopic};
pub use image::{is_used_store_entry, unreadable_store_key, used_store_entry};
pub use local_changes::{DeletedReplica, LocalReplicaChanges, ReplicaChange};
pub use min_isr::{MinIsr, SAFE_REPLICATION_FACTOR};
pub use partition::{
    LeaderRecovery, MoveReason, PartitionChanged, PartitionError, PartitionRegistration, PlannerFlags,
};
pub use persistent_map::PersistentMap;
pub use record::{MetadataRecord, ReplicasOffline};
pub use registration::{
    BrokerChanged, BrokerRegistration, DirectoryId, Endpoint, FeatureRange, IncarnationId, SecurityProtocol,
};
pub use replay_error::ReplayError;
pub use shown_level::{meant_level, shown_level};
pub use snapshot::{SnapshotError, SnapshotReader, SnapshotWriter};
pub use snapshot_records::snapshot_records;
pub use trashed_logs::{TrashedLogFate, topics_to_give_up};
