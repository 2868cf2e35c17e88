//! Decides whether other brokers are silent, and whether this one is busy, paused or cut off.
//!
//! | a broker is | if | then |
//! |---|---|---|
//! | *busy* | its timers are repeatedly late, as under a CPU quota | it asks for twice the silence timeout, and gives as much to its peers and its disks |
//! | *silent* | it does not respond to pings | its peers report it |

mod busyness;
mod detector;
mod ring;

pub(crate) use busyness::busy_factor;
pub use detector::{Action, Isolation, PING_TIMEOUT_MS, PeerId, PingResponse, SilenceDetector};
pub use ring::{RingMember, watched_by};
