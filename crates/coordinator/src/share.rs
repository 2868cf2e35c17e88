//! The delivery state of each record that a share group reads. The leader of a partition keeps this state in
//! memory and stores its changes at the share coordinator. `klamm-broker-coordinators` runs both state
//! machines. The members of share groups and their assignments are in [`group`](crate::group).
//!
//! | module | content |
//! | --- | --- |
//! | `batch` | [`StateBatch`]: a range of offsets in one state, and the [`merge`] of such ranges |
//! | `stored` | what the leader of a partition reads from the share coordinator and writes to it |
//! | `dead_letter` | records that a group has given up |
//! | [`partition`] | the share partition: locks, acknowledgements and delays on the leader of a partition |
//! | [`state`] | the share coordinator: one shard of `__share_group_state` |

mod batch;
mod dead_letter;
pub mod partition;
pub mod state;
mod stored;

pub use batch::{DeliveryState, StateBatch, merge};
pub use dead_letter::{DeadLetterCause, DeadLetterRange};
pub use stored::{ShareKey, ShareState, StateError, StateSummary, StateWrite};
