//! `klamm cluster versions`.

use std::io::Write;

use klamm_client::ClusterVersions;
use serde::Serialize;

use super::say;
use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

/// How to show the versions.
#[derive(Debug, clap::Args)]
pub struct VersionsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A node, in JSON.
#[derive(Serialize)]
struct VersionRow<'a> {
    node: i32,
    roles: Vec<&'static str>,
    version: Option<&'a str>,
    active: bool,
}

pub(super) async fn run(args: &VersionsArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let versions = ClusterVersions::describe(&args.connect.admin().await?).await?;
    let nodes = versions.nodes.iter().map(|node| VersionRow {
        node: node.node_id,
        roles: node
            .is_broker
            .then_some("broker")
            .into_iter()
            .chain(node.is_controller.then_some("controller"))
            .collect(),
        version: Some(node.version.as_str()).filter(|version| !version.is_empty()),
        active: node.is_active,
    });
    let cells = |row: &VersionRow<'_>| {
        let state = if row.active { "active" } else { "DOWN" };
        [
            row.node.to_string(),
            row.roles.join(","),
            row.version.unwrap_or("unknown").to_owned(),
            state.to_owned(),
        ]
    };
    rows::print(stdout, args.format.format(), nodes, (["NODE", "ROLES", "VERSION", "STATE"], cells))?;
    if let Some(note) = versions.unfinished_upgrade() {
        say(&note);
    }
    Ok(Exit::Done)
}
