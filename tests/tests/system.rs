//! The system tests, with one module for each area of `cargo xtask system`.
//!
//! They are one binary, so that the generic and async code that they share is compiled and linked once.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

#[path = "../chaos/main.rs"]
mod chaos;
#[path = "clients/main.rs"]
mod clients;
#[path = "cluster/main.rs"]
mod cluster;
#[path = "console/main.rs"]
mod console;
#[path = "exactly_once/main.rs"]
mod exactly_once;
#[path = "groups/main.rs"]
mod groups;
#[path = "hostile/main.rs"]
mod hostile;
#[path = "interop/main.rs"]
mod interop;
#[path = "kafka_tools/main.rs"]
mod kafka_tools;
#[path = "../lint/main.rs"]
mod lint;
#[path = "manual/main.rs"]
mod manual;
#[path = "mirror/main.rs"]
mod mirror;
#[path = "overload/main.rs"]
mod overload;
#[path = "queues/main.rs"]
mod queues;
#[path = "registry/main.rs"]
mod registry;
mod released;
#[path = "security/main.rs"]
mod security;
#[path = "tier/main.rs"]
mod tier;
mod tools;
#[path = "twins/main.rs"]
mod twins;
#[path = "wire/main.rs"]
mod wire;
