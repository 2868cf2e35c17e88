//! Rules that judge what a cluster reports. They send no request, and all our tools use them, so that the command
//! line and the console agree.

mod disk;
mod log_range;
mod partition;
mod reset;
mod trim;

pub use disk::DiskSpace;
pub use log_range::LogRange;
pub use partition::{AddingReplicas, MIN_ISR_SETTING, PartitionCounts, PartitionState, min_isr};
pub use reset::{NoCommitToShift, ResetTarget};
pub use trim::Cut;
