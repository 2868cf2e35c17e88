//! Moves of replicas: some at a time, with how far they are.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::time::Duration;

use klamm_client::{Admin, Reassignment};
use klamm_types::{BrokerId, TopicPartition};
use serde::Serialize;
use tokio::time::sleep;

use crate::exit::Failure;
use crate::output::columns::ids;
use crate::output::progress::Progress;
use crate::output::{Format, rows};

/// How many partitions move at a time: each copies all its records.
const AT_A_TIME: usize = 50;
/// The time between two requests for the progress.
const TICK: Duration = Duration::from_millis(500);

/// A partition that should get other replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Move {
    pub(crate) at: TopicPartition,
    pub(crate) from: Vec<BrokerId>,
    /// `None` cancels a move.
    pub(crate) to: Option<Vec<BrokerId>>,
}

/// A move, in JSON.
#[derive(Serialize)]
pub(crate) struct MoveRow {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Option<Vec<i32>>,
    started: bool,
}

impl MoveRow {
    /// Prints all moves, which have been `started` or not.
    pub(crate) fn print_all(
        out: &mut impl Write,
        format: Format,
        moves: &[Move],
        started: bool,
    ) -> io::Result<()> {
        let numbers = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
        let row = |one: &Move| Self {
            topic: one.at.topic.to_string(),
            partition: one.at.partition.0,
            from: numbers(&one.from),
            to: one.to.as_deref().map(numbers),
            started,
        };
        let head = ["TOPIC", "PARTITION", "FROM", "TO"];
        rows::print(
            out,
            format,
            moves.iter().map(row),
            (head, |row: &Self| {
                let to = row.to.as_deref().map_or_else(|| "cancelled".to_owned(), ids);
                [row.topic.clone(), row.partition.to_string(), ids(&row.from), to]
            }),
        )
    }
}

/// Starts all moves, some at a time, and waits until they are done; without `wait` all are started at once.
pub(crate) async fn run_moves(admin: &Admin, moves: &[Move], wait: bool) -> Result<(), Failure> {
    let wanted =
        |moves: &[Move]| moves.iter().map(|one| (one.at.clone(), one.to.clone())).collect::<Vec<_>>();
    if !wait {
        return Ok(admin.reassign(&wanted(moves)).await?);
    }
    let mut progress = Progress::new();
    let mut done = 0;
    for moves in moves.chunks(AT_A_TIME) {
        admin.reassign(&wanted(moves)).await?;
        let mut open: BTreeSet<&TopicPartition> = moves.iter().map(|one| &one.at).collect();
        while !open.is_empty() {
            let under_way = admin.list_reassignments().await?;
            open.retain(|at| under_way.iter().any(|one| one.partition == **at));
            let copied = copied(admin, &under_way).await;
            let left = moves.len() - open.len();
            progress.show(&format!("{} partitions moved, {} under way{copied}", done + left, open.len()));
            if !open.is_empty() {
                sleep(TICK).await;
            }
        }
        done += moves.len();
    }
    Ok(())
}

/// How much the new replicas have copied: `, 120 of 4000 MiB copied`; empty if no broker reports it.
async fn copied(admin: &Admin, under_way: &[Reassignment]) -> String {
    let copies = copies(admin, under_way).await;
    let (done, all) =
        copies.values().fold((0, 0), |(done, all), copy| (done + copy.bytes, all + copy.bytes_all));
    if all == 0 { String::new() } else { format!(", {} of {} MiB copied", done >> 20, all >> 20) }
}

/// How far the new replicas of a partition are.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Copy {
    /// Bytes that the new replicas have.
    pub(crate) bytes: u64,
    /// The bytes that the new replicas will have in the end, if each becomes as large as the largest replica.
    pub(crate) bytes_all: u64,
}

/// Requests the log sizes of all partitions that move.
pub(crate) async fn copies(admin: &Admin, under_way: &[Reassignment]) -> BTreeMap<TopicPartition, Copy> {
    let brokers: BTreeSet<BrokerId> = under_way.iter().flat_map(|one| one.replicas.iter().copied()).collect();
    let brokers: Vec<BrokerId> = brokers.into_iter().collect();
    let mut sizes: BTreeMap<(BrokerId, String, i32), u64> = BTreeMap::new();
    for (broker, dirs) in admin.describe_log_dirs(&brokers, None).await {
        let replicas = dirs.into_iter().flatten().flat_map(|dir| dir.replicas);
        for replica in replicas.filter(|replica| !replica.is_future) {
            sizes.insert((broker, replica.topic, replica.partition.0), replica.size);
        }
    }
    let copy = |one: &Reassignment| {
        let size = |broker: &BrokerId| {
            let key = (*broker, one.partition.topic.to_string(), one.partition.partition.0);
            sizes.get(&key).copied().unwrap_or(0)
        };
        let largest = one.replicas.iter().map(size).max().unwrap_or(0);
        let bytes = one.adding.iter().map(size).sum();
        (one.partition.clone(), Copy { bytes, bytes_all: largest * one.adding.len() as u64 })
    };
    under_way.iter().map(copy).collect()
}
