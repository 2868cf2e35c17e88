//! `klamm config get`.

use std::io::Write;

use klamm_client::{ConfigEntry, ConfigSource};
use serde::Serialize;

use super::resource::{ResourceArg, shown, source_name};
use crate::exit::{Exit, Failure};
use crate::output::{rows, warn_unused};
use crate::session::{ConnectArgs, FormatArgs};

/// The settings to show.
#[derive(Debug, clap::Args)]
pub struct GetArgs {
    /// The resource: topic/NAME, broker/ID, brokers, loggers/ID, group/NAME or client-metrics/NAME.
    #[arg(value_name = "RESOURCE")]
    resource: ResourceArg,
    /// Names of settings; those that differ from their defaults if none is given.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Show all settings.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A setting, in JSON.
#[derive(Serialize)]
pub(crate) struct SettingRow {
    pub(crate) resource: String,
    pub(crate) name: String,
    pub(crate) value: Option<String>,
    pub(crate) source: &'static str,
    pub(crate) read_only: bool,
    pub(crate) sensitive: bool,
    /// Whether the value is the cluster's, and not that of the broker's own file.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    from_cluster: bool,
}

impl SettingRow {
    pub(crate) fn new(resource: &str, entry: ConfigEntry) -> Self {
        let from_cluster =
            entry.synonyms.first().is_some_and(|first| first.name == klamm_config::CLUSTER_DEFAULT);
        Self {
            resource: resource.to_owned(),
            name: entry.name,
            value: entry.value,
            source: source_name(entry.source),
            read_only: entry.is_read_only,
            sensitive: entry.is_sensitive,
            from_cluster,
        }
    }

    /// The columns for people.
    pub(crate) fn cells(&self) -> [String; 3] {
        let source = if self.from_cluster { "cluster" } else { self.source };
        [self.name.clone(), shown(self.value.as_deref(), self.sensitive), source.to_owned()]
    }
}

pub(super) async fn run(args: &GetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    if args.all && !args.names.is_empty() {
        warn_unused("--all", "settings are named");
    }
    let admin = args.connect.admin().await?;
    let entries = args.resource.describe(&admin).await?;
    if let Some(unknown) = args.names.iter().find(|name| entries.iter().all(|entry| entry.name != **name)) {
        return Err(Failure::UnknownSetting { resource: args.resource.to_string(), name: unknown.clone() });
    }
    let is_wanted = |entry: &ConfigEntry| match args.names.as_slice() {
        [] => args.all || entry.source != ConfigSource::Default,
        names => names.contains(&entry.name),
    };
    let resource = args.resource.to_string();
    let found = entries.into_iter().filter(is_wanted).map(|entry| SettingRow::new(&resource, entry));
    rows::print(stdout, args.format.format(), found, (["NAME", "VALUE", "FROM"], SettingRow::cells))?;
    Ok(Exit::Done)
}
