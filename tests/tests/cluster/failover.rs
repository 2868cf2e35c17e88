//! Nodes are killed or paused, and others take over.

pub(crate) mod broker_kill;
pub(crate) mod controller_kill;
pub(crate) mod coordinators;
pub(crate) mod elect;
pub(crate) mod librdkafka;
pub(crate) mod pause;
pub(crate) mod stuck;
