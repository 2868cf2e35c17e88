//! What openraft needs: types, and storage for its log, votes and snapshots.
//!
//! ```text
//!   <log dir>/
//!     .metadata-log.lock              held by the process that has the store open
//!     configured-controllers          the addresses in the settings of the last start
//!     recovery-point-offset-checkpoint
//!     __cluster_metadata-0/           a log like any other: `klamm log dump` reads it
//!       quorum-state                  vote, last purged entry, last committed entry, what was lost
//!       00000000000000000000.log      one entry, one batch: offset = index, leader epoch = term
//!       00..4711-0000000003.checkpoint    a snapshot of the image after index 4711, term 3
//! ```

mod dead_leader;
mod election_pause;
mod entry;
mod envelope;
mod error;
mod io_thread;
mod log_reader;
mod log_store;
mod shared;
mod snapshot_store;
mod state_machine;
pub(crate) mod transport;
mod types;
mod vote;
pub(crate) mod wire;

pub(crate) use dead_leader::DeadLeader;
pub(crate) use election_pause::ElectionPause;
pub use entry::{BLANK_CONTROL_TYPE, ENTRY_BYTES_MAX, MEMBERSHIP_CONTROL_TYPE};
pub use error::{EntryError, EnvelopeError, LogStoreError};
pub(crate) use io_thread::{IoProgress, LostRecord};
pub use log_reader::LogReader;
pub(crate) use log_store::partition;
pub use log_store::{LogStore, LogStoreOptions};
pub(crate) use snapshot_store::SnapshotStore;
pub use snapshot_store::{SNAPSHOT_SUFFIX, SnapshotStoreError};
pub use state_machine::ApplyError;
pub(crate) use state_machine::{MetadataStateMachine, provenance_of};
pub use types::{
    AppliedEntry, CommittedLeaderId, ControllerNode, EncodedRecords, Entry, EntryPayload, LogId, Membership,
    TypeConfig, Vote,
};
pub(crate) use vote::Lost;
pub use vote::QUORUM_STATE_FILE;
pub use wire::WireError;

/// Raft with our log store and state machine.
pub(crate) type Raft = openraft::Raft<TypeConfig, MetadataStateMachine>;
/// Raft's metrics about the leader and the voters.
pub(crate) type ServerMetrics = openraft::metrics::RaftServerMetrics<TypeConfig>;
/// All of Raft's metrics.
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

pub(crate) use openraft::async_runtime::watch::WatchReceiver;

/// A receiver of Raft's metrics.
pub(crate) type RaftWatch<T> = openraft::type_config::alias::WatchReceiverOf<TypeConfig, T>;

/// Waits until `wanted` is true; `None` if Raft stops first.
pub(crate) async fn wait_until<T: Send + Sync>(
    receiver: &mut RaftWatch<T>,
    wanted: impl Fn(&T) -> bool,
) -> Option<()> {
    while !wanted(&receiver.borrow_and_update()) {
        receiver.changed().await.ok()?;
    }
    Some(())
}
