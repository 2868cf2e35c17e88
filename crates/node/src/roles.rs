//! Starts and stops the broker and the controller of a node, with their listeners.

pub(crate) mod address_limits;
pub(crate) mod broker;
pub(crate) mod client_listeners;
pub(crate) mod controller;
pub(crate) mod handlers;
pub(crate) mod missing_voters;
pub(crate) mod peer_names;
pub(crate) mod sockets;
pub(crate) mod stop_gate;
