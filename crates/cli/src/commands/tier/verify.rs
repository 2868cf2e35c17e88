//! `klamm tier verify`. Brokers read the objects, so the command needs no access to the store.

use std::io::Write;

use klamm_client::{PartitionTiers, TierAdmin};
use klamm_types::TopicPartition;
use serde::Serialize;

use super::{Selection, offsets};
use crate::exit::{Exit, Failure};
use crate::output::columns::{printable, size};
use crate::output::progress::Progress;
use crate::output::rows;
use crate::output::say;
use crate::session::FormatArgs;

/// The partitions to check.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON. Ends are exclusive.
#[derive(Serialize)]
struct VerifiedRow {
    topic: String,
    partition: i32,
    start_offset: i64,
    end_offset: i64,
    intact_bytes: u64,
    damage: Vec<Damage>,
}

#[derive(Serialize)]
struct Damage {
    start_offset: i64,
    end_offset: i64,
    reason: String,
}

pub(super) async fn run(args: &VerifyArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let admin = args.selection.connect.admin().await?;
    let (partitions, mut exit) = args.selection.find(&admin).await?;
    let admin = TierAdmin::new(admin);
    let mut progress = Progress::new();
    let mut verified = Vec::new();
    // After hours of reading, a failure must not discard what was found.
    let mut failure = None;
    for (at, tiers) in partitions {
        match verify(&admin, &at, &tiers, &mut progress).await {
            Ok(row) => verified.push(row),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    drop(progress);
    let head = ["TOPIC", "PARTITION", "OFFSETS", "INTACT", "DAMAGED OFFSETS"];
    let cells = |row: &&VerifiedRow| {
        let damaged: i64 = row.damage.iter().map(|damage| damage.end_offset - damage.start_offset).sum();
        let checked = offsets(row.start_offset, row.end_offset);
        [row.topic.clone(), row.partition.to_string(), checked, size(row.intact_bytes), damaged.to_string()]
    };
    rows::print(stdout, args.format.format(), &verified, (head, cells))?;
    stdout.flush()?;
    for VerifiedRow { topic, partition, damage, .. } in &verified {
        for damage in damage {
            let damaged = offsets(damage.start_offset, damage.end_offset);
            say(&format!("{topic}-{partition}, offsets {damaged}: {}", printable(&damage.reason)));
            exit = Exit::Failed;
        }
    }
    failure.map_or(Ok(exit), Err)
}

/// Checks what was uploaded when the command began.
async fn verify(
    admin: &TierAdmin,
    at: &TopicPartition,
    tiers: &PartitionTiers,
    progress: &mut Progress,
) -> Result<VerifiedRow, Failure> {
    let mut row = VerifiedRow {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        start_offset: tiers.remote.start.0,
        end_offset: tiers.remote.start.0,
        intact_bytes: 0,
        damage: Vec::new(),
    };
    let mut next = tiers.remote.start;
    while next < tiers.remote.end {
        progress.show(&format!("{at}: {} of {}", size(row.intact_bytes), size(tiers.remote_bytes)));
        let part = admin.verify(at, next).await;
        let part = part.map_err(|error| Failure::Partition { partition: at.clone(), error })?;
        row.intact_bytes += part.bytes;
        for (offsets, reason) in part.damage {
            match row.damage.last_mut() {
                // Each chunk of a lost object reports the same damage, so adjacent ranges are merged.
                Some(last) if last.end_offset == offsets.start.0 && last.reason == reason => {
                    last.end_offset = offsets.end.0;
                }
                _ => row.damage.push(Damage {
                    start_offset: offsets.start.0,
                    end_offset: offsets.end.0,
                    reason,
                }),
            }
        }
        next = part.next;
        row.end_offset = next.0;
    }
    Ok(row)
}
