//! The list of this user's running clusters, by which the other commands find them on any ports.
//!
//! Each has a file in `~/.local/state/klamm`: a line with its `bootstrap.servers`, a line with the admin
//! listeners of its nodes, a line with the process id of its `klamm dev`, and then its directory.

use std::path::{Path, PathBuf};
use std::{env, fs, io, process};

use super::layout::Layout;
use super::locked_path::{self, LockedPath};

const PREFIX: &str = "dev-";

/// The addresses of a cluster whose `klamm dev` runs.
pub(crate) struct RunningCluster {
    pub(crate) bootstrap: String,
    /// Node 1 first.
    pub(crate) admin_addresses: Vec<String>,
    pub(super) pid: u32,
    data: PathBuf,
}

fn dir() -> Option<PathBuf> {
    let named = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let state = named("XDG_STATE_HOME").or_else(|| Some(named("HOME")?.join(".local/state")))?;
    Some(state.join("klamm"))
}

/// Lists the cluster until the result is dropped.
pub(super) fn announce(layout: &Layout) -> io::Result<LockedPath> {
    let dir = dir().ok_or_else(|| io::Error::other("HOME is not set"))?;
    fs::create_dir_all(&dir)?;
    locked_path::sweep(&dir, PREFIX);
    let admins: Vec<_> = layout.nodes().iter().map(|node| format!("127.0.0.1:{}", node.admin_port)).collect();
    let data = layout.dir().display().to_string();
    let lines = [layout.bootstrap(), admins.join(","), process::id().to_string(), data];
    LockedPath::new(&dir, PREFIX, |path| fs::write(path, lines.join("\n")))
}

pub(crate) fn clusters() -> Vec<RunningCluster> {
    let read = |path: PathBuf| {
        let text = fs::read_to_string(path).ok()?;
        let mut lines = text.splitn(4, '\n');
        Some(RunningCluster {
            bootstrap: lines.next()?.to_owned(),
            admin_addresses: lines.next()?.split(',').map(str::to_owned).collect(),
            pid: lines.next()?.parse().ok()?,
            data: lines.next()?.into(),
        })
    };
    let paths = dir().map(|dir| locked_path::sweep(&dir, PREFIX)).unwrap_or_default();
    paths.into_iter().filter_map(read).collect()
}

/// The `bootstrap.servers` of each running cluster.
pub(crate) fn bootstraps() -> Vec<String> {
    clusters().into_iter().map(|cluster| cluster.bootstrap).collect()
}

/// The running cluster that has its data in this directory.
pub(super) fn in_dir(data: &Path) -> Option<RunningCluster> {
    let data = fs::canonicalize(data).ok()?;
    clusters().into_iter().find(|cluster| cluster.data == data)
}
