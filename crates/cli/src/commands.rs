//! The nouns.

use std::io;

use clap::Subcommand;

use crate::exit::{Exit, Failure, complain};
use crate::output::say;

mod acl;
mod cluster;
pub(crate) mod config;
mod context;
pub(crate) mod group;
mod kubernetes;
mod log;
pub(crate) mod mirror;
mod node;
mod offset;
mod partition;
mod perf;
mod quota;
mod schema;
mod tier;
pub(crate) mod topic;
mod txn;
mod user;
mod why;

/// The commands for administration.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Create, alter and delete topics; produce and consume records.
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Show consumer groups and their lag; reset and delete committed offsets.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Show, check, register and delete the schemas of a schema registry.
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Show and abort transactions.
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// List and reassign partitions, and elect their leaders.
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Look up offsets, also by time.
    #[command(subcommand)]
    Offset(offset::OffsetCommand),
    /// Inspect, verify and recover tiered storage.
    #[command(subcommand)]
    Tier(tier::TierCommand),
    /// Show and change settings of topics, brokers and groups.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Manage SASL/SCRAM users.
    #[command(subcommand)]
    User(user::UserCommand),
    /// List and change access control lists (ACLs).
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// List and change the quotas of users, client ids and addresses.
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Show the cluster's health, brokers and metadata quorum; balance it; upgrade features.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Add, drain, decommission and replace nodes; check whether one can stop safely.
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Diagnose problems with the cluster, a topic, a group or a node, and suggest fixes.
    Why(why::WhyArgs),
    /// Save clusters under names, so that commands do not need --bootstrap-server.
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Measure the throughput and latency of Klamm or any other Kafka cluster.
    #[command(subcommand)]
    Perf(perf::PerfCommand),
    /// Prepare a cluster from inside a pod; the Helm chart runs this.
    #[command(subcommand)]
    Kubernetes(kubernetes::KubernetesCommand),
    /// Dump and verify log segments, without a broker.
    #[command(subcommand)]
    Log(log::LogCommand),
}

/// Runs a command on the process's stdout and stderr, and returns how it ended.
pub fn run(command: AdminCommand) -> Exit {
    let mut stdout = io::BufWriter::new(io::stdout().lock());
    let exit = match command {
        AdminCommand::Topic(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Group(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Schema(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Txn(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Partition(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Offset(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Tier(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Config(command) => conclude(command.run(&mut stdout)),
        AdminCommand::User(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Acl(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Quota(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Cluster(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Node(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Why(args) => conclude(crate::session::block_on(why::run(&args, &mut stdout))),
        AdminCommand::Context(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Perf(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Kubernetes(command) => conclude(command.run(&mut stdout)),
        AdminCommand::Log(command) => command.run(&mut stdout),
    };
    flushed(exit, &mut stdout)
}

fn flushed(exit: Exit, stdout: &mut impl io::Write) -> Exit {
    stdout.flush().map_or_else(|error| exit.max(complain(&Failure::Output(error))), |()| exit)
}

/// Returns the exit code of `result`, and prints an error.
fn conclude(result: Result<Exit, Failure>) -> Exit {
    result.unwrap_or_else(|failure| complain(&failure))
}
