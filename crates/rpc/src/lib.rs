//! gRPC between nodes: stubs, channels per traffic class, deadlines, and checks of the caller.
//!
//! **For:** the transport that `controller` and `broker` share. **Not for:** the meaning of the calls.
//!
//! ```text
//!   caller:  ChannelPool::channel(address, class) -> stub -> Deadline::{request, run} -> answer | RpcError
//!   server:  accept -> first_bytes -> [LinkTls::accept] -> serve(routes, ..) -> NodeIdentity::admit* -> answer | status::*
//! ```
//!
//! **Called by:** `controller`, `broker`, `node`. **Calls:** `pb`, `types`.

mod address;
mod channel;
mod deadline;
mod first_bytes;
mod identity;
mod known_quorum;
mod link;
mod log_limiter;
mod rejection_log;
mod response_times;
mod server;
pub mod status;
pub mod stubs;
mod tcp;
mod traffic_class;

pub use address::AddressError;
pub use channel::{ChannelConfig, ChannelPool};
pub use deadline::Deadline;
pub use first_bytes::{FirstBytesError, Protocol, first_bytes, likely_protocol};
pub use identity::NodeIdentity;
pub use klamm_types::NodeAddress;
pub use known_quorum::{ForeignQuorum, KnownQuorum};
pub use link::{Link, LinkCredentials, LinkKind, LinkPeer, LinkTls};
pub use log_limiter::LogLimiter;
pub use rejection_log::RejectionLog;
pub use response_times::ResponseTimes;
pub use server::{ServeError, ServerConfig, serve};
pub use status::{ControllerLocation, RpcError};
pub use traffic_class::{TrafficClass, TrafficLimits};
