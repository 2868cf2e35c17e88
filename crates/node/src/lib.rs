//! A node: configuration, roles, shutdown, telemetry. Wiring, nothing else.
//!
//! ```text
//!   Sources (file, environment, command line) ─▶ LoadedSettings ─▶ NodeConfig, DerivedSettings
//!   run ─▶ directories ─▶ controller (its own threads) ─▶ broker ─▶ registered, caught up, unfenced ─▶ listeners
//!   signal ─▶ leaderships handed over ─▶ clients drained ─▶ logs closed ─▶ controller ─▶ admin listener
//! ```
//!
//! **For:** turning settings into a running process, and ending it in order. **Not for:** anything that a
//! part of the node can do for itself.
//!
//! **Called by:** the binary. **Calls:** `controller`, `broker`, `kafka-api`, `registry`.
//!
//! - The quorum and the broker's session with it run on threads of their own: load on the data path cannot make them
//!   miss heartbeats.
//! - Clients are served only once the controller has let the broker serve: before that its metadata is old.
//! - Every wrong setting stops the start, with its name, where it was written, and what is allowed.
#![forbid(unsafe_code)]

mod error;
mod monitoring;
mod panics;
mod registry;
mod restore;
mod roles;
mod security;
mod server;
mod settings;
mod signals;
mod storage;
mod tasks;
mod tool_admin;
mod watchdog;

pub use error::{ConfigErrors, ForeignDirectories, NodeError};
pub use klamm_config::{escape_value, keys, read_properties};
pub use monitoring::admin_http::{AdminListener, NodeView};
pub use monitoring::metrics::ToolView;
pub use monitoring::telemetry::{LevelError, Levels, Telemetry};
pub use registry::{StandaloneRegistry, run_registry};
pub use restore::{
    Choice, CopyProgress, DatedBackup, LiftedLimit, Restore, RestoreError, RestoreOptions, RestorePlan,
    Restored, RestoredPartition, TopicChange,
};
pub use security::password_reset::{PasswordResetError, reset_password};
pub use server::{ServerOptions, run};
pub use settings::checked::CheckedSettings;
pub use settings::derived::DerivedSettings;
pub use settings::endpoint::{Endpoint, Voter, host_and_port};
pub use settings::error::ConfigError;
pub use settings::node_config::{
    AdminAddress, InitialControllers, ListenerPlan, LogFormat, NodeConfig, Quorum, Roles,
};
pub use settings::origin::Origin;
pub use settings::schema::TableSchema;
pub use settings::sources::{LoadedSettings, Sources, environment};
pub use signals::{EXIT_FORCED, StopReason, stop_reason, stop_requests};
pub use storage::error::StorageError;
pub use storage::metadata_tool::{
    MetadataReport, MetadataToolError, back_up_metadata, recover_quorum, rejoin_quorum,
};
pub use storage::storage_tool::{StorageReport, format_storage};
pub use storage::{StoredIdentity, controller_dir, format_directories, random_cluster_id};
pub use tool_admin::serve_admin;
