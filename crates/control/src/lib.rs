//! The decisions of the active controller.
//!
//! **For:** turning a request into metadata records. Each decision takes the newest image, the brokers'
//! liveness, the request, the time and a source of randomness, and returns a [`ControlResult`]: records to
//! append, and the response to send once they are committed. Equal inputs give equal results, byte for byte.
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

mod brokers;
mod cluster_defaults;
mod config;
mod configuration_control;
mod decision;
mod feature_control;
mod goals;
mod mirror_record;
mod mirrors;
mod partitions;
pub mod planner;
mod producer_id_control;
mod registry_facts;
mod restore;
mod tier_control;
mod topics;
mod trash;

pub use brokers::clocks::ClockPoll;
pub use brokers::cluster_control::{
    ClusterControl, HeartbeatRequest, HeartbeatResponse, LifecycleError, RecoveryVerdict, RegisterRequest,
    Registered,
};
pub use brokers::defaults::DefaultsControl;
pub use brokers::liveness::{Evidence, Liveness, Suspicion};
pub use brokers::renewals::{BrokerCondition, Renewals};
pub use brokers::stopping::{StopCheck, StopRequests, Voters};
pub use config::{ControlConfig, ControlConfigError};
pub use configuration_control::{
    AlterResource, ConfigError, ConfigOperation, ConfigSchema, ConfigValueError, ConfigurationControl,
};
pub use decision::error_code::HasErrorCode;
pub use decision::randomness::Randomness;
pub use decision::result::{ControlResult, ENTRY_RECORDS_MAX};
pub use feature_control::{FeatureControl, FeatureError, FeatureUpdate, FeatureUpdateKind};
pub use partitions::alter_partition::{
    AlterPartitionError, AlterPartitionRequest, IsrError, IsrMember, IsrProposal, IsrResponse, PartitionState,
};
pub use partitions::balancer::LeaderBalancer;
pub use partitions::election::{ElectionError, ElectionKind, ElectionOutcomes};
pub use partitions::invariants::{check_image, check_partition};
pub use partitions::log_report::{LogReport, RecoveryKind};
pub use partitions::offline_replicas::{OfflineReplica, OfflineReport, OfflineReportError};
pub use partitions::placement::{PlacementError, ReplicaPlacer, UsableBroker};
pub use partitions::reassignment::{Reassignment, ReassignmentError};
pub use partitions::recovery::{LogReports, LostLog, LostLogs, Recovered};
pub use partitions::replication_control::ReplicationControl;
pub use partitions::settings::{
    DEFAULT_WRITE_CACHING, MIN_INSYNC_REPLICAS, UNCLEAN_LEADER_ELECTION_ENABLE, WRITE_CACHING,
    write_caching_feature,
};
pub use partitions::store_access::StoreReport;
pub use producer_id_control::{PRODUCER_ID_BLOCK, ProducerIdBlock, ProducerIdControl, ProducerIdError};
pub use restore::{Adoption, Offer, RestoreControl, RestoreError};
pub use tier_control::{CommitTiersRequest, TierControl, TierError, TierProposal};
pub use topics::{
    CreatedTopic, DeletedTopic, GrowTopic, NewTopic, RECORDS_PER_REQUEST_MAX, TopicError, TopicReference,
};
pub use trash::{AclPolicy, TrashError, TrashReports, TrashedContent, Undelete};
