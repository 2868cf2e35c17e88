//! `klamm partition move`.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use klamm_config::Comments;
use klamm_types::{BrokerId, PartitionId, TopicName, TopicPartition};
use serde::Deserialize;

use super::say;
use crate::exit::{Exit, Failure};
use crate::input::places::{PartitionArg, known_topic};
use crate::input::text_file;
use crate::output::warn_unused;
use crate::reassignment::moves::{Move, MoveRow, run_moves};
use crate::session::{ConnectArgs, FormatArgs};

/// The partitions and their new replicas.
///
/// Records are copied first; the old replicas are removed when the new ones are in sync.
#[derive(Debug, clap::Args)]
pub struct MoveArgs {
    /// A partition and its brokers, the preferred leader first, such as orders-0=2,3,1; may be repeated.
    #[arg(value_name = "PARTITION=BROKER,...", value_parser = assignment, required_unless_present = "file")]
    moves: Vec<Assignment>,
    /// A reassignment file in the JSON format of kafka-reassign-partitions.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Only show what would move.
    #[arg(long)]
    dry_run: bool,
    /// Wait until all reassignments are complete.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

type Assignment = (TopicPartition, Vec<BrokerId>);

fn assignment(text: &str) -> Result<Assignment, String> {
    let (partition, brokers) = text.split_once('=').ok_or("not of the form PARTITION=BROKER,...")?;
    let PartitionArg(at) = partition.parse()?;
    let brokers: Result<Vec<i32>, _> = brokers.split(',').map(|id| id.trim().parse()).collect();
    let brokers = brokers.map_err(|_| "brokers are numbers with commas between them")?;
    Ok((at, brokers.into_iter().map(BrokerId).collect()))
}

/// The file format of kafka-reassign-partitions.
#[derive(Deserialize)]
struct Plan {
    partitions: Vec<PlannedPartition>,
}

#[derive(Deserialize)]
struct PlannedPartition {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default)]
    log_dirs: serde_json::Value,
}

fn read_plan(path: &Path) -> Result<Vec<Assignment>, Failure> {
    let read = || -> io::Result<Vec<Assignment>> {
        let plan: Plan = serde_json::from_str(&text_file::read(path, Comments::None)?)?;
        if plan.partitions.iter().filter_map(|one| one.log_dirs.as_array()).flatten().any(|dir| dir != "any")
        {
            warn_unused("log_dirs", "brokers choose the directory; `klamm partition move-dir` changes it");
        }
        let planned = plan.partitions.into_iter().map(|one| {
            let topic = TopicName::new(&one.topic).map_err(|error| io::Error::other(error.to_string()))?;
            let replicas = one.replicas.into_iter().map(BrokerId).collect();
            Ok((TopicPartition::new(topic, PartitionId(one.partition)), replicas))
        });
        planned.collect()
    };
    read().map_err(|source| Failure::File { path: path.to_owned(), source })
}

pub(super) async fn run(args: &MoveArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut wanted = args.moves.clone();
    if let Some(path) = &args.file {
        wanted.extend(read_plan(path)?);
    }
    let mut seen = BTreeSet::new();
    if let Some((at, _)) = wanted.iter().find(|(at, _)| !seen.insert(at)) {
        let message = format!("partition {at} is named twice");
        return Err(Failure::Usage { message, hint: "give each partition one list of brokers" });
    }
    let admin = args.connect.admin().await?;
    let mut moves = Vec::new();
    for (at, to) in wanted {
        let view = known_topic(admin.cluster(), &at.topic).await?;
        let unknown = || klamm_client::ClientError::UnknownPartition { partition: at.clone() };
        let from = view.partition(at.partition).ok_or_else(unknown)?.replicas.clone();
        if from != to {
            moves.push(Move { at, from, to: Some(to) });
        }
    }
    if moves.is_empty() {
        say("all partitions are where they shall be");
        return Ok(Exit::Done);
    }
    if !args.dry_run {
        run_moves(&admin, &moves, args.wait).await?;
    }
    MoveRow::print_all(stdout, args.format.format(), &moves, !args.dry_run)?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn moves_are_read() {
        let (at, brokers) = assignment("orders-0=2,3,1").unwrap();
        assert_eq!(
            (at.to_string(), brokers),
            ("orders-0".to_owned(), vec![BrokerId(2), BrokerId(3), BrokerId(1)])
        );
        for bad in ["orders-0", "orders=1", "orders-0=", "orders-0=a"] {
            assert!(assignment(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_plan_of_kafkas_tool_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = r#"{"version":1,"partitions":[{"topic":"t","partition":1,"replicas":[2,3],"log_dirs":["any","any"]}]}"#;
        fs::write(file.path(), format!("\u{feff}{text}")).unwrap();
        let plan = read_plan(file.path()).unwrap();
        assert_eq!(plan[0].1, [BrokerId(2), BrokerId(3)]);
        fs::write(file.path(), "{}").unwrap();
        assert!(matches!(read_plan(file.path()), Err(Failure::File { .. })));
    }
}
