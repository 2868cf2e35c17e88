//! The protobuf messages of Klamm, generated from `proto/` by `cargo xtask codegen` and committed.
//!
//! **For:** the durable records of the metadata log and what nodes say to one another. `bytes` fields are
//! [`bytes::Bytes`], so that decoding shares the buffer.
//!
//! **Not for:** decisions (each crate converts at its own border into types that hold their invariants), and
//! service stubs: `rpc` has those and takes the messages from here.
//!
//! **Called by:** `metadata`, `rpc`, `controller`, `broker`. **Calls:** nothing.

#![allow(
    clippy::allow_attributes_without_reason,
    unreachable_pub,
    reason = "the modules are generated; the .proto files carry the documentation"
)]

/// The metadata log and its feed: `proto/metadata`.
pub mod metadata {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.metadata.v1.rs");
    }
}

/// The consensus protocol between controllers: `proto/raft`.
pub mod raft {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.raft.v1.rs");
    }
}

/// What brokers ask of the active controller: `proto/controller`.
pub mod controller {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.controller.v1.rs");
    }
}

/// How followers copy a leader's logs: `proto/replication`.
pub mod replication {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.replication.v1.rs");
    }
}

/// Calls between brokers about share groups: `proto/share`.
pub mod share {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.share.v1.rs");
    }
}

/// What brokers say to each other about transactions: `proto/transaction`.
pub mod transaction {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.transaction.v1.rs");
    }
}
