//! The schema registry of live nodes: with faults, with the topics of other registries, with logins, and with real
//! clients.

mod avro_pairs;
mod avro_verdicts;
mod clients;
mod commands;
mod copies;
mod faults;
mod harness;
mod logins;
mod loss;
mod protobuf_files;
mod protobuf_verdicts;
mod records;
mod routes;
mod security;
mod sizing;
mod takeover;
mod terminal;
mod validation;
mod values;
