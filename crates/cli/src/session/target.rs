//! Which cluster applies, with which file for TLS and the login.
//!
//! Both come from the first source that has them: their own option, `--context`, their variable, the selected context.
//! The file of a context applies only to the brokers of that context, so its credentials reach no other cluster.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;

use klamm_client::NodeAddress;

use crate::dev_clusters::{self, DEFAULT_BROKER};
use crate::exit::Failure;
use crate::session::contexts::{Context, Contexts};

pub(crate) const SERVERS_VARIABLE: &str = "KLAMM_BOOTSTRAP_SERVER";
pub(crate) const CONFIG_VARIABLE: &str = "KLAMM_COMMAND_CONFIG";

/// What has named the brokers.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Source {
    #[display("--bootstrap-server")]
    Option,
    #[display("{SERVERS_VARIABLE}")]
    Variable,
    #[display("context {_0}")]
    Context(String),
    #[display("default")]
    Default,
}

#[derive(Clone, Debug, derive_more::Display)]
#[display("{servers} ({source})")]
pub(crate) struct Target {
    pub(crate) source: Source,
    /// As they were written.
    pub(crate) servers: String,
    /// The file that applies without `--command-config`.
    pub(crate) command_config: Option<PathBuf>,
}

fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

/// The file of `KLAMM_COMMAND_CONFIG`.
pub(crate) fn config_of_variable() -> Option<PathBuf> {
    variable(CONFIG_VARIABLE).map(PathBuf::from)
}

/// Addresses as `--bootstrap-server` takes them.
pub(crate) fn server_list(servers: &[NodeAddress]) -> String {
    Vec::from_iter(servers.iter().map(NodeAddress::to_string)).join(",")
}

impl Target {
    fn new(source: Source, servers: String) -> Self {
        Self { source, servers, command_config: config_of_variable() }
    }

    pub(crate) fn of_option(servers: &[NodeAddress]) -> Self {
        Self::new(Source::Option, server_list(servers))
    }

    /// For `--context`.
    pub(crate) fn of_context(name: &str) -> Result<Self, Failure> {
        let context = Contexts::load()?.all.remove(name).ok_or_else(|| Failure::unknown_context(name))?;
        let Context { servers, command_config } = context;
        let source = Source::Context(name.to_owned());
        Ok(Self { source, servers, command_config: command_config.or_else(config_of_variable) })
    }

    /// For a command whose options name no cluster. The contexts are loaded only if they matter.
    pub(crate) fn of_environment(load: impl FnOnce() -> Result<Contexts, Failure>) -> Result<Self, Failure> {
        if let Some(servers) = variable(SERVERS_VARIABLE) {
            return Ok(Self::new(Source::Variable, servers.to_string_lossy().into_owned()));
        }
        let Contexts { mut all, current } = load()?;
        Ok(match current.and_then(|name| all.remove_entry(&name)) {
            Some((name, Context { servers, command_config })) => Self {
                source: Source::Context(name),
                servers,
                command_config: config_of_variable().or(command_config),
            },
            None => Self::new(Source::Default, DEFAULT_BROKER.to_owned()),
        })
    }

    /// The brokers to begin with.
    pub(crate) fn brokers(&self) -> Result<Vec<NodeAddress>, Failure> {
        if self.source == Source::Default {
            return Ok(dev_clusters::default_brokers());
        }
        NodeAddress::parse_list(&self.servers).map_err(|error| Failure::Usage {
            message: format!("{}: {error}", self.source),
            hint: "name brokers as HOST:PORT,...",
        })
    }
}
