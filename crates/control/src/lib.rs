//! The decisions of the active controller.
//!
//! **For:** turning a request into metadata records. Each decision takes the newest image, the brokers' liveness, the
//! request, the time and a source of randomness, and returns a [`ControlResult`]: records to append, and the response
//! to send once they are committed. Equal inputs give equal results, byte for byte.
//!
//! **Not for:** changing an image (only `MetadataDelta::replay` does), clocks, sockets, the quorum.
//!
//! **Called by:** `controller`, and by the simulation. **Calls:** `metadata`, `types`.
//!
//! ```text
//!   request ──> *Control(image, config) ──> Err(refusal)
//!                                      └──> ControlResult { records, response }
//!                                               │ entries, appended in the term of the image
//!                                               v
//!                                     commit, replay, answer
//! ```
//!
//! **Invariants** (`docs/internals/invariants.md`), asserted for every decision: `valid-replica-sets`,
//! `last-known-elr-kept`, `epochs-only-grow`.

mod alter_partition;
mod balancer;
mod cluster_control;
mod config;
mod configuration_control;
mod draft;
mod election;
mod error_code;
mod feature_control;
mod invariants;
mod liveness;
mod offline_replicas;
mod partition_change;
mod placement;
mod producer_id_control;
mod randomness;
mod reassignment;
mod recovery;
mod replication_control;
mod restore;
mod result;
mod settings;
mod topics;

pub use alter_partition::{
    AlterPartitionError, AlterPartitionRequest, IsrError, IsrMember, IsrProposal, IsrResponse, PartitionState,
};
pub use balancer::LeaderBalancer;
pub use cluster_control::{
    ClusterControl, HeartbeatRequest, HeartbeatResponse, LifecycleError, RecoveryVerdict, RegisterRequest,
    Registered,
};
pub use config::{ControlConfig, ControlConfigError};
pub use configuration_control::{
    AlterResource, ConfigError, ConfigOperation, ConfigSchema, ConfigValueError, ConfigurationControl,
};
pub use election::{ElectionError, ElectionKind, ElectionOutcomes};
pub use error_code::HasErrorCode;
pub use feature_control::{FeatureControl, FeatureError, FeatureUpdate, FeatureUpdateKind};
pub use invariants::{check_image, check_partition};
pub use liveness::{Evidence, Liveness, Suspicion};
pub use offline_replicas::{OfflineReplica, OfflineReport, OfflineReportError};
pub use placement::{Placement, PlacementError, ReplicaPlacer, UsableBroker};
pub use producer_id_control::{PRODUCER_ID_BLOCK, ProducerIdBlock, ProducerIdControl, ProducerIdError};
pub use randomness::Randomness;
pub use reassignment::{Reassignment, ReassignmentError};
pub use recovery::{LogReport, LogReports, LostLog, LostLogs, Recovered};
pub use replication_control::ReplicationControl;
pub use restore::{Adoption, RestoreControl, RestoreError};
pub use result::{ControlResult, ENTRY_RECORDS_MAX};
pub use settings::{
    DEFAULT_WRITE_CACHING, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE, WRITE_CACHING,
};
pub use topics::{
    CreatedTopic, DeletedTopic, GrowTopic, NewTopic, RECORDS_PER_REQUEST_MAX, TopicError, TopicReference,
};
