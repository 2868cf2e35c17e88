//! Chooses new brokers for replicas, and moves the replicas there.

pub(crate) mod goals;
pub(crate) mod moves;
pub(crate) mod placement;
