//! Errors of `klamm dev`.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use klamm_node::{ConfigError, ConfigErrors, NodeError, Origin};

/// Why the cluster cannot run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DevError {
    #[error(transparent)]
    Layout(#[from] LayoutError),
    #[error(
        "the cluster in {} already runs at {bootstrap}, as process {pid}; use it, or give another --data directory",
        dir.display()
    )]
    Running { dir: PathBuf, bootstrap: String, pid: u32 },
    #[error("node {node} cannot be started: {source}; check that you may write to its directory")]
    Start { node: u16, source: io::Error },
    /// A node ended before the cluster was ready.
    #[error("node {node} ended before it was ready ({status}); the end of {}:\n{end}", log.display())]
    Ended {
        node: u16,
        /// How its process ended.
        status: String,
        log: PathBuf,
        /// The last lines of the log.
        end: String,
    },
    /// The node of `--ephemeral` did not start, or failed.
    #[error(transparent)]
    Node(Box<NodeError>),
    #[error(
        "an ephemeral node ends with its standard input, and it has none; give it a pipe that stays open"
    )]
    NoInput,
    #[error(
        "cannot listen on {address} for containers: {source}; give --containers an address of this machine"
    )]
    Containers { address: SocketAddr, source: io::Error },
    /// An option for the console is invalid.
    #[error("{0}")]
    Console(String),
    /// Signals cannot be caught, or standard output cannot be written.
    #[error("{0}")]
    System(#[from] io::Error),
}

impl DevError {
    /// Whether the cause is an invalid option or setting.
    pub(crate) fn is_configuration(&self) -> bool {
        match self {
            Self::Node(error) => error.is_configuration(),
            Self::Layout(LayoutError::Settings { .. } | LayoutError::OwnSetting { .. })
            | Self::NoInput
            | Self::Console(_)
            | Self::Containers { .. } => true,
            _ => false,
        }
    }
}

impl From<NodeError> for DevError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Config(_) => Self::Layout(wrong_settings(&error)),
            error => Self::Node(Box::new(error)),
        }
    }
}

/// Why the directory or the ports of the cluster cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LayoutError {
    #[error("cannot {verb} {}: {source}; give {chosen_by} a directory that you may write to", path.display())]
    File {
        verb: &'static str,
        path: PathBuf,
        /// The option or variable that names the directory.
        chosen_by: &'static str,
        source: io::Error,
    },
    /// The directory has a cluster of another size.
    #[error("{dir} has a cluster of {has} nodes; leave --brokers out, or give another --data directory", dir = dir.display())]
    OtherSize {
        dir: PathBuf,
        /// The number of nodes.
        has: u16,
    },
    /// The file that describes the cluster cannot be parsed.
    #[error("{path} does not say {what}; remove {dir} to start with a new cluster", path = path.display(), dir = dir.display())]
    Damaged { path: PathBuf, what: String, dir: PathBuf },
    /// A saved port is in use. It cannot change, because the other nodes connect to it.
    #[error(
        "port {port} of node {node} is in use, perhaps by another `klamm dev`; stop that, or give another --data directory"
    )]
    PortTaken { node: u16, port: u16 },
    /// A node could not start with its settings, or would put its records elsewhere.
    #[error("{problem}")]
    Settings {
        /// The errors, one line each.
        problem: String,
    },
    /// `--set` names a setting that differs from node to node.
    #[error(
        "--set {name}: `klamm dev` gives each node its own; `klamm server` starts single nodes with any settings"
    )]
    OwnSetting { name: String },
    #[error("no free port can be found: {0}")]
    NoPort(#[source] io::Error),
}

pub(super) fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LayoutError {
    move |source| LayoutError::File { verb, path: path.to_owned(), chosen_by: "--data", source }
}

pub(super) fn failed_in_tmpdir(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LayoutError {
    move |source| LayoutError::File { verb, path: path.to_owned(), chosen_by: "TMPDIR", source }
}

/// Reports the errors in a node's settings as errors of `--set`. The settings that `klamm dev` adds are
/// valid, so only the user's can be wrong.
pub(super) fn wrong_settings(error: &NodeError) -> LayoutError {
    let problem = match error {
        NodeError::Config(ConfigErrors(errors)) => {
            errors.iter().map(wrong_setting).collect::<Vec<_>>().join("\n")
        }
        error => error.to_string(),
    };
    LayoutError::Settings { problem }
}

fn wrong_setting(error: &ConfigError) -> String {
    let text = match error {
        ConfigError::Setting { origin, .. }
        | ConfigError::Provider { origin, .. }
        | ConfigError::Unfit { origin, .. }
            if *origin != Origin::Default =>
        {
            error.to_string().replacen(&origin.to_string(), "--set", 1)
        }
        _ => error.to_string(),
    };
    // Remove the advice to allow unknown settings: it suits a file from Kafka, but not a typing error.
    match text.split_once("; klamm.unknown.settings=") {
        Some((cause, _)) if cause.ends_with('?') => cause.to_owned(),
        Some((cause, _)) => format!("{cause}; look up its name in docs/reference/settings.md"),
        None => text,
    }
}
