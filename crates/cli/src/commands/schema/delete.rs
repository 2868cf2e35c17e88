//! `klamm schema delete`.

use std::io::Write;

use serde::Serialize;

use super::SharedArgs;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::ids;
use crate::output::{Format, json};

/// What to delete.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    /// The subject.
    #[arg(value_name = "SUBJECT")]
    subject: String,
    /// Only this version. Default: all.
    #[arg(long, value_name = "N")]
    version: Option<u32>,
    /// Also remove the ids, unless other subjects have them. Records with these ids can then no longer be decoded.
    /// Without this option, consumers still get the schemas by their ids.
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The deleted versions, in JSON.
#[derive(Serialize)]
struct DeletedRow<'a> {
    subject: &'a str,
    versions: &'a [u32],
    permanent: bool,
}

pub(super) fn confirm(args: &DeleteArgs) -> Result<(), Failure> {
    let what = args.version.map_or_else(|| "all versions".to_owned(), |version| format!("version {version}"));
    let how = if args.permanent { " permanently" } else { "" };
    args.confirm.confirm(&format!("delete {what} of {}{how}?", args.subject), "confirm with --yes")
}

pub(super) async fn run(args: &DeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let subject = &args.subject;
    let registry = args.shared.client().await?;
    let versions = match registry.delete(subject, args.version, false).await {
        // It may be soft-deleted already.
        Err(error) if !(args.permanent && error.is_not_found()) => return Err(error.into()),
        Ok(versions) if !args.permanent => versions,
        _ => registry.delete(subject, args.version, true).await?,
    };
    match args.shared.format() {
        Format::Json => {
            json::line(stdout, &DeletedRow { subject, versions: &versions, permanent: args.permanent })?
        }
        Format::Table => {
            let noun = if versions.len() == 1 { "version" } else { "versions" };
            let how = if args.permanent { " permanently" } else { "" };
            writeln!(stdout, "{subject} {noun} {} deleted{how}", ids(&versions))?;
        }
    }
    Ok(Exit::Done)
}
