//! `klamm context set`.

use std::io::Write;
use std::path::{self, Path, PathBuf};

use klamm_client::NodeAddress;

use super::change::ChangeArgs;
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::session::contexts::{Context, Contexts, name};
use crate::session::properties::read_file;
use crate::session::target::server_list;

/// The name and brokers of a cluster. The first context is selected automatically.
#[derive(Debug, clap::Args)]
pub struct SetArgs {
    /// The name.
    #[arg(value_name = "NAME", value_parser = name)]
    name: String,
    /// Brokers of the cluster.
    #[arg(value_name = "HOST:PORT,...", value_parser = servers)]
    servers: String,
    /// A Kafka client properties file for TLS and authentication. The context keeps its path, and no credentials.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    #[command(flatten)]
    change: ChangeArgs,
}

fn servers(text: &str) -> Result<String, String> {
    NodeAddress::parse_list(text).map(|list| server_list(&list)).map_err(|error| error.to_string())
}

/// Checks the file, and returns a path that fits on a line of the contexts file and works in every directory.
fn lasting_path(file: &Path) -> Result<PathBuf, Failure> {
    let unfit = |hint| Failure::Usage { message: format!("a context cannot refer to {file:?}"), hint };
    if file.exists() && !file.is_file() {
        return Err(unfit("name a regular file, since every command reads it again"));
    }
    read_file(file)?;
    let fits = |text: &str| text.trim() == text && !text.contains(char::is_control);
    let absolute = path::absolute(file).ok().filter(|absolute| absolute.to_str().is_some_and(fits));
    absolute.ok_or_else(|| unfit("choose a path in UTF-8, without control characters or a space at its end"))
}

pub(super) fn run(args: &SetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut contexts = Contexts::load()?;
    let command_config = args.command_config.as_deref().map(lasting_path).transpose()?;
    let old =
        contexts.all.insert(args.name.clone(), Context { servers: args.servers.clone(), command_config });
    if let Some(file) = old.and_then(|old| old.command_config).filter(|_| args.command_config.is_none()) {
        say(&format!(
            "without --command-config, the context {} no longer uses {}",
            args.name,
            file.display()
        ));
    }
    contexts.current.get_or_insert_with(|| args.name.clone());
    args.change.finish(&contexts, stdout)
}
