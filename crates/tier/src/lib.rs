//! Tiered storage: the object store, and the records in it.
//!
//! **For:** storing immutable objects, the format of remote segments, and reading them through a bounded
//! cache.
//!
//! **Not for:** deciding what is uploaded or deleted, which `klamm-replica` does, or which upload counts,
//! which the metadata log says.
//!
//! **Called by:** the broker, the node, the tools. **Calls:** `klamm-log`, `klamm-metadata`,
//! `klamm-record`, and `object_store`.

pub mod backup;
mod cache;
mod config;
mod hold;
mod key;
pub mod ownership;
mod remote;
pub mod segment;
pub mod store;
mod tier;

pub use config::location::{Location, SettingProblem};
pub use config::{TierConfig, TierLimits};
pub use hold::Hold;
pub use ownership::{Claimant, Ownership, OwnershipError};
pub use remote::{
    Inventory, LoadWaiter, NotReady, Remote, RemoteError, RemoteRange, RemoteRead, RemoteStats, Verified,
    with_retries,
};
pub use store::{Call, FailingCall, Fault, MemoryStore, Object, Store, StoreError};
pub use tier::Tier;
