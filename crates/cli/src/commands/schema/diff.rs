//! `klamm schema diff`.

use std::io::Write;
use std::path::PathBuf;

use klamm_registry::client::{Reference, RegistryClient, StoredSchema};
use serde::Serialize;
use similar::TextDiff;

use super::SharedArgs;
use super::file::FileArgs;
use super::get::{readable, reference_text};
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::output::{Format, json, warn_unused};

/// The two schemas to compare. White space does not count.
#[derive(Debug, clap::Args)]
pub struct DiffArgs {
    /// The subject.
    #[arg(value_name = "SUBJECT")]
    subject: String,
    /// A file with the new schema, or - for standard input.
    #[arg(value_name = "FILE", conflicts_with = "to")]
    file: Option<PathBuf>,
    /// The old version. Default: the one before the new version, or the latest if there is a file.
    #[arg(long, value_name = "N")]
    from: Option<u32>,
    /// The new version. Default: the latest.
    #[arg(long, value_name = "N")]
    to: Option<u32>,
    #[command(flatten)]
    reading: FileArgs,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The differences, in JSON.
#[derive(Serialize)]
struct DiffRow<'a> {
    subject: &'a str,
    from: u32,
    /// `null` for a file.
    to: Option<u32>,
    /// In the unified format; empty if nothing has changed.
    diff: &'a str,
}

/// One of the two schemas.
struct Side {
    name: String,
    version: Option<u32>,
    text: String,
}

impl Side {
    fn new(name: String, version: Option<u32>, schema: &str, references: &[Reference]) -> Self {
        let mut lines: Vec<_> = references.iter().map(reference_text).collect();
        lines.extend([schema.trim_end().to_owned(), String::new()]);
        Self { name, version, text: lines.join("\n") }
    }

    async fn from_stored(registry: &RegistryClient, stored: &StoredSchema) -> Self {
        let name = format!("{} version {}", stored.subject, stored.version);
        Self::new(name, Some(stored.version), &readable(registry, stored).await, stored.references())
    }
}

pub(super) async fn run(args: &DiffArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    if args.file.is_none() && args.reading.is_given() {
        warn_unused("--type or --reference", "no file is named");
    }
    let subject = &args.subject;
    let file = args.file.as_ref().map(|path| args.reading.read(path)).transpose()?;
    let registry = args.shared.client().await?;
    let new = match args.file.as_ref().zip(file) {
        Some((path, mut file)) => {
            file.pin_references(&registry, subject).await?;
            let schema = file.parse(&registry, subject).await?;
            Side::new(path.display().to_string(), None, &schema.pretty(), &file.schema.references)
        }
        None => Side::from_stored(&registry, &registry.version(subject, args.to).await?).await,
    };
    let from = match (args.from, new.version) {
        (None, Some(to)) => Some(version_before(&registry, subject, to).await?),
        (from, _) => from,
    };
    let stored = registry.version(subject, from).await?;
    let old = Side::from_stored(&registry, &stored).await;
    let diff =
        TextDiff::from_lines(&old.text, &new.text).unified_diff().header(&old.name, &new.name).to_string();
    match args.shared.format() {
        Format::Json => {
            json::line(stdout, &DiffRow { subject, from: stored.version, to: new.version, diff: &diff })?;
        }
        Format::Table if diff.is_empty() => say(&format!("{} and {} do not differ", old.name, new.name)),
        Format::Table => stdout.write_all(diff.as_bytes())?,
    }
    Ok(Exit::Done)
}

async fn version_before(registry: &RegistryClient, subject: &str, version: u32) -> Result<u32, Failure> {
    let earlier = registry.live_versions(subject).await?.into_iter().filter(|other| *other < version).max();
    earlier.ok_or_else(|| Failure::Usage {
        message: format!("{subject} has no version before {version}"),
        hint: "name a file to compare with, or a version with --from",
    })
}
