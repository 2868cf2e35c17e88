//! `klamm mirror stop`.

use std::cell::RefCell;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::duration::seconds;
use klamm_mirror::{ForcedStop, Mirror, Obstacle, StopError, StopOptions, Stopped, StoppedPartition};
use klamm_types::TopicName;
use serde::Serialize;

use super::file::{MirrorFile, warn_of_patterns};
use super::items;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::{ids, or_hyphen, printable};
use crate::output::progress::Progress;
use crate::output::{Format, rows, say};
use crate::session::{ConnectArgs, FormatArgs};

/// Stop the source's producers and consumers of these topics first. It waits for that until --timeout, and
/// may be repeated after any interruption.
#[derive(Debug, clap::Args)]
pub struct StopArgs {
    /// The topics. Name those together that one application writes.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new, required_unless_present = "all")]
    topics: Vec<TopicName>,
    /// All topics that the file selects.
    #[arg(long, conflicts_with = "topics", requires = "mirror_config")]
    all: bool,
    /// The file of `klamm mirror run`.
    #[arg(long, value_name = "FILE", required_unless_present = "force")]
    mirror_config: Option<PathBuf>,
    /// For a source that is gone: do not ask it, abort open transactions, and list what may be missing.
    #[arg(long)]
    force: bool,
    /// How long the source must have had no new record: seconds, or a duration such as 1m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u16::MAX), default_value_t = 3, conflicts_with = "force")]
    quiet_seconds: u16,
    /// Stop even if the mirror's user cannot see all groups, ACLs or topic settings.
    #[arg(long, conflicts_with = "force")]
    allow_unknown: bool,
    /// Only check that the topics could be stopped, or show what --force would lose.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    format: FormatArgs,
}

/// A partition, in JSON.
#[derive(Serialize)]
struct StoppedRow<'a> {
    topic: &'a str,
    partition: i32,
    end_offset: Option<i64>,
    /// The offset from which the source has, or with `--force` may have, records that are not here.
    missing_from: Option<i64>,
    /// With `--force` it is the last number that a copier has reported, or `null`.
    missing: Option<u64>,
    aborted_producers: &'a [i64],
}

pub(super) async fn run(args: &StopArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let file = args.mirror_config.as_deref().map(|path| MirrorFile::read(path, &args.connect)).transpose()?;
    let file = match file {
        Some(file) if !args.force => file,
        file => return force(args, file, stdout).await,
    };
    let mirror = file.mirror(&args.connect).await?;
    let mut result = attempt(&mirror, args, args.dry_run).await;
    if let Err(StopError::Blocked(obstacle @ Obstacle::Gaps(_))) = &result {
        args.confirm.confirm(
            &args.connect,
            "Stop although these groups will not get those records here?",
            obstacle.fix(),
        )?;
        result = attempt(&mirror, args, true).await;
    }
    let Stopped { partitions: stopped, gaps, items: found } = result?;
    print(stdout, args.format.format(), &stopped)?;
    if args.all {
        let deleted = found.iter().filter(|item| item.is_cutover_notice()).map(|item| item.name.as_str());
        warn_of_patterns(&mirror, stopped.iter().map(|row| row.partition.topic.as_str()).chain(deleted));
    }
    gaps.iter().for_each(|(at, gap)| say(&format!("{at}: the copy lacks {gap}")));
    items::explain(found.iter().filter(|item| item.reason.is_some() && (item.kind != "gap" || args.dry_run)));
    items::summarize(&found);
    let may_hide_topics = args.all && found.iter().any(|item| item.kind == "topic" && item.name == "*");
    let is_whole = gaps.is_empty()
        && !may_hide_topics
        && !found.iter().any(|item| item.is_left_behind() || item.is_cutover_notice());
    let late = stopped.iter().find_map(|row| Some((&row.partition, row.problem.as_ref()?)));
    match late {
        Some((at, _)) if args.dry_run => say(&Obstacle::Written(at.clone()).to_string()),
        Some((at, problem)) => say(&format!("{at}: {problem}")),
        None if args.dry_run => say("the mirror could be stopped; only groups' offsets were copied"),
        None if is_whole => {
            say("the mirror is stopped, and nothing is missing; start the producers on this cluster");
        }
        None => {
            say("the mirror is stopped, without what is named above; start the producers on this cluster");
        }
    }
    Ok(if late.is_some() { Exit::Failed } else { Exit::Done })
}

