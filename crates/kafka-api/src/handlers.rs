//! Request handlers, one module per API, by family.

pub(crate) mod cluster;
pub(crate) mod configs;
pub(crate) mod delegation_tokens;
pub(crate) mod groups;
pub(crate) mod offsets;
pub(crate) mod records;
pub(crate) mod security;
pub(crate) mod share_state;
pub(crate) mod streams;
pub(crate) mod telemetry;
pub(crate) mod topics;
pub(crate) mod transactions;
