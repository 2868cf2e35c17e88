//! The socket server: listeners, connections, and the table of API handlers behind them.
//!
//! **For:** reading Kafka requests from sockets, passing each to the handler of its API, and sending the responses in
//! request order. Limits on memory, connections and time hold whatever a client does.
//! **Not for:** decisions about partitions, replication or metadata. The components behind the handlers make them.
//!
//! **Called by:** `node`, which builds the table, chooses the runtime and starts listeners. **Calls:** `protocol`
//! and `security`, and from the handlers mainly `broker` and `broker-coordinators`.
//!
//! - Clients that ask for more than the broker has wait in a fair order, behind its own work (`scheduling.rs`).
//! - A declared length alone allocates nothing, and a client that stops sending keeps only the memory that it has filled.
//! - A client that holds resources must make progress: send its request, read its responses, or be idle between
//!   requests for no longer than the idle time. A deferred request (a long poll) holds its connection open and little
//!   else.
//! - The ApiVersions response is derived from the registered handlers.
//! - Bytes that are not a valid request close the connection, after the requests before them were answered. A handler
//!   that panics closes its own connection only.
//! - Records in responses stay in the files of their log until the client reads them. A slow client holds none of
//!   them in memory.
//! - A listener may use TLS, and ask clients to log in. Every request type has a rule for what its client needs to be
//!   allowed (`authorization.rs`).
#![forbid(unsafe_code)]
#![cfg_attr(
    not(test),
    deny(
        clippy::indexing_slicing,
        clippy::unwrap_used,
        clippy::expect_used,
        clippy::panic,
        clippy::unreachable
    )
)]

mod api_table;
mod audit;
mod authorization;
mod client_metrics;
mod connection;
mod dispatch;
mod errors;
#[cfg(test)]
mod fixtures;
mod handlers;
mod login;
mod quotas;
mod scheduling;
mod schema_validation;
mod server;

pub use api_table::{ApiDependencies, api_table};
pub use authorization::{AccessCheck, Authorize, Decision};
pub use client_metrics::ClientMetrics;
pub use connection::file_payload::FilePayloads;
pub use dispatch::context::{ConnectionId, RequestContext, RequestMemory};
pub use dispatch::table::{ApiTable, ApiTableBuilder, BoxFuture, Handler, PendingResponse, Response, Row};
pub use errors::{CloseCause, ListenerError, RequestError, ResponseError, TableError};
pub use handlers::cluster::api_versions::{FeatureSource, Features, FinalizedFeature, SupportedFeature};
pub use handlers::cluster::{Cluster, is_internal};
pub use handlers::configs::alarms::Alarms;
pub use handlers::configs::change::KeyStores;
pub use handlers::configs::log_levels::{LogLevelError, LogLevels};
pub use handlers::delegation_tokens::token_issuer;
pub use handlers::records::DataDependencies;
pub use handlers::records::data_plane::{DataConfig, DataPlane};
pub use handlers::transactions::requests::ProducerIdSource;
pub use klamm_protocol::ApiKey;
pub use login::handshake::HandshakeError;
pub use login::session::{ListenerSasl, ListenerSecurity, ListenerTls};
pub use quotas::{ThrottleTime, ThrottledClient, Throttling};
pub use scheduling::accounts::{ClientName, Usage};
pub use scheduling::disk_turns::Disks;
pub use schema_validation::{RefusalReason, SchemaSource, SchemaValidation};
pub use server::blocking::CLIENT_BLOCKING_THREADS_MAX;
pub use server::config::{AddressLimits, ConfigError, SocketServerConfig};
pub use server::listener::{Drained, Listener, ProtocolRouter, RunningListener};
pub use server::metrics::{SocketServerCounts, SocketServerMetrics};
pub use server::pending_connections::{PendingConnection, PendingConnections};
pub use server::socket_server::{MemoryUse, SocketServer, WaitTimes};
