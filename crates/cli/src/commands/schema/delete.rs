//! `klamm schema delete`.

use std::io::Write;

use klamm_registry::client::{Deletion, RegistryClient, RequestError};
use serde::Serialize;

use super::SharedArgs;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::ids;
use crate::output::say;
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
    /// Only show the versions that would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    shared: SharedArgs,
}

/// The deleted versions, in JSON.
#[derive(Serialize)]
struct DeletedRow<'a> {
    subject: &'a str,
    versions: &'a [u32],
    permanent: bool,
    deleted: bool,
}

pub(super) fn confirm(args: &DeleteArgs) -> Result<(), Failure> {
    if args.dry_run {
        return Ok(());
    }
    let what = args.version.map_or_else(|| "all versions".to_owned(), |version| format!("version {version}"));
    let how = if args.permanent { " permanently" } else { "" };
    let question = format!("delete {what} of {}{how}?", args.subject);
    let hint = "confirm with --yes";
    match args.shared.registry.checked_address()? {
        Some(registry) => {
            let urls = Vec::from_iter(registry.nodes().into_iter().map(|(url, _)| url));
            args.confirm.confirm_for(&format!("schema registry: {}", urls.join(",")), &question, hint)
        }
        None => args.confirm.confirm(&args.shared.connect, &question, hint),
    }
}

pub(super) async fn run(args: &DeleteArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let subject = &args.subject;
    let registry = args.shared.client().await?;
    let deletion = Deletion { subject: subject.clone(), version: args.version, is_permanent: args.permanent };
    let versions =
        if args.dry_run { deletion.versions(&registry).await } else { deletion.apply(&registry).await };
    let may_be_referenced = match &versions {
        Ok(_) => args.dry_run,
        Err(error) => matches!(error, RequestError::Rejected { code: 42206, .. }),
    };
    if may_be_referenced && name_referrers(&registry, &deletion).await? {
        say(&format!("{subject} cannot be deleted: first delete the versions that refer to it"));
        return Ok(Exit::Failed);
    }
    let versions = versions?;
    let row = DeletedRow { subject, versions: &versions, permanent: args.permanent, deleted: !args.dry_run };
    match args.shared.format() {
        Format::Json => json::line(stdout, &row)?,
        Format::Table => {
            let noun = if versions.len() == 1 { "version" } else { "versions" };
            let verb = if args.dry_run { "would be deleted" } else { "deleted" };
            let how = if args.permanent { " permanently" } else { "" };
            writeln!(stdout, "{subject} {noun} {} {verb}{how}", ids(&versions))?;
        }
    }
    Ok(Exit::Done)
}

/// Prints the live versions that prevent the deletion, and returns whether there are any.
async fn name_referrers(registry: &RegistryClient, deletion: &Deletion) -> Result<bool, RequestError> {
    let referrers = deletion.referrers(registry).await?;
    for (version, referrer) in &referrers {
        say(&format!("{} version {} refers to version {version}", referrer.subject, referrer.version));
    }
    Ok(!referrers.is_empty())
}
