//! Detects a dead or unresponsive process before its session or the election timeout expires.
//!
//! The evidence of death is an ended stream plus a refused connection on a direct path: the host is up, but the
//! process does not listen. A leader is unresponsive if a call to it gets no response in time. Safety does not depend on
//! either: a wrong detection costs one election.

mod contact;
mod leader_watch;
mod paths;
mod probe;

pub(crate) use contact::{is_acknowledged_within, until_acknowledged};
pub(crate) use leader_watch::LeaderWatch;
pub(crate) use paths::{Paths, addresses_of};
pub(crate) use probe::{Probe, ROUND_TRIP_MAX, is_refused_twice, probe, probe_any, probe_dying};
