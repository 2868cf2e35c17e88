//! `kafka-cluster.sh cluster-id`, which compose files use as a health check.

use std::ffi::OsString;
use std::io::Write;

use super::connect::Connect;
use super::{Ended, parse};
use crate::exit::Exit;
use crate::session::block_on;

/// The Kafka cluster tool.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-cluster.sh", infer_long_args = true)]
enum Args {
    /// Get information about the ID of a cluster.
    #[command(mut_arg("bootstrap_server", |option| option.short('b')))]
    #[command(mut_arg("command_config", |option| option.short('c').alias("config")))]
    ClusterId(Connect),
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let Args::ClusterId(connect) = parse(arguments)?;
    block_on(async {
        let cluster = connect.admin().await?.describe_cluster().await?;
        writeln!(stdout, "Cluster ID: {}", cluster.cluster_id)?;
        Ok(Exit::Done)
    })
}
