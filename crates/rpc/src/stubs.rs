//! The generated clients and servers of every service between nodes. Their messages are those of `klamm-pb`.
//!
//! `cargo xtask codegen` writes them from `proto/`.

#![allow(
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::large_futures,
    clippy::semicolon_if_nothing_returned,
    reason = "the modules are generated; the .proto files carry the documentation"
)]

/// The consensus protocol between controllers: `proto/raft`.
pub mod raft {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.raft.v1.rs");
    }
}

/// Calls from brokers to the active controller: `proto/controller`.
pub mod controller {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.controller.v1.rs");
    }
}

/// How a broker follows the metadata log: `proto/metadata`.
pub mod metadata {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.metadata.v1.rs");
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

/// Calls between brokers about transactions: `proto/transaction`.
pub mod transaction {
    /// Version 1.
    pub mod v1 {
        include!("generated/klamm.transaction.v1.rs");
    }
}
