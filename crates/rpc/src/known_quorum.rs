//! The metadata quorum to which this node belongs.

use std::sync::Arc;

use bytes::Bytes;
use klamm_pb::metadata::v1::HistoryPosition;
use klamm_types::QuorumId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// The quorum whose metadata this node has applied, shared by all its parts. Clones share the value.
///
/// # Invariants
/// - `one-quorum-per-node`: a node changes its quorum only for one that has replaced it. If the metadata was lost and a
///   new quorum created, that one starts again at term 1 and offset 0. A node that followed it as if it were the old
///   one would silently lose acknowledged records.
#[derive(Clone, Debug, Default)]
pub struct KnownQuorum(Arc<watch::Sender<Option<QuorumId>>>, Arc<Mutex<Lineage>>);

#[derive(Debug, Default)]
struct Lineage {
    /// Whether this node belonged to a quorum when it started.
    was_bound: bool,
    /// The lost quorums that this node's quorum has replaced.
    replaced: Vec<QuorumId>,
    /// Whether this node's controller has a log of the quorum.
    has_log: bool,
    /// The position of the newest metadata that this node's broker has ever applied.
    position: Option<HistoryPosition>,
}

/// This node belongs to another quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the metadata is of quorum {found}, and this node belongs to quorum {known}")]
pub struct ForeignQuorum {
    /// The quorum of the metadata.
    pub found: QuorumId,
    /// The quorum that this node belongs to.
    pub known: QuorumId,
}

impl KnownQuorum {
    /// For a node whose directories have the id `quorum`.
    pub fn new(quorum: Option<QuorumId>) -> Self {
        let lineage = Lineage { was_bound: quorum.is_some(), ..Lineage::default() };
        Self(Arc::new(watch::Sender::new(quorum)), Arc::new(Mutex::new(lineage)))
    }

    /// Whether the node belonged to a quorum when it started. That is the current one, or one that it has replaced.
    pub fn was_bound_at_start(&self) -> bool {
        self.1.lock().was_bound
    }

    /// The quorum; `None` if this node has not applied any metadata yet.
    pub fn get(&self) -> Option<QuorumId> {
        *self.0.borrow()
    }

    /// Binds the node to `quorum`, whose metadata it is about to apply.
    pub fn bind(&self, quorum: QuorumId) -> Result<(), ForeignQuorum> {
        self.0.send_if_modified(|known| {
            let is_new = known.is_none();
            known.get_or_insert(quorum);
            is_new
        });
        match self.get() {
            Some(known) if known != quorum => Err(ForeignQuorum { found: quorum, known }),
            _ => Ok(()),
        }
    }

    /// Like [`bind`](Self::bind), but a node of one of the `replaced` quorums switches to `quorum`. A
    /// node whose controller has a log of the old quorum does not: with the new id, two such controllers
    /// could elect each other.
    pub fn bind_or_switch(&self, quorum: QuorumId, replaced: &[QuorumId]) -> Result<(), ForeignQuorum> {
        let lineage = self.1.lock();
        if !lineage.has_log {
            self.change_over(quorum, replaced);
        }
        self.bind(quorum)
    }

    /// Binds the node to `quorum`, whose log its controller has.
    pub fn bind_from_raft_log(&self, quorum: QuorumId, replaced: Vec<QuorumId>) -> Result<(), ForeignQuorum> {
        let mut lineage = self.1.lock();
        self.change_over(quorum, &replaced);
        self.bind(quorum)?;
        lineage.replaced = replaced;
        lineage.has_log = true;
        Ok(())
    }

    fn change_over(&self, quorum: QuorumId, replaced: &[QuorumId]) {
        if let Some(lost) = self.get().filter(|known| replaced.contains(known)) {
            tracing::warn!(%lost, %quorum, "this node now belongs to the quorum that has replaced its lost one");
            self.0.send_replace(Some(quorum));
        }
    }

    /// Records that this node's controller starts with a log.
    pub fn set_has_log(&self) {
        self.1.lock().has_log = true;
    }

    /// The lost quorums that this node's quorum has replaced, as far as its controller knows.
    pub fn replaced(&self) -> Vec<QuorumId> {
        self.1.lock().replaced.clone()
    }

    /// Sets the position that calls to controllers carry.
    pub fn set_position(&self, position: Option<HistoryPosition>) {
        self.1.lock().position = position;
    }

    pub(crate) fn position(&self) -> Option<HistoryPosition> {
        self.1.lock().position.clone()
    }

    /// Waits until the node belongs to a quorum.
    pub async fn bound(&self) -> QuorumId {
        self.changed_from(None).await
    }

    /// Waits until the node belongs to another quorum than `former`.
    pub async fn changed_from(&self, former: Option<QuorumId>) -> QuorumId {
        let mut known = self.0.subscribe();
        loop {
            if let Some(quorum) = known.borrow_and_update().filter(|quorum| Some(*quorum) != former) {
                return quorum;
            }
            if known.changed().await.is_err() {
                // The sender is gone, so the value can no longer change.
                return std::future::pending().await;
            }
        }
    }

    /// The form used in calls.
    pub(crate) fn to_bytes(&self) -> Bytes {
        self.get().map_or_else(Bytes::new, |quorum| Bytes::copy_from_slice(&quorum.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_without_a_log_follows_the_quorum_that_replaced_its_own() {
        let lost = QuorumId([1; 16]);
        let new = QuorumId([2; 16]);
        let other = QuorumId([3; 16]);
        let broker = KnownQuorum::new(Some(lost));
        assert!(broker.bind_or_switch(new, &[other]).is_err());
        assert_eq!((broker.bind_or_switch(new, &[lost]), broker.get()), (Ok(()), Some(new)));
        assert!(broker.bind_or_switch(lost, &[]).is_err(), "it does not return");
        let controller = KnownQuorum::new(Some(lost));
        controller.set_has_log();
        assert_eq!(controller.bind_or_switch(new, &[lost]), Err(ForeignQuorum { found: new, known: lost }));
    }

    #[test]
    fn a_node_belongs_to_the_first_quorum_that_it_takes_metadata_of() {
        let (first, other) = (QuorumId([1; 16]), QuorumId([2; 16]));
        let known = KnownQuorum::default();
        assert_eq!((known.get(), known.to_bytes()), (None, Bytes::new()));
        assert_eq!(known.bind(first), Ok(()));
        assert_eq!(known.bind(first), Ok(()));
        assert_eq!(known.bind(other), Err(ForeignQuorum { found: other, known: first }));
        assert_eq!((known.get(), known.to_bytes()), (Some(first), Bytes::from_static(&[1; 16])));
    }
}
