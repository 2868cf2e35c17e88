//! Certificates and their chains, for clients and between nodes.

pub(crate) mod certificates;
pub(crate) mod chains;
pub(crate) mod links;
