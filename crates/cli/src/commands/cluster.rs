//! `klamm cluster`.

use std::io::Write;

use clap::Subcommand;

use super::{complain, say};
use crate::exit::{Exit, Failure};
use crate::session::block_on;

pub(super) mod balance;
mod brokers;
mod drain;
mod features;
mod health;
mod quorum;
mod unregister;
mod upgrade;
mod versions;

/// Inspect and upgrade the cluster, and remove brokers.
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Check the cluster, and list problems.
    Health(health::HealthArgs),
    /// Show the metadata quorum: the active controller, the voters, and their log offsets.
    Quorum(quorum::QuorumArgs),
    /// Show the brokers: where they listen, and whether they are fenced.
    Brokers(brokers::BrokersArgs),
    /// Even out the replicas, racks, disks and leaders of the brokers now.
    Balance(balance::BalanceArgs),
    /// Like `klamm node drain`, and also for a cluster without a planner.
    Drain(drain::DrainArgs),
    /// Remove the registration of a broker that is drained and stopped.
    Unregister(unregister::UnregisterArgs),
    /// Show the levels of features such as metadata.version, and the levels that all active brokers support.
    Features(features::FeaturesArgs),
    /// Show the Klamm version of each broker and controller.
    Versions(versions::VersionsArgs),
    /// Finalize a rolling upgrade: raise the feature levels once all nodes run the new version. After that, no downgrade is possible.
    Upgrade(upgrade::UpgradeArgs),
}

impl ClusterCommand {
    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Health(args) => block_on(health::run(&args, stdout)),
            Self::Quorum(args) => block_on(quorum::run(&args, stdout)),
            Self::Brokers(args) => block_on(brokers::run(&args, stdout)),
            Self::Balance(args) => block_on(balance::run(&args, stdout)),
            Self::Drain(args) => drain::run(&args, stdout),
            Self::Unregister(args) => block_on(unregister::run(&args, stdout)),
            Self::Features(args) => block_on(features::run(&args, stdout)),
            Self::Versions(args) => block_on(versions::run(&args, stdout)),
            Self::Upgrade(args) => upgrade::run(&args, stdout),
        }
    }
}
