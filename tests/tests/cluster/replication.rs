//! Replicas that follow, move, idle and serve consumers.

pub(crate) mod closest;
pub(crate) mod first_batches;
pub(crate) mod idle;
pub(crate) mod moves;
pub(crate) mod streams;
