//! Runs tiered storage on a broker: it uploads records, applies retention and deletes unused objects.
//!
//! The state machines of [`klamm_replica::tier`] decide, and `klamm-tier` has the formats and the store.
//! Reads of remote records are in `partition/read/remote.rs`.
//!
//! [`TierService`] runs a `replica_task` for each tiered replica. Its other tasks delete the objects of
//! deleted topics (`deleted_topics`), track damaged objects (`damage`), retry failed calls to the object
//! store (`access`), check that this cluster may use the bucket (`bucket`), and send new pointers to the
//! controller (`proposer`). `recovery` copies deleted records into a new topic, with the help of `receipts`.

mod access;
pub(crate) mod bucket;
mod context;
mod damage;
mod damage_file;
mod deleted_topics;
mod disk_work;
pub(crate) mod error;
mod host;
mod lookout;
mod proposer;
mod receipts;
mod recovery;
mod replica_task;
mod report;
mod service;
mod upload;
mod view;

use std::time::Duration;

pub(crate) use host::TierHost;
pub use klamm_tier::Tier;
pub use recovery::{Recovery, RecoveryError, RecoveryRequest, RecoveryStep};
pub use report::TierGauges;
pub use service::TierService;
pub(crate) use service::TierSetup;

fn millis(millis: i64) -> Duration {
    Duration::from_millis(millis.max(1).unsigned_abs())
}

fn random() -> u64 {
    // Each half of a UUID has a few fixed bits, in different places, so their XOR has 64 random ones.
    let (high, low) = uuid::Uuid::new_v4().as_u64_pair();
    high ^ low
}
