//! Identifies the calling node and checks whether it may call.

use std::sync::Arc;

use klamm_pb::controller::v1::Caller;
use klamm_pb::metadata::v1::FollowRequest;
use klamm_pb::raft::v1::RaftHeader;
use klamm_types::{BrokerId, QuorumId};
use tonic::Status;

use crate::{KnownQuorum, LinkPeer, status};

/// The identity that this node sends with every call, and with which it checks its callers.
///
/// A call from another cluster is rejected before anything else is read, so that two clusters that share an address
/// by mistake do not mix their metadata. The same applies to a node with the metadata of another quorum, which may
/// have been created again under the same cluster id. On a link with TLS, a caller must use the node id of its
/// certificate.
#[derive(Clone, Debug)]
pub struct NodeIdentity {
    cluster_id: Arc<str>,
    node_id: BrokerId,
    quorum: KnownQuorum,
}

impl NodeIdentity {
    pub fn new(cluster_id: &str, node_id: BrokerId) -> Self {
        Self { cluster_id: Arc::from(cluster_id), node_id, quorum: KnownQuorum::default() }
    }

    /// The same, as a node that belongs to `quorum`.
    #[must_use]
    pub fn of_quorum(self, quorum: KnownQuorum) -> Self {
        Self { quorum, ..self }
    }

    /// The quorum that this node belongs to.
    pub const fn quorum(&self) -> &KnownQuorum {
        &self.quorum
    }

    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// This node's number.
    pub const fn node_id(&self) -> BrokerId {
        self.node_id
    }

    /// The identity in calls to the active controller.
    pub fn caller(&self) -> Caller {
        Caller {
            cluster_id: self.cluster_id.to_string(),
            node_id: self.node_id.0,
            quorum_id: self.quorum.to_bytes(),
            position: self.quorum.position(),
        }
    }

    /// The header of this controller's calls to the controller `to_node`.
    pub fn raft_header(&self, to_node: u64) -> RaftHeader {
        RaftHeader {
            cluster_id: self.cluster_id.to_string(),
            from_node: u64::from(self.node_id.0.unsigned_abs()),
            to_node,
            quorum_id: self.quorum.to_bytes(),
        }
    }

    /// A request to follow the metadata, except for the position.
    pub fn follow_request(&self) -> FollowRequest {
        FollowRequest {
            cluster_id: self.cluster_id.to_string(),
            node_id: self.node_id.0,
            quorum_id: self.quorum.to_bytes(),
            position: self.quorum.position(),
            ..FollowRequest::default()
        }
    }

    /// The id of the calling node.
    ///
    /// # Errors
    /// A status if the call has no caller, another cluster or quorum, or an invalid id, or if this node does not know
    /// yet whether it belongs to the caller's quorum.
    pub fn admit(&self, peer: LinkPeer, caller: Option<&Caller>) -> Result<BrokerId, Status> {
        let Some(caller) = caller else {
            return Err(Status::invalid_argument("the call names no caller"));
        };
        let node = self.admit_node(peer, &caller.cluster_id, caller.node_id)?;
        self.admit_taker(&caller.quorum_id)?;
        Ok(node)
    }

    /// The number of the node that follows the metadata.
    pub fn admit_follower(&self, peer: LinkPeer, request: &FollowRequest) -> Result<BrokerId, Status> {
        let node = self.admit_node(peer, &request.cluster_id, request.node_id)?;
        self.admit_taker(&request.quorum_id)?;
        Ok(node)
    }

    /// The id of the calling controller.
    ///
    /// # Errors
    /// A status if the call has no header, comes from another cluster or quorum, or is for another node. A node that
    /// does not know its quorum yet accepts any.
    pub fn admit_controller(&self, peer: LinkPeer, header: Option<&RaftHeader>) -> Result<u64, Status> {
        let Some(header) = header else {
            return Err(Status::invalid_argument("the call has no header"));
        };
        self.admit_cluster(&header.cluster_id)?;
        peer.check(header.from_node)?;
        self.admit_quorum(&header.quorum_id)?;
        if i64::try_from(header.to_node) == Ok(i64::from(self.node_id.0)) {
            Ok(header.from_node)
        } else {
            Err(status::wrong_node(header.to_node, self.node_id))
        }
    }

    /// Like [`admit_controller`](Self::admit_controller), for a question that controllers of a replaced quorum may ask
    /// too. The response tells them of the new one.
    pub fn admit_recall(&self, peer: LinkPeer, header: Option<&RaftHeader>) -> Result<u64, Status> {
        let mut header = header.cloned();
        if let Some(header) = header.as_mut().filter(|header| self.has_replaced(&header.quorum_id)) {
            header.quorum_id.clear();
        }
        self.admit_controller(peer, header.as_ref())
    }

    fn has_replaced(&self, quorum_id: &[u8]) -> bool {
        self.quorum.replaced().iter().any(|lost| lost.0 == quorum_id)
    }

    /// Checks that `cluster_id` is this node's cluster, for calls that identify their sender differently.
    ///
    /// # Errors
    ///
    /// A status if it is not.
    pub fn admit_cluster(&self, cluster_id: &str) -> Result<(), Status> {
        if *cluster_id == *self.cluster_id {
            Ok(())
        } else {
            Err(status::foreign_cluster(cluster_id, &self.cluster_id))
        }
    }

    /// Checks whether the caller, which sends `quorum_id` if it knows its quorum, may belong to this node's quorum.
    fn admit_quorum(&self, quorum_id: &[u8]) -> Result<Option<QuorumId>, Status> {
        if quorum_id.is_empty() {
            return Ok(None);
        }
        let Ok(theirs) = quorum_id.try_into().map(QuorumId) else {
            let bytes = quorum_id.len();
            return Err(Status::invalid_argument(format!("a quorum id has 16 bytes, not {bytes}")));
        };
        match self.quorum.get() {
            Some(ours) if ours != theirs => Err(status::foreign_quorum(theirs, ours)),
            _ => Ok(Some(theirs)),
        }
    }

