//! `klamm schema check`.

use std::io::Write;
use std::path::PathBuf;

use klamm_registry::client::Setting;
use serde::Serialize;

use super::SharedArgs;
use super::file::FileArgs;
use crate::exit::{Exit, Failure};
use crate::output::say;
use crate::output::{Format, json};

/// The schema to check.
#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    /// The subject: TOPIC-value for the values of a topic, TOPIC-key for its keys.
    #[arg(value_name = "SUBJECT")]
    pub(super) subject: String,
    /// The file with the schema, or - for standard input.
    #[arg(value_name = "FILE")]
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) reading: FileArgs,
    #[command(flatten)]
    pub(super) shared: SharedArgs,
}

/// The result, in JSON.
#[derive(Serialize)]
struct CheckRow<'a> {
    subject: &'a str,
    compatible: bool,
    reasons: &'a [String],
}

pub(super) async fn run(args: &CheckArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let subject = &args.subject;
    let mut file = args.reading.read(&args.file)?;
    let registry = args.shared.client().await?;
    file.pin_references(&registry, subject).await?;
    let result = registry.check(subject, &file.schema).await?;
    let reasons = if result.is_compatible { &[][..] } else { &result.messages };
    match args.shared.format() {
        Format::Json => json::line(stdout, &CheckRow { subject, compatible: result.is_compatible, reasons })?,
        // A misspelt subject must not look like a passed check.
        Format::Table if result.is_compatible && registry.live_versions(subject).await?.is_empty() => {
            writeln!(stdout, "valid; {subject} has no version to compare with")?;
        }
        Format::Table if result.is_compatible => writeln!(stdout, "compatible with {subject}")?,
        Format::Table => {
            writeln!(stdout, "not compatible with {subject}:")?;
            reasons.iter().try_for_each(|reason| writeln!(stdout, "  {reason}"))?;
        }
    }
    // Not a failure: schemas are often checked against a read-only copy of a registry.
    if let Ok((mode, _)) = registry.setting(Setting::Mode, Some(subject)).await
        && (mode.starts_with("READONLY") || mode == "IMPORT")
    {
        say(&format!("{subject} takes no new version now, since its mode is {mode}"));
    }
    Ok(if result.is_compatible { Exit::Done } else { Exit::Failed })
}
