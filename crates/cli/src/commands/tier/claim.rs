//! `klamm tier claim`: decides that the object store is this cluster's, after showing what that deletes.
//!
//! A cluster stops deleting in the store when it may be a copy of the owner, or finds objects of another
//! history.

use std::io::Write;

use klamm_client::{ClaimPreview, TierAdmin};

use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::{Columns, printable, size};
use crate::session::{ConnectArgs, block_on};

/// The cluster that takes the store.
#[derive(Debug, clap::Args)]
pub struct ClaimArgs {
    /// Only show what was found, and what would be deleted.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(super) fn run(args: &ClaimArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = async || Ok::<_, Failure>(TierAdmin::new(args.connect.admin().await?));
    let preview = block_on(async { Ok::<_, Failure>(admin().await?.preview_claim().await?) })?;
    let Some(preview) = preview else {
        writeln!(stdout, "the object store is this cluster's alone; there is nothing to claim")?;
        return Ok(Exit::Done);
    };
    show(&preview, stdout)?;
    stdout.flush()?;
    if args.dry_run {
        return Ok(Exit::Done);
    }
    args.confirm.confirm(
        &args.connect,
        "make this cluster the only owner of the object store?",
        "confirm with --yes",
    )?;
    block_on(async { Ok::<_, Failure>(admin().await?.claim().await?) })?;
    writeln!(stdout, "this cluster owns the object store, and has made its newest backup")?;
    Ok(Exit::Done)
}

fn show(preview: &ClaimPreview, out: &mut impl Write) -> std::io::Result<()> {
    writeln!(out, "found: {}", printable(&preview.reason))?;
    if preview.other_backups > 0 {
        let newest = printable(&preview.newest_other_backup);
        writeln!(out, "backups of other histories: {}, the newest is {newest}", preview.other_backups)?;
    }
    if !preview.topics.is_empty() {
        writeln!(out)?;
        let mut columns = Columns::new(["TOPIC", "UNNEEDED OBJECTS", "SIZE", "PARTITIONS THAT LACK OBJECTS"]);
        for topic in &preview.topics {
            let damaged = topic.damaged_partitions.to_string();
            columns.row([printable(&topic.name), topic.objects.to_string(), size(topic.bytes), damaged]);
        }
        columns.print(out)?;
    }
    let objects: u64 = preview.topics.iter().map(|topic| topic.objects).sum();
    let bytes = size(preview.topics.iter().map(|topic| topic.bytes).sum());
    let when = match preview.grace_ms {
        ..=0 => "without a grace".to_owned(),
        ms => format!(
            "after a grace of {} min, those of erased topics at once",
            ms.unsigned_abs().div_ceil(60_000)
        ),
    };
    writeln!(out, "\nafter the claim:")?;
    writeln!(
        out,
        "- this cluster deletes all earlier backups and {objects} unneeded objects ({bytes}), {when}"
    )?;
    writeln!(out, "- it also deletes its other objects as its own retention says")?;
    writeln!(
        out,
        "- any other cluster on this store stops its uploads, and loses the records in deleted objects"
    )?;
    writeln!(
        out,
        "- topics that only another history has keep their objects, but lose their backups; copy them first \
         with `klamm restore --from`"
    )
}
