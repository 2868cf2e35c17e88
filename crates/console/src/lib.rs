//! The web console: a cluster in a browser.
//!
//! **For:** looking at topics, messages, groups and brokers, and changing them, over the public Kafka protocol. It
//! therefore shows an Apache Kafka cluster just as well.
//!
//! **Not for:** deciding anything: who may do what is up to the cluster. Without a login it serves this machine only.
//!
//! **Called by:** the program `klamm`. **Calls:** `client`.
//!
//! HTML is made here and escaped by its templates; the browser gets one small script that needs no build. Every request
//! passes [`guard`] first.

mod access;
mod bounds;
mod broker;
mod cached;
mod cluster;
mod decode;
mod failure;
mod filter;
mod group;
mod group_kinds;
mod groups;
mod guard;
mod health;
mod lag;
mod live;
mod login;
mod messages;
mod page;
mod picture;
mod produce;
mod readers;
mod record;
mod reset;
mod sampler;
mod scan;
mod schemas;
mod search;
mod server;
mod sessions;
mod settings;
mod snapshot;
mod subjects;
mod text;
mod topic;
mod topics;

pub use klamm_client::{ClientSecurity, Endpoint, EndpointError};
pub use schemas::registry::{RegistryAddress, RegistryAddressError};
pub use server::{Console, ConsoleError, ConsoleOptions};
