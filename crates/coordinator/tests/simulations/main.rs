//! Seeded simulations that run several of this crate's state machines together, under faults.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod late_requests;
mod share_groups;
