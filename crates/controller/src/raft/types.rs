//! The types with which openraft is parameterised, and their names in this crate.

use std::fmt;

use bytes::Bytes;
use openraft::type_config::alias::{CommittedLeaderIdOf, EntryOf, LogIdOf, VoteOf};

openraft::declare_raft_types!(
    /// The type configuration. There is one leader per term, so that a log id consists of term and index,
    /// which are Kafka's leader epoch and offset.
    pub TypeConfig:
        D = EncodedRecords,
        R = AppliedEntry,
        NodeId = u64,
        Node = ControllerNode,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = openraft::impls::TokioRuntime,
);

/// The term and the index of an entry.
pub type LogId = LogIdOf<TypeConfig>;
/// The leader of a term as part of a log id: only the term.
pub type CommittedLeaderId = CommittedLeaderIdOf<TypeConfig>;
/// The node that got this node's vote, the term, and whether a quorum has elected it.
pub type Vote = VoteOf<TypeConfig>;
/// One entry of the log.
pub type Entry = EntryOf<TypeConfig>;
/// The content of an entry: nothing, metadata records, or the voters.
pub type EntryPayload = openraft::EntryPayload<EncodedRecords, Membership>;
/// Voters, learners and their addresses.
pub type Membership = openraft::Membership<u64, ControllerNode>;

/// A batch of metadata records, encoded once by the active controller, so that the bytes are the same in
/// every log. Raft does not interpret them; the state machine decodes and checks them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EncodedRecords(pub Bytes);

impl fmt::Display for EncodedRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes of records", self.0.len())
    }
}

/// The response to a write: the entry has been applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppliedEntry {
    /// The index of the entry, which is the offset of its records in the metadata log.
    pub index: u64,
}

/// The address of a controller, and the directory that it votes with.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ControllerNode {
    /// The host name for the other controllers.
    pub host: String,
    /// The port of its controller listener.
    pub port: u16,
    /// The id of its metadata directory (KIP-853). A node whose disk was wiped returns with another id, and
    /// may not vote as its former self.
    pub directory_id: [u8; 16],
}
