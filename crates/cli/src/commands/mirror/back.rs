//! `klamm mirror back`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::duration::seconds;
use klamm_mirror::{BackError, BackPartition};
use klamm_types::TopicName;
use serde::Serialize;

use super::file::MirrorFile;
use crate::exit::{Exit, Failure};
use crate::input::ask::ConfirmArgs;
use crate::output::columns::printable;
use crate::output::progress::Progress;
use crate::output::{Format, rows, say};
use crate::session::{ConnectArgs, FormatArgs};

/// It may be killed and repeated. For a short pause, run it once while the applications work, then stop them, and
/// run it again.
#[derive(Debug, clap::Args)]
pub struct BackArgs {
    /// The topics. For a topic that is still mirrored, only group offsets are copied back.
    #[arg(value_name = "TOPIC", value_parser = TopicName::new, required_unless_present = "all")]
    topics: Vec<TopicName>,
    /// All topics that the file selects.
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// The file of `klamm mirror run`.
    #[arg(long, value_name = "FILE")]
    mirror_config: PathBuf,
    /// How long the topics must have had no new record here: seconds, or a duration such as 1m.
    #[arg(long, value_name = "DURATION", value_parser = seconds(0..=u16::MAX), default_value_t = 3)]
    quiet_seconds: u16,
    /// Only show what would be sent, and where the offsets would differ.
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
struct BackRow<'a> {
    topic: &'a str,
    partition: i32,
    from_offset: i64,
    end_offset: i64,
    same_offsets: bool,
    /// Why the offsets differ.
    note: Option<&'a str>,
}

pub(super) async fn run(args: &BackArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let file = MirrorFile::read(&args.mirror_config, &args.connect)?;
    let clusters = format!("from cluster {} to the source {}", args.connect.target()?, file.source_servers);
    let mirror = file.mirror(&args.connect).await?;
    let planned = mirror.plan_back(&args.topics, &|text| say(&printable(text))).await?;
    print(stdout, args.format.format(), &planned)?;
    if planned.iter().any(|it| it.shift.is_some()) {
        say(
            "where offsets differ, those of groups are translated; clients that store offsets must drop them",
        );
    }
    let restamped = planned.iter().filter(|it| it.gets_new_timestamps()).map(|it| &it.partition.topic);
    for topic in restamped.collect::<BTreeSet<_>>() {
        say(&format!("the records of {topic} get new timestamps, since it has LogAppendTime"));
    }
    if args.all {
        mirror.left_out(&planned).await?.iter().for_each(|warning| say(warning));
    }
    if args.dry_run {
        return Ok(Exit::Done);
    }
    args.confirm.confirm_for(
        &clusters,
        "Write these records to the source?",
        "this cannot be undone; confirm with --yes",
    )?;
    let total: u64 = planned.iter().map(|it| it.from.distance_to(it.end)).sum();
    let done = Cell::new(0);
    let progress = RefCell::new(Progress::new());
    let on_sent = |offsets: u64| {
        done.set(offsets.saturating_add(done.get()));
        progress.borrow_mut().show(&format!("{} of {} offsets sent", done.get(), total.max(done.get())));
    };
    let notes = mirror.go_back(&planned, Duration::from_secs(args.quiet_seconds.into()), &on_sent).await;
    drop(progress);
    notes?.iter().for_each(|note| say(&printable(note)));
    say(
        "the source has these records and offsets; repeat deletions and changes of ACLs, quotas and settings there",
    );
    Ok(Exit::Done)
}

fn print(stdout: &mut impl Write, format: Format, planned: &[BackPartition]) -> io::Result<()> {
    let found = planned.iter().map(|it| BackRow {
        topic: it.partition.topic.as_str(),
        partition: it.partition.partition.0,
        from_offset: it.from.0,
        end_offset: it.end.0,
        same_offsets: it.shift.is_none(),
        note: it.shift,
    });
    let cells = |row: &BackRow<'_>| {
        [
            row.topic.to_owned(),
            row.partition.to_string(),
            row.from_offset.to_string(),
            row.end_offset.to_string(),
            row.note.map_or_else(|| "the same".to_owned(), |note| format!("others: {note}")),
        ]
    };
    rows::print(stdout, format, found, (["TOPIC", "PARTITION", "FROM", "END", "OFFSETS"], cells))?;
    stdout.flush()
}

impl From<BackError> for Failure {
    fn from(error: BackError) -> Self {
        let hint = match &error {
            BackError::Mirror(error) => return error.clone().into(),
            BackError::NoRecord => {
                "name the Klamm cluster and the copier's file; the user needs Alter on the cluster"
            }
            BackError::NotOwn(_) => "check topics.include and topics.exclude, and the user's rights",
            BackError::Unrelated(_) | BackError::Lost(_) => {
                "add the topic to topics.exclude, or save the source's topic and delete it there to send all of it"
            }
            BackError::Refused(..) => {
                "check the user's rights and the topic's limits there, stop the group's members there, and run it again"
            }
            BackError::Stricter { .. } => "nothing was sent; the records keep their old timestamps",
            BackError::Diverged(_) => "add the topic to topics.exclude, and reset its groups at the source",
            BackError::Denied(_) => "nothing was sent; add that ACL there, and run it again",
            BackError::Overtaken => "run it again when no other one runs",
            BackError::Written(_) | BackError::ActiveGroup(_) => {
                "stop the applications here, and run it again"
            }
        };
        Self::Impossible { message: printable(&error.to_string()), hint }
    }
}
