//! Reads the settings of a node, checks them, and derives those of its parts.

pub(crate) mod checked;
mod container_host;
pub(crate) mod derived;
pub(crate) mod endpoint;
pub(crate) mod error;
mod images;
pub(crate) mod listener_settings;
pub(crate) mod memory;
pub(crate) mod node_config;
pub(crate) mod origin;
pub(crate) mod schema;
pub(crate) mod sources;
#[cfg(test)]
pub(crate) mod test_node;
pub(crate) mod tier;
mod unread;
