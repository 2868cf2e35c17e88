//! The transaction coordinator: one shard of `__transaction_state`.
//!
//! | module | content |
//! | --- | --- |
//! | `shard` | [`TransactionShard`]: the transactional ids of one partition, and their timers |
//! | `idle` | the ids without an open transaction, packed tightly |
//! | `dispatch` | passes requests, queries and timers to the modules that handle them |
//! | `producer` | InitProducerId: assigns producer ids and epochs, and fences old producers |
//! | `partitions` | adds partitions to a transaction, and verifies that they are part of it |
//! | `ending` | EndTxn, transaction timeouts, and completion once all markers are written |
//! | `late` | recognises an EndTxn of an older client that arrives during its next transaction |
//! | `deferred` | adds that arrive before the previous transaction is complete |
//! | `trash` | postpones the markers for deleted topics until these come back |
//! | `marker_fence` | lets a partition leader recognise a late copy of a marker of an older client |
//! | `value`, `codec` | the stored values and their encoding |
//!
//! ```text
//!            add                 end, timeout, new instance              all markers written
//!   Empty ─────────▶ Ongoing ───────────────────────────▶ PrepareCommit ─────────────────────▶ CompleteCommit
//!     ▲                ▲                                  PrepareAbort                         CompleteAbort
//!     │                └──────────────────────── add ─────────────────────────────────────────────┤
//!     └────────────────────────────────────── InitProducerId ─────────────────────────────────────┘
//! ```
//!
//! Kafka returns `CONCURRENT_TRANSACTIONS` while a record of the same id is being appended. Klamm instead
//! handles the request at once on the newest state, and delays the response until all earlier records are
//! committed.

mod codec;
mod config;
mod deferred;
mod dispatch;
mod ending;
mod idle;
mod late;
mod marker_fence;
mod partitions;
mod producer;
mod request;
mod shard;
#[cfg(test)]
mod tests;
mod trash;
mod value;

pub use config::TransactionConfig;
pub use marker_fence::{MarkerAttempt, MarkerFence, MarkerGeneration};
pub use request::{
    ClientConnection, ListedTransaction, TransactionDescription, TransactionQuery, TransactionRequest,
    TransactionResponse,
};
pub use shard::{PendingMarkers, TransactionShard};
pub use value::{
    PostponedMarkers, Producer, ProducerClient, TransactionRecord, TransactionState, TransactionValue,
    TransactionalId,
};
