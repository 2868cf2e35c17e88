//! `klamm schema get`.

use std::io::Write;

use klamm_registry::client::{Reference, RegistryClient, StoredSchema};
use klamm_schema::SchemaId;
use serde::Serialize;

use super::SharedArgs;
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::output::{Format, json};

/// The schema to print.
#[derive(Debug, clap::Args)]
pub struct GetArgs {
    /// The subject.
    #[arg(value_name = "SUBJECT", required_unless_present = "id")]
    subject: Option<String>,
    /// The version. Default: the latest.
    #[arg(long, value_name = "N")]
    version: Option<u32>,
    /// The id of the schema, in place of a subject.
    #[arg(long, value_name = "ID", conflicts_with_all = ["subject", "version"])]
    id: Option<u32>,
    #[command(flatten)]
    shared: SharedArgs,
}

/// A schema, in JSON.
#[derive(Serialize)]
struct SchemaRow<'a> {
    subject: Option<&'a str>,
    version: Option<u32>,
    id: Option<u32>,
    guid: Option<&'a str>,
    #[serde(rename = "type")]
    kind: String,
    references: &'a [Reference],
    /// The text as it is stored.
    schema: &'a str,
}

pub(super) async fn run(args: &GetArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let registry = args.shared.client().await?;
    let stored = match &args.subject {
        Some(subject) => registry.version(subject, args.version).await?,
        None => registry.schema(SchemaId::Number(args.id.unwrap_or_default())).await?,
    };
    if args.shared.format() == Format::Json {
        let row = SchemaRow {
            subject: args.subject.as_deref(),
            version: args.subject.as_ref().map(|_| stored.version),
            id: args.id.or(stored.id),
            guid: stored.guid.as_deref(),
            kind: stored.kind().to_lowercase(),
            references: stored.references(),
            schema: &stored.schema,
        };
        json::line(stdout, &row)?;
        return Ok(Exit::Done);
    }
    for reference in stored.references() {
        say(&format!("uses {}", reference_text(reference)));
    }
    writeln!(stdout, "{}", readable(&registry, &stored).await.trim_end())?;
    Ok(Exit::Done)
}

/// The schema with indentation, or its stored text if it or one of its references cannot be read.
pub(super) async fn readable(registry: &RegistryClient, stored: &StoredSchema) -> String {
    registry.parsed(stored).await.map_or_else(|_| stored.schema.clone(), |schema| schema.pretty())
}

/// The reference as the option `--reference` of `klamm schema register`.
pub(super) fn reference_text(reference: &Reference) -> String {
    format!("--reference {}={}:{}", reference.name, reference.subject, reference.version)
}
