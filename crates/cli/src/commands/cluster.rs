//! `klamm cluster`.

use std::io::Write;

use clap::Subcommand;

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

mod brokers;
mod drain;
mod health;
mod quorum;

/// Inspect the cluster, and move replicas off brokers.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Check the cluster, and list problems.
    Health(health::HealthArgs),
    /// Show the metadata quorum: the active controller, the voters, and their log offsets.
    Quorum(quorum::QuorumArgs),
    /// Show the brokers: where they listen, and whether they are fenced.
    Brokers(brokers::BrokersArgs),
    /// Move all partitions off a broker, so that it can be removed.
    Drain(drain::DrainArgs),
}

impl ClusterCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Health(args) => block_on(health::run(&args, stdout)),
            Self::Quorum(args) => block_on(quorum::run(&args, stdout)),
            Self::Brokers(args) => block_on(brokers::run(&args, stdout)),
            Self::Drain(args) => drain::run(&args, stdout),
        }
    }
}