    /// The same for a caller that follows this node's metadata: if the caller already has a quorum, it must not get
    /// metadata from a node that does not know its own yet.
    fn admit_taker(&self, quorum_id: &[u8]) -> Result<(), Status> {
        if self.has_replaced(quorum_id) {
            return Ok(());
        }
        match (self.admit_quorum(quorum_id)?, self.quorum.get()) {
            (Some(theirs), None) => Err(Status::unavailable(format!(
                "this controller does not know yet whether it belongs to the caller's quorum {theirs}"
            ))),
            _ => Ok(()),
        }
    }

    /// The id of a node that sends its cluster and its id.
    ///
    /// # Errors
    /// A status if it belongs to another cluster or has an invalid id.
    pub fn admit_node(&self, peer: LinkPeer, cluster_id: &str, node_id: i32) -> Result<BrokerId, Status> {
        self.admit_cluster(cluster_id)?;
        if node_id < 0 {
            return Err(Status::invalid_argument(format!("{node_id} is not a valid node id")));
        }
        peer.check(node_id.unsigned_abs().into())?;
        Ok(BrokerId(node_id))
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    const PLAIN: LinkPeer = LinkPeer { address: None, node: None };

    fn caller(cluster_id: &str, node_id: i32) -> Caller {
        Caller { cluster_id: cluster_id.to_owned(), node_id, ..Caller::default() }
    }

    #[test]
    fn a_caller_must_use_the_id_of_its_certificate() {
        let (me, other) = (NodeIdentity::new("c1", BrokerId(1)), NodeIdentity::new("c1", BrokerId(2)));
        for (certified, is_admitted) in [(2, true), (3, false)] {
            let peer = LinkPeer { node: Some(BrokerId(certified)), ..PLAIN };
            assert_eq!(me.admit(peer, Some(&other.caller())).is_ok(), is_admitted);
            assert_eq!(me.admit_follower(peer, &other.follow_request()).is_ok(), is_admitted);
            assert_eq!(me.admit_controller(peer, Some(&other.raft_header(1))).is_ok(), is_admitted);
        }
    }

    #[test]
    fn a_caller_of_this_cluster_is_admitted_and_others_are_not() {
        let me = NodeIdentity::new("c1", BrokerId(1));
        assert_eq!(me.admit(PLAIN, Some(&caller("c1", 2))).unwrap(), BrokerId(2));
        assert_eq!(me.admit(PLAIN, Some(&me.caller())).unwrap(), BrokerId(1));
        let code = |caller: Option<Caller>| me.admit(PLAIN, caller.as_ref()).unwrap_err().code();
        assert_eq!(code(None), Code::InvalidArgument);
        assert_eq!(code(Some(caller("c1", -1))), Code::InvalidArgument);
        assert_eq!(code(Some(caller("c2", 2))), Code::PermissionDenied);
        // Another cluster is reported first, whatever else is wrong.
        assert_eq!(code(Some(caller("", -1))), Code::PermissionDenied);
    }

    #[test]
    fn a_controller_must_mean_this_node() {
        let me = NodeIdentity::new("c1", BrokerId(1));
        let header = |cluster_id: &str, to_node| RaftHeader {
            cluster_id: cluster_id.to_owned(),
            from_node: 2,
            to_node,
            ..RaftHeader::default()
        };
        assert_eq!(me.admit_controller(PLAIN, Some(&header("c1", 1))).unwrap(), 2);
        let code = |header: RaftHeader| me.admit_controller(PLAIN, Some(&header)).unwrap_err().code();
        assert_eq!(code(header("c1", 3)), Code::NotFound);
        assert_eq!(code(header("c1", u64::MAX)), Code::NotFound);
        assert_eq!(code(header("c2", 1)), Code::PermissionDenied);
        assert_eq!(me.admit_controller(PLAIN, None).unwrap_err().code(), Code::InvalidArgument);
    }

    #[test]
    fn a_node_of_another_quorum_is_rejected() {
        let quorum = |byte| KnownQuorum::new(Some(QuorumId([byte; 16])));
        let node = |quorum: KnownQuorum| NodeIdentity::new("c1", BrokerId(1)).of_quorum(quorum);
        let asked = |me: &NodeIdentity, other: &NodeIdentity| {
            let taker = me.admit(PLAIN, Some(&other.caller())).map(drop).map_err(|status| status.code());
            let follower = me.admit_follower(PLAIN, &other.follow_request());
            assert_eq!(follower.map(drop).map_err(|status| status.code()), taker);
            let controller = me.admit_controller(PLAIN, Some(&other.raft_header(1)));
            (taker, controller.map(drop).map_err(|status| status.code()))
        };
        let (ours, theirs, new) = (node(quorum(1)), node(quorum(2)), node(KnownQuorum::default()));
        assert_eq!(asked(&ours, &node(quorum(1))), (Ok(()), Ok(())));
        assert_eq!(asked(&ours, &theirs), (Err(Code::DataLoss), Err(Code::DataLoss)));
        assert_eq!(asked(&ours, &new), (Ok(()), Ok(())));
        // A joining controller learns its quorum from the others. Until then, no node may get metadata from it.
        assert_eq!(asked(&new, &ours), (Err(Code::Unavailable), Ok(())));
        let odd = Caller { quorum_id: vec![1; 15].into(), ..ours.caller() };
        assert_eq!(ours.admit(PLAIN, Some(&odd)).unwrap_err().code(), Code::InvalidArgument);
    }
}
