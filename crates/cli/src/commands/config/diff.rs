//! `klamm config diff`.

use std::collections::BTreeMap;
use std::io::Write;

use klamm_client::{ConfigEntry, ConfigSource};
use serde::Serialize;

use super::resource::{ResourceArg, shown};
use crate::exit::{Exit, Failure};
use crate::output::rows;
use crate::session::{ConnectArgs, FormatArgs};

/// The resources to compare.
#[derive(Debug, clap::Args)]
pub struct DiffArgs {
    /// The resource: topic/NAME, broker/ID, brokers, loggers/ID, group/NAME or client-metrics/NAME.
    #[arg(value_name = "RESOURCE")]
    resource: ResourceArg,
    /// The resource to compare with; the defaults if none is given.
    #[arg(value_name = "OTHER")]
    other: Option<ResourceArg>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A setting that differs between two resources, in JSON.
#[derive(PartialEq, Debug, Serialize)]
struct DiffRow {
    name: String,
    value: Option<String>,
    other: Option<String>,
}

/// The default value of a setting; `None` if the broker does not report it.
fn default_of(entry: &ConfigEntry) -> Option<String> {
    let default = entry.synonyms.iter().find(|synonym| synonym.source == ConfigSource::Default);
    default.and_then(|synonym| synonym.value.clone())
}

fn differing(entries: Vec<ConfigEntry>, others: Option<Vec<ConfigEntry>>) -> Vec<DiffRow> {
    let Some(others) = others else {
        let set = entries.into_iter().filter(|entry| entry.source != ConfigSource::Default);
        let row =
            |entry: ConfigEntry| DiffRow { other: default_of(&entry), name: entry.name, value: entry.value };
        return set.map(row).filter(|row| row.value != row.other).collect();
    };
    let mut values: BTreeMap<String, (Option<String>, Option<String>)> = BTreeMap::new();
    for entry in entries {
        values.entry(entry.name).or_default().0 = entry.value;
    }
    for entry in others {
        values.entry(entry.name).or_default().1 = entry.value;
    }
    let differ = values.into_iter().filter(|(_, (value, other))| value != other);
    differ.map(|(name, (value, other))| DiffRow { name, value, other }).collect()
}

pub(super) async fn run(args: &DiffArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.connect.admin().await?;
    let entries = args.resource.describe(&admin).await?;
    let others = match &args.other {
        Some(other) => Some(other.describe(&admin).await?),
        None => None,
    };
    let found = differing(entries, others);
    let other = args.other.as_ref().map_or_else(|| "DEFAULT".to_owned(), ToString::to_string);
    let resource = args.resource.to_string();
    let head = ["NAME", resource.as_str(), other.as_str()];
    rows::print(
        stdout,
        args.format.format(),
        found,
        (head, |row: &DiffRow| {
            // A default shows as `?` if the broker does not report it, as when it comes from a synonym in
            // another unit.
            [
                row.name.clone(),
                shown(row.value.as_deref(), false),
                row.other.clone().unwrap_or_else(|| "?".to_owned()),
            ]
        }),
    )?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use klamm_client::ConfigSynonym;

    use super::*;

    fn entry(name: &str, value: &str, source: ConfigSource, default: &str) -> ConfigEntry {
        let synonym = ConfigSynonym {
            name: name.to_owned(),
            value: Some(default.to_owned()),
            source: ConfigSource::Default,
        };
        ConfigEntry {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            source,
            is_read_only: false,
            is_sensitive: false,
            synonyms: vec![synonym],
        }
    }

    #[test]
    fn only_what_differs_is_shown() {
        let one = || {
            vec![
                entry("a", "1", ConfigSource::Topic, "0"),
                entry("b", "0", ConfigSource::Topic, "0"),
                entry("c", "0", ConfigSource::Default, "0"),
            ]
        };
        let row = |name: &str, value: &str, other: &str| DiffRow {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            other: Some(other.to_owned()),
        };
        assert_eq!(differing(one(), None), [row("a", "1", "0")]);
        let other =
            vec![entry("a", "2", ConfigSource::Topic, "0"), entry("b", "0", ConfigSource::Default, "0")];
        let lacking = DiffRow { name: "c".to_owned(), value: Some("0".to_owned()), other: None };
        assert_eq!(differing(one(), Some(other)), [row("a", "1", "2"), lacking]);
    }
}
