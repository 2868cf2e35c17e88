//! The harness of Klamm's end-to-end and interoperability tests.
//!
//! **For:** finding foreign tools (Python, Java, Maven, a C++ compiler), installing the pinned packages that a test
//! uses, and reporting skipped tests if one of them is missing; starting, killing and pausing clusters of real nodes,
//! writing to them, and checking that no acknowledged record is lost.
//!
//! **Not for:** test cases; those are in `tests/tests/`. Nothing here depends on the internals of a node.
//!
//! **Called by:** `tests/`, `crates/klamm/tests` and the benchmarks. **Calls:** `klamm server` and the machine's own
//! tools, as child processes; `client`.
//!
//! The shape of a test that needs something:
//!
//! ```no_run
//! use klamm_tests::{skip, tools};
//!
//! # fn main() {
//! let environment = tools::PythonEnvironment::with("clients", &["kafka-python==2.2.15"]);
//! let Some(python) = skip::unless("reads_what_kafka_python_wrote", environment) else { return };
//! let status = python.command().arg("write_batches.py").status();
//! # let _ = status;
//! # }
//! ```

mod clients;
pub mod containers;
pub mod distribution;
mod error;
pub mod examples;
mod faults;
pub mod mirror;
mod nodes;
pub mod replicas;
pub mod requests;
pub mod scripts;
pub mod skip;
pub mod stores;
pub mod tools;

pub use clients::{
    bursts, crowd, elections, group_load, http, light_group, paced, quiet, setup, share_member,
    streams_requests, transactional, workload,
};
pub use faults::{disk, hosts, network, rounds, stalls, volume};
pub use nodes::{cluster, kafka, node_process, ports, process, single_node};
