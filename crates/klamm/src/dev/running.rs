//! The list of this user's running clusters, by which `klamm health` finds them on any ports.
//!
//! Each has a file in `~/.local/state/klamm`: a line with its `bootstrap.servers`, and a line for the admin
//! listener of each node.

use std::path::PathBuf;
use std::{env, fs, io};

use super::claim::{self, Claim};
use super::layout::Layout;

const PREFIX: &str = "dev-";

/// The addresses of a cluster whose `klamm dev` runs.
pub(crate) struct RunningCluster {
    pub(crate) bootstrap: String,
    /// Node 1 first.
    pub(crate) admin_addresses: Vec<String>,
}

fn dir() -> Option<PathBuf> {
    let named = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = named("XDG_STATE_HOME").or_else(|| Some(named("HOME")?.join(".local/state")))?;
    Some(state.join("klamm"))
}

/// Lists the cluster until the claim is dropped.
pub(super) fn announce(layout: &Layout) -> io::Result<Claim> {
    let dir = dir().ok_or_else(|| io::Error::other("HOME is not set"))?;
    fs::create_dir_all(&dir)?;
    claim::sweep(&dir, PREFIX);
    let mut lines = vec![layout.bootstrap()];
    lines.extend(layout.nodes().iter().map(|node| format!("127.0.0.1:{}", node.admin_port)));
    Claim::new(&dir, PREFIX, |path| fs::write(path, lines.join("\n")))
}

pub(crate) fn clusters() -> Vec<RunningCluster> {
    let read = |path: PathBuf| {
        let text = fs::read_to_string(path).ok()?;
        let (bootstrap, nodes) = text.split_once('\n')?;
        let admin_addresses = nodes.lines().map(str::to_owned).collect();
        Some(RunningCluster { bootstrap: bootstrap.to_owned(), admin_addresses })
    };
    dir().map(|dir| claim::sweep(&dir, PREFIX)).unwrap_or_default().into_iter().filter_map(read).collect()
}
