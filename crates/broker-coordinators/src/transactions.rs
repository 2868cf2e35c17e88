//! Transactions between brokers: enrolling partitions at the coordinator, and writing markers at the leaders.
//!
//! ```text
//!   first write of a transaction:  leader of the partition ── EnrolPartitions ──▶ coordinator of the transactional id
//!   after the decision:            coordinator ── WriteMarkers ──▶ leaders of all its partitions
//! ```
//!
//! A coordinator writes the markers again until every partition has one; only then is the transaction
//! complete.

mod api;
mod calls;
mod coordinator;
mod enrolment;
mod marker_sender;
mod marker_writer;
mod service;

use klamm_broker::peers::BrokerPeers;

pub use api::TransactionApi;
pub(crate) use coordinator::TRANSACTIONS_TOPIC;
pub use coordinator::{TransactionCoordinator, TransactionCoordinatorConfig};
pub use enrolment::{Enrolment, EnrolmentKind};
pub(crate) use marker_sender::MarkerSender;
pub use marker_writer::{Marker, MarkerOutcome, MarkerWriter};
pub(crate) use service::TransactionService;

/// The transaction functions for request handlers. Clones share the state.
#[derive(Clone, Debug)]
pub struct Transactions {
    /// The coordinator of this broker.
    pub coordinator: TransactionCoordinator,
    /// Writes markers to partitions of this broker.
    pub markers: MarkerWriter,
    pub(crate) peers: BrokerPeers,
}
