//! gRPC between nodes: stubs, channels per traffic class, deadlines, and checks of the caller.
//!
//! **For:** the transport that `controller` and `broker` share. **Not for:** the meaning of the calls.
//!
//! ```text
//!   caller:  ChannelPool::channel(address, class) -> stub -> Deadline::{request, run} -> answer | RpcError
//!   server:  accept -> first_bytes -> [LinkTls::accept] -> LinkRouter -> serve -> NodeIdentity::admit* -> answer | status::*
//! ```
//!
//! **Called by:** `controller`, `broker`, `node`. **Calls:** `pb`, `resolver`, `types`.

mod channel;
mod deadline;
mod identity;
mod known_quorum;
mod link;
mod log_limiter;
mod probe;
mod retries;
mod server;
pub mod status;
pub mod stubs;
mod traffic_class;

pub use channel::address::AddressError;
pub use channel::{ChannelConfig, ChannelPool};
pub use deadline::Deadline;
pub use identity::NodeIdentity;
pub use klamm_types::NodeAddress;
pub use known_quorum::{ForeignQuorum, KnownQuorum};
pub use link::{Link, LinkCredentials, LinkKind, LinkPeer, LinkTls};
pub use log_limiter::LogLimiter;
pub use probe::{ProbeOutcome, answer_probe, probe_node};
pub use retries::{RetryBudget, jittered};
pub use server::first_bytes::{FirstBytesError, Protocol, first_bytes, likely_protocol};
pub use server::link_router::LinkRouter;
pub use server::rejection_log::RejectionLog;
pub use server::{ServeError, ServerConfig, serve};
pub use status::{ControllerLocation, RpcError};
pub use traffic_class::{TrafficClass, TrafficLimits};