async fn attempt(mirror: &Mirror, args: &StopArgs, allows_gaps: bool) -> Result<Stopped, StopError> {
    let progress = RefCell::new(Progress::new());
    let on_wait = |obstacle: &Obstacle| {
        if *obstacle != Obstacle::Watching {
            progress.borrow_mut().show(&format!("waiting: {}", printable(&obstacle.to_string())));
        }
    };
    let quiet_period = Duration::from_secs(args.quiet_seconds.into());
    let options = StopOptions {
        quiet_period,
        limit: quiet_period + args.connect.timeout(),
        on_wait: &on_wait,
        say: &|text| say(&printable(text)),
        is_dry_run: args.dry_run,
        allows_unknown: args.allow_unknown,
        allows_gaps,
    };
    let stopped = mirror.stop(&args.topics, options).await;
    drop(progress);
    if let Err(StopError::Blocked(Obstacle::LeftBehind(found) | Obstacle::Gaps(found))) = &stopped {
        items::explain(found.iter());
    }
    stopped
}

async fn force(args: &StopArgs, file: Option<MirrorFile>, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let selection = file.map(|file| file.selection).filter(|_| args.all);
    let stop = ForcedStop::new(args.connect.admin().await?, &args.topics, selection.as_ref()).await?;
    for cluster in stop.sources() {
        say(&format!("this stops copies of the cluster {}", printable(cluster)));
    }
    let format = args.format.format();
    if args.dry_run {
        let partitions = stop.preview().await?;
        print(stdout, format, &partitions)?;
        say_problems(&partitions);
        return Ok(Exit::Done);
    }
    let question = format!(
        "Stop {} topics without the records that are not copied yet? This cannot be undone.",
        stop.topic_count()
    );
    args.confirm.confirm(
        &args.connect,
        &question,
        "see what may be missing with --dry-run, and confirm with --yes",
    )?;
    let mut printed = Ok(());
    let mut has_aborted = false;
    let mut knows_all = false;
    stop.carry_out(&mut |partitions| {
        printed = print(stdout, format, partitions);
        say_problems(partitions);
        has_aborted = partitions.iter().any(|row| !row.aborted_producers.is_empty());
        knows_all = partitions.iter().all(|row| row.missing_from.is_some());
    })
    .await?;
    say("the mirror is stopped; `klamm mirror status` finds the records that are missing, once the source \
         responds");
    if !knows_all {
        say("an earlier stop has come first, or a leader does not respond; so some partitions do not show \
             where the missing records begin");
    }
    if has_aborted {
        say("open transactions were aborted; one that spans partitions may be committed in the others");
    }
    printed?;
    Ok(Exit::Done)
}

fn say_problems(partitions: &[StoppedPartition]) {
    for StoppedPartition { partition, problem, .. } in partitions {
        problem.iter().for_each(|problem| say(&printable(&format!("{partition}: {problem}"))));
    }
}

fn print(stdout: &mut impl Write, format: Format, partitions: &[StoppedPartition]) -> io::Result<()> {
    let found = partitions.iter().map(|row| StoppedRow {
        topic: row.partition.topic.as_str(),
        partition: row.partition.partition.0,
        end_offset: row.end.map(|offset| offset.0),
        missing_from: row.missing_from.map(|offset| offset.0),
        missing: row.missing,
        aborted_producers: &row.aborted_producers,
    });
    let cells = |row: &StoppedRow<'_>| {
        [
            row.topic.to_owned(),
            row.partition.to_string(),
            or_hyphen(row.end_offset),
            or_hyphen(row.missing_from),
            or_hyphen(row.missing),
            ids(row.aborted_producers),
        ]
    };
    let head = ["TOPIC", "PARTITION", "END", "MISSING FROM", "KNOWN MISSING", "ABORTED PRODUCERS"];
    rows::print(stdout, format, found, (head, cells))?;
    stdout.flush()
}

impl From<StopError> for Failure {
    fn from(error: StopError) -> Self {
        let hint = match &error {
            StopError::Mirror(error) => return error.clone().into(),
            StopError::NoCopy(_) => {
                "start `klamm mirror run`; `klamm mirror status` says why a topic has no copy"
            }
            StopError::Nothing => "check --context or --bootstrap-server, topics.include and topics.exclude",
            StopError::Blocked(obstacle) => obstacle.fix(),
            StopError::Unchecked(_) => "run `klamm mirror status` when the source responds",
        };
        Self::Impossible { message: printable(&error.to_string()), hint }
    }
}
