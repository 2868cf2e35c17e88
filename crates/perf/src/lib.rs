//! The loads of `klamm perf`: a load generator that is light enough not to be the bottleneck.
//!
//! **For:** measuring any Kafka cluster. **Not for:** connecting, and choosing the topic or the output format, which
//! the command line does. This is a crate of its own because it must be optimised, and the command line is not.
//!
//! **Called by:** `cli`. **Calls:** `client`.
//!
//! Batches are encoded once and sent again and again. A closed loop keeps a number of requests in flight. An open loop
//! (`--rate`) sends by the clock and measures from when a request was *due*, so that a stall shows in the latency of all
//! requests that it held up.

mod batch;
mod consume;
mod keyed;
mod latency;
mod load;
mod pace;
mod produce;
mod report;
mod retry;
mod sender;

pub use batch::Chance;
pub use consume::ConsumeLoad;
pub use keyed::KeyedLoad;
pub use latency::LatencyLoad;
pub use load::{Load, PerfError, Target};
pub use produce::ProduceLoad;
pub use report::RunRow;
