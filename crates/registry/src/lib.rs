//! The schema registry.

mod access;
pub mod client;
mod routes;
mod server;
mod state;
mod store;

pub use access::{BoxFuture, BrokerUsers, Credentials, LISTENER_NAME, LoginError, Permission, User, Users};
pub use server::{Monitor, RegistryOptions, RegistryServer, RegistryTls, Sample, SampleKind};

/// The `client.id` of the registry's connections to brokers.
const CLIENT_ID: &str = "klamm-registry";
