//! `klamm topic consume --group`.
//!
//! The member commits a record only after it is written to standard output, so a later run or another member gets all
//! that this one has not printed.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_cli_records::{LinePrinter, retain_before};
use klamm_client::{
    Admin, ClientError, Cluster, ConsumerOptions, GroupConsumer, MemberOptions, Position, Reset, Subscription,
};
use klamm_types::{Offset, TopicPartition};
use tokio::time::Instant;

use super::{ConsumeArgs, say};
use crate::commands::config::resource::rejected;
use crate::exit::{Exit, Failure, complain};
use crate::input::places::Place;
use crate::records::signals::StopSignals;
use crate::records::stalls::StallWarnings;

/// How long one poll waits for records. A signal takes effect between two polls.
const PATIENCE: Duration = Duration::from_millis(200);
/// After this time the command says that it waits for other members.
const QUIET_WAIT: Duration = Duration::from_secs(3);

/// A running read as a member of a consumer group.
struct Reading<'a> {
    args: &'a ConsumeArgs,
    group: &'a str,
    /// All partitions of the topics, of which this member gets a share.
    partitions: BTreeSet<&'a TopicPartition>,
    admin: Admin,
    member: GroupConsumer,
    /// Without `--follow`, the end of each partition when this member first got it.
    ends: BTreeMap<TopicPartition, Offset>,
    /// When to say that the command waits for other members; `None` once it has said so.
    notice_at: Option<Instant>,
}

pub(super) async fn run(
    args: &ConsumeArgs,
    group: &str,
    cluster: &Cluster,
    partitions: &[TopicPartition],
    printer: &mut LinePrinter<'_>,
) -> Result<Exit, Failure> {
    let subscription = Subscription {
        group: group.to_owned(),
        topics: args.topics.iter().map(|topic| topic.0.clone()).collect(),
        start: Some(start(args.start())?),
        member: MemberOptions::default(),
    };
    // Retention may have deleted the records at the group's offsets.
    let options =
        ConsumerOptions { isolation: args.isolation(), reset: Reset::Earliest, ..ConsumerOptions::default() };
    let mut reading = Reading {
        args,
        group,
        partitions: partitions.iter().collect(),
        admin: Admin::new(cluster.clone()),
        member: GroupConsumer::new(cluster, options, subscription),
        ends: BTreeMap::new(),
        notice_at: Some(Instant::now() + QUIET_WAIT),
    };
    reading.warn_of_unused_start().await?;
    let is_stopping = Cell::new(false);
    let work = async {
        // A closed pipe is no error, but a failed commit after it is one.
        let exit = reading
            .run(&is_stopping, printer)
            .await
            .map_or_else(|failure| complain(&failure), |()| Exit::Done);
        let Err(error) = reading.member.close().await else { return exit };
        say("the offsets were not committed, so the group gets the last records again");
        exit.max(complain(&rejected(&format!("group {group}"), error)))
    };
    let exit = StopSignals::new()?.let_finish(&is_stopping, Box::pin(work)).await;
    Ok(exit.unwrap_or_else(|| {
        say("stopped before leaving the group, which may get the last records again");
        Exit::Failed
    }))
}

/// Where to begin in a partition for which the group has no offset.
fn start(place: Place) -> Result<Position, Failure> {
    match place {
        Place::Beginning => Ok(Position::Beginning),
        Place::End => Ok(Position::End),
        Place::Time(time) => Ok(Position::Time(time)),
        Place::Offset(_) | Place::Last(_) => Err(Failure::Usage {
            message: "with --group, --from is beginning, end or a time".to_owned(),
            hint: "`klamm group reset-offsets` moves a group to an offset",
        }),
    }
}

impl Reading<'_> {
    async fn warn_of_unused_start(&self) -> Result<(), Failure> {
        if self.args.from.is_some() {
            let offsets =
                self.admin.committed_offsets(self.group).await.map_err(|error| self.failure(error))?;
            if offsets.keys().any(|at| self.args.topics.iter().any(|topic| topic.0 == at.topic)) {
                say(
                    "the group continues at its offsets, not at --from; `klamm group reset-offsets` moves them",
                );
            }
        }
        Ok(())
    }

    async fn run(&mut self, is_stopping: &Cell<bool>, printer: &mut LinePrinter<'_>) -> Result<(), Failure> {
        let mut warnings = StallWarnings::default();
        let mut left = self.args.count.unwrap_or(u64::MAX);
        while left > 0 && !is_stopping.get() {
            let mut records = self.member.poll(PATIENCE).await.map_err(|error| self.failure(error))?;
            let stall = self.member.coordinator_stall();
            let warning = stall.and_then(|stall| warnings.of("the group's coordinator", stall));
            warning.or_else(|| warnings.of_partitions(self.member.stalls())).inspect(|warning| say(warning));
            if !self.args.follow {
                self.find_ends().await?;
                retain_before(&mut records, &self.ends);
            }
            records.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= records.len() as u64;
            printer.print(&records).await?;
            self.member.processed(&records);
            if !self.args.follow && left > 0 && self.is_finished().await? {
                self.report_unread_partitions();
                break;
            }
        }
        Ok(())
    }

    /// Says if other members have some of the partitions. Otherwise a script would seem to have read
    /// everything.
    fn report_unread_partitions(&self) {
        let all = self.partitions.len();
        let read = self.partitions.iter().filter(|at| self.ends.contains_key(**at)).count();
        if read < all {
            say(&format!(
                "read {read} of {all} partitions; the others belong to other members, which `klamm group \
                 describe` shows"
            ));
        }
    }

    /// Requests the ends of new partitions. One that has stalled has returned no records, so its end can wait.
    async fn find_ends(&mut self) -> Result<(), Failure> {
        let stalled: BTreeMap<_, _> = self.member.stalls().collect();
        let is_new = |at: &&TopicPartition| !self.ends.contains_key(*at) && !stalled.contains_key(at);
        let new: Vec<_> = self.member.assignment().iter().filter(is_new).cloned().collect();
        if !new.is_empty() {
            self.ends.extend(self.args.ends(self.admin.cluster(), &new).await?);
        }
        Ok(())
    }

    /// Whether this member has read its whole share. Fails if the group or the remaining partitions stay unavailable.
    async fn is_finished(&mut self) -> Result<bool, Failure> {
        let timeout = self.admin.cluster().options().operation_timeout;
        let open = self.member.pause_at(&self.ends);
        if let Some(stall) = self.member.coordinator_stall() {
            let is_late = stall.since.elapsed() >= timeout;
            return if is_late { Err(self.failure(stall.last.clone())) } else { Ok(false) };
        }
        if open > 0 {
            super::check_stalls(self.member.stalls(), open, timeout)?;
            return Ok(false);
        }
        let has_share = self.member.has_whole_share().await.map_err(|error| self.failure(error))?;
        if !has_share && self.notice_at.take_if(|at| Instant::now() >= *at).is_some() {
            say(&format!("waiting for other members of {} to give up partitions", self.group));
        }
        Ok(has_share)
    }

    fn failure(&self, error: ClientError) -> Failure {
        rejected(&format!("group {}", self.group), error)
    }
}
