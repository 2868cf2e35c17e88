//! The planner in simulated clusters: the controller's real decisions, with brokers that only report and
//! catch up.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod cases;
mod random;
mod stopping;
mod world;
