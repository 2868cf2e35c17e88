//! `klamm schema list`.

use std::io::Write;

use klamm_registry::client::{RegistryClient, StoredSchema};
use serde::Serialize;

use super::SharedArgs;
use crate::exit::{Exit, Failure};
use crate::output::columns::{Columns, or_hyphen};
use crate::output::{Format, json};

/// What to list.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List all versions of this subject.
    #[arg(value_name = "SUBJECT")]
    subject: Option<String>,
    /// Include what is soft-deleted.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    shared: SharedArgs,
}

/// A version, in JSON.
#[derive(Serialize)]
struct VersionRow {
    subject: String,
    version: u32,
    id: Option<u32>,
    #[serde(rename = "type")]
    kind: String,
    deleted: bool,
}

impl VersionRow {
    fn new(schema: StoredSchema, deleted: bool) -> Self {
        let kind = schema.kind().to_lowercase();
        Self { subject: schema.subject, version: schema.version, id: schema.id, kind, deleted }
    }
}

pub(super) async fn run(args: &ListArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let registry = args.shared.client().await?;
    let rows = match &args.subject {
        Some(subject) => versions(&registry, subject, args.deleted).await?,
        None => subjects(&registry, args.deleted).await?,
    };
    if args.shared.format() == Format::Json {
        rows.iter().try_for_each(|row| json::line(stdout, row))?;
        return Ok(Exit::Done);
    }
    let mut columns =
        Columns::new(["SUBJECT", "VERSION", "ID", "TYPE", "DELETED"]).only_if(args.deleted, &["DELETED"]);
    for row in rows {
        let deleted = if row.deleted { "yes" } else { "no" }.to_owned();
        columns.row([row.subject, row.version.to_string(), or_hyphen(row.id), row.kind, deleted]);
    }
    columns.print(stdout)?;
    Ok(Exit::Done)
}

async fn versions(
    registry: &RegistryClient,
    subject: &str,
    deleted: bool,
) -> Result<Vec<VersionRow>, Failure> {
    let live = registry.live_versions(subject).await?;
    let mut rows = Vec::new();
    for version in registry.versions(subject, deleted).await? {
        rows.push(VersionRow::new(registry.version(subject, Some(version)).await?, !live.contains(&version)));
    }
    Ok(rows)
}

async fn subjects(registry: &RegistryClient, deleted: bool) -> Result<Vec<VersionRow>, Failure> {
    let latest = registry.latest_versions().await?;
    let mut rows = Vec::new();
    let all = if deleted { registry.subjects(true).await? } else { Vec::new() };
    for subject in all.iter().filter(|subject| !latest.contains_key(*subject)) {
        let last = registry.versions(subject, true).await?.into_iter().max();
        rows.push(VersionRow::new(registry.version(subject, last).await?, true));
    }
    rows.extend(latest.into_values().map(|schema| VersionRow::new(schema, false)));
    rows.sort_by(|one, other| one.subject.cmp(&other.subject));
    Ok(rows)
}
