//! `klamm tier status`: shows which offsets of each tiered partition are on the disks and in the object
//! store.

use std::io::Write;

use serde::Serialize;

use super::Selection;
use crate::exit::{Exit, Failure};
use crate::output::columns::{printable, size};
use crate::output::rows;
use crate::session::FormatArgs;

/// The partitions to show.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON. Ends are exclusive.
#[derive(Serialize)]
struct TierRow {
    topic: String,
    partition: i32,
    mode: String,
    log_start_offset: i64,
    local_start_offset: i64,
    /// `null` if the store has no records.
    remote_end_offset: Option<i64>,
    high_watermark: i64,
    pending_offsets: u64,
    local_bytes: u64,
    remote_bytes: u64,
}

pub(super) async fn run(args: &StatusArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.selection.connect.admin().await?;
    let (partitions, exit) = args.selection.find(&admin).await?;
    let found = partitions.into_iter().map(|(at, tiers)| TierRow {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        log_start_offset: tiers.offsets.start.0,
        local_start_offset: tiers.local_start.0,
        remote_end_offset: (!tiers.remote.is_empty()).then_some(tiers.remote.end.0),
        high_watermark: tiers.offsets.end.0,
        pending_offsets: tiers.pending(),
        local_bytes: tiers.local_bytes,
        remote_bytes: tiers.remote_bytes,
        mode: tiers.mode,
    });
    let head = ["TOPIC", "PARTITION", "MODE", "REMOTE", "LOCAL", "PENDING", "REMOTE SIZE", "LOCAL SIZE"];
    let cells = |row: &TierRow| {
        [
            row.topic.clone(),
            row.partition.to_string(),
            printable(&row.mode),
            super::offsets(row.log_start_offset, row.remote_end_offset.unwrap_or(0)),
            super::offsets(row.local_start_offset, row.high_watermark),
            row.pending_offsets.to_string(),
            size(row.remote_bytes),
            size(row.local_bytes),
        ]
    };
    rows::print(stdout, args.format.format(), found, (head, cells))?;
    Ok(exit)
}
