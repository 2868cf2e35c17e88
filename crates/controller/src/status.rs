//! The status of a controller.

use klamm_rpc::ControllerLocation;
use klamm_types::Offset;

/// The role of this controller in the quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum QuorumRole {
    /// It leads, but may not be active yet.
    Leader,
    /// It votes and follows the leader.
    Follower,
    /// It stands for election.
    Candidate,
    /// It follows without a vote, or is not part of the quorum.
    Observer,
}

/// The status of a controller at one moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerStatus {
    pub role: QuorumRole,
    /// The leader of the quorum and its address, as far as known.
    pub leader: Option<ControllerLocation>,
    /// Raft's term: Kafka's leader epoch of the metadata log.
    pub term: u64,
    /// The exclusive end of what it has committed and applied.
    pub committed_end_offset: Offset,
    /// Whether it is the active controller: it leads, has applied all entries up to its own term, and accepts
    /// requests.
    pub is_active: bool,
    /// Whether it has applied everything that was committed when it started, and therefore serves metadata.
    pub is_ready: bool,
    /// Whether it knows which quorum it belongs to or creates one, and has recovered any lost state from the
    /// other voters.
    pub knows_quorum: bool,
    /// Controllers that must respond before this one votes, as `ID@HOST:PORT`, because it is new or may have
    /// lost state. Empty once it takes part.
    pub awaited: Vec<String>,
    /// Set when it has stopped because of this error. The node must stop too.
    pub failure: Option<String>,
}

impl ControllerStatus {
    pub(crate) const NEW: Self = Self {
        role: QuorumRole::Observer,
        leader: None,
        term: 0,
        committed_end_offset: Offset::ZERO,
        is_active: false,
        is_ready: false,
        knows_quorum: false,
        awaited: Vec::new(),
        failure: None,
    };
}
