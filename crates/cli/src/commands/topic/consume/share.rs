//! `klamm topic consume --share`: reads as a member of a share group, and accepts each record once it is
//! printed.

use std::cell::Cell;
use std::time::Duration;

use klamm_cli_records::LinePrinter;
use klamm_client::shell::quoted;
use klamm_client::{Admin, ApiError, ClientError, Cluster, ConfigResource, ShareConsumer, ShareGroup};
use klamm_protocol::ErrorCode;
use klamm_types::TopicPartition;
use tokio::time::{Instant, timeout};

use super::{ConsumeArgs, say};
use crate::exit::{Exit, Failure};
use crate::input::places::{Place, resolve};
use crate::records::signals::StopSignals;
use crate::records::stalls::StallWarnings;

/// The most records that are held at a time.
const RECORDS_MAX: i32 = 500;
/// Without `--follow`, the read ends after this long without a record, even if the group still has a lag. The
/// remaining records may be delayed, or held by other members.
const IDLE_MAX: Duration = Duration::from_secs(3);
/// How long the search for records that a new group skips may delay the read.
const NOTE_PATIENCE: Duration = Duration::from_secs(5);

/// A running read as a member of a share group.
struct Reading<'a> {
    args: &'a ConsumeArgs,
    group: &'a str,
    admin: Admin,
    /// All partitions of the topics.
    partitions: &'a [TopicPartition],
    consumer: ShareConsumer,
    started: Instant,
    /// Since when the member could have got records, and has not.
    idle_since: Instant,
}

pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    cluster: &Cluster,
    partitions: &[TopicPartition],
    printer: &mut LinePrinter<'_>,
) -> Result<Exit, Failure> {
    if args.from.is_some() {
        return Err(Failure::Usage {
            message: "--from does not go with --share, because all members of a share group have one start"
                .to_owned(),
            hint: "move it first, as in `klamm group reset-offsets GROUP --share --topic TOPIC --to-earliest --execute`",
        });
    }
    let topics = args.topics.iter().map(|topic| topic.0.clone()).collect();
    let mut reading = Reading {
        args,
        group,
        admin: Admin::new(cluster.clone()),
        partitions,
        consumer: ShareConsumer::new(cluster, group.to_owned(), topics)?,
        started: Instant::now(),
        idle_since: Instant::now(),
    };
    let is_stopping = Cell::new(false);
    let work = async {
        let ended = reading.run(&is_stopping, printer).await;
        if let Err(error) = reading.consumer.close().await {
            say(&format!("the group keeps this member until its session times out: {error}"));
        }
        ended
    };
    // A signal cancels no fetch: its records would count as delivered, without being printed.
    StopSignals::new()?.let_finish(&is_stopping, Box::pin(work)).await.unwrap_or_else(|| {
        say("stopped before leaving the group; the last records may be delivered again");
        Ok(Exit::Failed)
    })
}

impl Reading<'_> {
    async fn run(
        &mut self,
        is_stopping: &Cell<bool>,
        printer: &mut LinePrinter<'_>,
    ) -> Result<Exit, Failure> {
        let mut exit = Exit::Done;
        let mut warnings = StallWarnings::default();
        let mut left = self.args.count.unwrap_or(u64::MAX);
        let mut note = timeout(NOTE_PATIENCE, Box::pin(self.skipped_backlog())).await.ok().flatten();
        while left > 0 && !is_stopping.get() {
            let wanted = i32::try_from(left).unwrap_or(RECORDS_MAX).min(RECORDS_MAX);
            let mut records = self.consumer.poll(wanted).await.map_err(|error| self.failure(error))?;
            if let Some(note) = note.take_if(|_| self.consumer.has_assignment()) {
                say(&note);
            }
            let stall = self.consumer.coordinator_stall();
            let warning = stall.and_then(|stall| warnings.of("the group's coordinator", stall));
            warning
                .or_else(|| warnings.of_partitions(self.consumer.stalls()))
                .inspect(|warning| say(warning));
            if records.is_empty() {
                if !self.args.follow && self.is_finished().await? {
                    break;
                }
                continue;
            }
            records.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            let count = records.len();
            left -= count as u64;
            printer.print(&records).await?;
            if let Err(error) = self.consumer.accept(count).await {
                say(&format!("the last records were printed, but may be delivered again: {error}"));
                exit = Exit::Failed;
            }
            self.idle_since = Instant::now();
        }
        Ok(exit)
    }

    /// Returns a note if the group will begin at the end of partitions that have records. The read does not
    /// need it, so an error only leaves it out.
    async fn skipped_backlog(&self) -> Option<String> {
        let settings =
            self.admin.describe_configs(&ConfigResource::Group(self.group.to_owned())).await.ok()?;
        let reset = settings.iter().find(|entry| entry.name == "share.auto.offset.reset")?;
        if reset.value.as_deref() != Some("latest") {
            return None;
        }
        let known = ShareGroup::new(&self.admin, self.group).start_offsets().await.ok()?;
        let new: Vec<_> = self.partitions.iter().filter(|at| !known.contains_key(*at)).cloned().collect();
        let cluster = self.admin.cluster();
        let starts = resolve(cluster, &new, Place::Beginning, self.args.isolation()).await.ok()?;
        let ends = resolve(cluster, &new, Place::End, self.args.isolation()).await.ok()?;
        let topic = &new.iter().find(|at| starts.get(*at) < ends.get(*at))?.topic;
        let group = quoted(self.group);
        Some(format!(
            "the group {group} is new to {topic}, and begins at its end; to get the older records, run \
             `klamm group reset-offsets {group} --topic {topic} --to-earliest --execute`"
        ))
    }

    /// Whether no more records are to be expected. Fails if the group or a partition stays unavailable.
    async fn is_finished(&mut self) -> Result<bool, Failure> {
        let timeout = self.admin.cluster().options().operation_timeout;
        if let Some((at, stall)) = self.consumer.stalls().find(|(_, stall)| stall.since.elapsed() >= timeout)
        {
            return Err(Failure::Partition { partition: at.clone(), error: stall.last.clone() });
        }
        let has_assignment = self.consumer.has_assignment();
        if !has_assignment && self.started.elapsed() >= timeout {
            let message = Some("no partition was assigned in time".to_owned());
            let unassigned = || ApiError { code: ErrorCode::CoordinatorNotAvailable, message }.into();
            let stall = self.consumer.coordinator_stall();
            return Err(self.failure(stall.map_or_else(unassigned, |stall| stall.last.clone())));
        }
        if !has_assignment || self.consumer.stalls().next().is_some() {
            self.idle_since = Instant::now();
            return Ok(false);
        }
        if self.idle_since.elapsed() >= IDLE_MAX {
            return Ok(true);
        }
        let offsets = ShareGroup::new(&self.admin, self.group).start_offsets().await;
        let offsets = offsets.map_err(|error| self.failure(error))?;
        Ok(self.partitions.iter().all(|at| offsets.get(at).is_some_and(|start| start.unfinished == Some(0))))
    }

    fn failure(&self, error: ClientError) -> Failure {
        match error {
            ClientError::Api(error) => Failure::Rejected { subject: format!("group {}", self.group), error },
            error => error.into(),
        }
    }
}
