//! A planned change of a partition's leader.

use crate::BrokerId;

/// The controller wants another leader, and elects it when the present one has *drained*: it acknowledges nothing more
/// with `acks=1`, and the successor has fetched what it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LeaderTransfer {
    /// `None` if the leader stops although no other replica can lead.
    pub successor: Option<BrokerId>,
    /// Whether the leader must leave the ISR, so that another successor will do as well.
    pub leaves_isr: bool,
}
