//! `klamm schema register`.

use std::io::Write;

use serde::Serialize;

use super::check::{self, CheckArgs};
use crate::exit::{Exit, Failure};
use crate::output::columns::or_hyphen;
use crate::output::{Format, json};

/// The schema to register.
#[derive(Debug, clap::Args)]
pub struct RegisterArgs {
    #[command(flatten)]
    schema: CheckArgs,
    /// Only check it, as `klamm schema check` does.
    #[arg(long)]
    dry_run: bool,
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
    if args.dry_run {
        return check::run(&args.schema, stdout).await;
    }
    let args = &args.schema;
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
