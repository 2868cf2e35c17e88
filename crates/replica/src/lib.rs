//! One replica of one partition as a pure state machine: leader and follower roles, the in-sync set, the high
//! watermark, and acknowledgements.
//!
//! **For:** every decision of replication. **Not for:** record data (only offsets and epochs are handled),
//! files, sockets, clocks, threads.
//!
//! **Called by:** the broker's partitions and the simulation. **Calls:** nothing but `types`.
//!
//! # Contract
//! [`Replica::step`] handles an [`Event`] at a given time and adds [`Effect`]s. The caller carries them out
//! in order and reports their results as events. It completes each write to the log before the next event;
//! see [`Event`].
//!
//! Smaller machines stand beside it: [`Suspension`] for a replica whose step is stuck on a hung disk,
//! [`DiskMonitor`], which judges a disk, and those of [`silence`], [`tier`] and [`mirror`].
//!
//! # Picture
//! ```text
//!   log_start  <=  last_stable  <=  high_watermark  <=  log_end          flushed  <=  log_end
//! ```
//! A follower's high watermark never exceeds its own log end. The last stable offset is computed by the log.
//!
//! # Invariants
//! Those of one replica are asserted after each step, in `invariants.rs`. Those that span several replicas,
//! such as `log-matching` and `no-acknowledged-loss`, are checked in `tests/`, by a simulated cluster and an
//! exhaustive search of its states. `docs/internals/protocols/replication.md` explains the rules.

mod acks;
mod broker_map;
mod disk;
mod effect;
mod errors;
mod event;
mod follower;
mod invariants;
mod isr;
mod leader;
mod log_position;
pub mod mirror;
mod opening;
mod partition;
mod registration;
mod replica;
pub mod silence;
mod suspension;
pub mod tier;
mod truncation;
pub mod watchdog;

pub use disk::{DiskHealth, DiskMonitor, DiskSample, DiskState, DiskSymptom, FetchGate};
pub use effect::{Acknowledged, Effect, Effects, FetchBounds, IsrMember, IsrProposal, ReadBounds};
pub use errors::{Alarm, AppendError, DeletionError, FetchError, ReadDenied};
pub use event::{
    Acks, AppendId, AppendRequest, DeletionId, DeletionRequest, Event, FetchId, FetchResponse,
    FetchedRecords, FlushToken, FollowerFetch, FollowerFetchId, IsrError, IsrResponse, ProposalId,
    TieredStart,
};
pub use isr::{Delivery, IsrChange, IsrState, PendingIsr};
pub use leader::{CONFIRMED_LEASE_MS, Confirmation, Fetched, FollowerProgress, Witnesses};
pub use log_position::{LogPosition, LogPositionError};
pub use opening::{FoundLog, Opening};
pub use registration::{BrokerState, BrokerStates, Durability, LeaderRecovery, Registration, ReplicaConfig};
pub use replica::Replica;
pub use suspension::{Input, Suspension, SuspensionEffect, SuspensionEvent};
pub use truncation::{CompactedLog, RemovalCheck, truncation_target};
