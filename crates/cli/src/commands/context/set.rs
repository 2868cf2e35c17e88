//! `klamm context set`.

use std::io::Write;

use klamm_client::NodeAddress;

use super::change::ChangeArgs;
use crate::exit::{Exit, Failure};
use crate::session::contexts::{Contexts, name};

/// The name and brokers of a cluster. The first context is selected automatically.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// The name.
    #[arg(value_name = "NAME", value_parser = name)]
    name: String,
    /// Brokers of the cluster.
    #[arg(value_name = "HOST:PORT,...", value_parser = servers)]
    servers: String,
    #[command(flatten)]
    change: ChangeArgs,
}

fn servers(text: &str) -> Result<String, String> {
    let list = NodeAddress::parse_list(text).map_err(|error| error.to_string())?;
    Ok(list.iter().map(NodeAddress::to_string).collect::<Vec<_>>().join(","))
}

pub(super) fn run(args: &SetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut contexts = Contexts::load()?;
    contexts.servers.insert(args.name.clone(), args.servers.clone());
    contexts.current.get_or_insert_with(|| args.name.clone());
    args.change.finish(contexts, stdout)
}
