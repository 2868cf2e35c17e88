//! `klamm schema register`.

use std::io::Write;
use std::path::PathBuf;

use serde::Serialize;

use super::SharedArgs;
use super::file::FileArgs;
use crate::exit::{Exit, Failure};
use crate::output::columns::or_hyphen;
use crate::output::{Format, json};

/// The schema to register.
#[derive(Debug, clap::Args)]
pub struct RegisterArgs {
    /// The subject: TOPIC-value for the values of a topic, TOPIC-key for its keys.
    #[arg(value_name = "SUBJECT")]
    subject: String,
    /// The file with the schema, or - for standard input.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    reading: FileArgs,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The version with the schema, in JSON.
#[derive(Serialize)]
struct RegisteredRow<'a> {
    subject: &'a str,
    version: Option<u32>,
    id: u32,
    /// `false` if the subject already had this schema.
    new: bool,
}

pub(super) async fn run(args: &RegisterArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let subject = &args.subject;
    let mut file = args.reading.read(&args.file)?;
    let registry = args.shared.client().await?;
    file.pin_references(&registry, subject).await?;
    // A user may have the right to register and not to read.
    let earlier = registry.live_versions(subject).await.unwrap_or_default();
    let id = registry.register(subject, &file.schema).await?;
    let version = registry.look_up(subject, &file.schema).await.ok().flatten().map(|stored| stored.version);
    let new = !version.is_some_and(|version| earlier.contains(&version));
    match args.shared.format() {
        Format::Json => json::line(stdout, &RegisteredRow { subject, version, id, new })?,
        Format::Table => {
            let outcome = if new { "registered" } else { "already registered" };
            writeln!(stdout, "{subject} version {} {outcome} with id {id}", or_hyphen(version))?;
        }
    }
    Ok(Exit::Done)
}
