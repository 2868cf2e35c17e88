//! The web console: a cluster in a browser.
//!
//! **For:** looking at topics, messages, groups and brokers, and changing them, over the public Kafka protocol. It
//! therefore shows an Apache Kafka cluster just as well.
//!
//! **Not for:** deciding anything: who may do what is up to the cluster. Without a login it listens on this machine only.
//!
//! **Called by:** the program `klamm`. **Calls:** `client`, `schema`, the HTTP client of `registry`, the audit log
//! of `security`, and the REST API of Kafka Connect.
//!
//! HTML is made here and escaped by its templates; the browser gets one small script that needs no build. Every request
//! passes `auth/guard.rs` first.

mod app;
mod attempts;
mod auth;
mod change;
mod connect;
mod failure;
mod history;
mod html;
mod pages;
mod records;
mod schemas;
mod server;
mod state;

pub use auth::bearer::{SingleSignOn, SingleSignOnError};
pub use auth::proxy::{PublicUrl, PublicUrlError};
pub use html::label::{Colour, ParseColourError};
pub use klamm_client::{ClientSecurity, NodeAddress, ParseAddressError};
pub use klamm_registry::client::{RegistryAddress, RegistryAddressError};
pub use server::{Console, ConsoleError, ConsoleOptions};
