//! Controllers that communicate over loopback gRPC. Each has its own runtime, which can be killed like a
//! process.

#![allow(clippy::unwrap_used, reason = "a test may unwrap")]

mod brokers;
mod cluster;
mod election;
mod failover;
mod feed;
mod fixture;
mod forgetting;
mod ports;
mod refusals;
mod size;
mod slow_fs;
mod voters;
