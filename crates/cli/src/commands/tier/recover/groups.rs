//! Names the groups that have missed deleted records, with the commands that fix each.
//!
//! Such a group needs two fixes. It must read the recovered topic, and it must resume the old one at its log start
//! offset: with `auto.offset.reset=latest` it would also skip the records that were not deleted.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::shell::quoted;
use klamm_client::{Admin, ClientError, CommittedOffset, Recovery, ShareGroup, TopicView};
use klamm_types::{Offset, PartitionId, Timestamp};

use super::commits;
use super::skips::{Jump, Verdict, judge};
use crate::clock::shown;
use crate::output::columns::printable;

struct Group<'a> {
    name: &'a str,
    is_share: bool,
    /// The partitions with deleted records in which it has an offset.
    verdicts: Vec<(&'a Recovery, Verdict)>,
    recoveries: &'a [Recovery],
    /// Whether its replay group has offsets in the recovered topic.
    is_replaying: bool,
}

fn replay_group(group: &str) -> String {
    format!("{group}-recovered")
}

/// Returns the messages for the operator. `recoveries` has all partitions of `source`.
pub(super) async fn advice(
    admin: &Admin,
    source: &TopicView,
    recoveries: &[Recovery],
    deleted_at: Option<Timestamp>,
) -> Result<Vec<String>, ClientError> {
    let mut messages = Vec::new();
    let Some(first) = recoveries.first() else { return Ok(messages) };
    let summaries = admin.groups_with_positions(source.topic_id.into()).await?;
    let names: Vec<_> = summaries.iter().map(|it| it.group.as_str()).collect();
    let commits = commits::read(admin.cluster(), &first.source.topic, &names).await.unwrap_or_else(|error| {
        messages.push(printable(&format!("cannot read earlier commits from __consumer_offsets: {error}")));
        commits::Commits::new()
    });
    for summary in &summaries {
        let name = summary.group.as_str();
        let offsets = CommittedOffset::of_group(admin, name, &summary.kind).await?;
        let verdicts = recoveries.iter().filter(|it| it.end > Offset::ZERO).filter_map(|it| {
            let earlier = commits.get(&(name.to_owned(), it.source.partition)).map(Vec::as_slice);
            Some((
                it,
                judge(offsets.get(&it.source)?.offset, earlier.unwrap_or_default(), it.end, deleted_at),
            ))
        });
        // The replay group usually does not exist yet.
        let placed = CommittedOffset::of_group(admin, &replay_group(name), &summary.kind).await;
        let is_replaying = placed.unwrap_or_default().keys().any(|at| at.topic == first.target);
        let is_share = summary.kind == ShareGroup::KIND;
        let group = Group { name, is_share, verdicts: verdicts.collect(), recoveries, is_replaying };
        messages.extend(group.fix().into_iter().chain(group.doubt(deleted_at.is_some())));
    }
    if messages.is_empty() {
        messages.push("no group that you may describe has skipped records".to_owned());
    }
    Ok(messages)
}

fn describe(recovery: &Recovery, Jump { from, to }: Jump) -> String {
    format!("{} went from offset {from} to {} at {}", recovery.source, to.offset, shown(Some(to.time)))
}

impl Group<'_> {
    fn fix(&self) -> Option<String> {
        let (Recovery { source, target, .. }, _) = self.verdicts.first()?;
        let mut lines = vec![format!("group {} has missed records:", printable(self.name))];
        let mut replays: BTreeMap<Offset, Vec<PartitionId>> = BTreeMap::new();
        let mut complete: BTreeSet<_> = self.recoveries.iter().map(|it| it.source.partition).collect();
        let mut rewinds = Vec::new();
        for &(recovery, verdict) in &self.verdicts {
            let at = &recovery.source;
            let (from, text, needs_rewind) = match verdict {
                Verdict::Unaffected | Verdict::Unknown(_) => continue,
                Verdict::Behind(from) => (from, format!("{at} is at offset {from}"), !self.is_share),
                Verdict::Skipped { jump, has_resumed_at_start } => {
                    (jump.from, describe(recovery, jump), !has_resumed_at_start)
                }
            };
            lines.push(format!("{text}, and the log starts at {}", recovery.end));
            rewinds.extend(needs_rewind.then_some(at.partition));
            complete.remove(&at.partition);
            replays.entry(from).or_default().push(at.partition);
        }
        if replays.is_empty() {
            return None;
        }
        if self.verdicts.iter().any(|(_, verdict)| matches!(verdict, Verdict::Skipped { .. })) {
            lines.push(
                "Check that the records were gone by then; a group that read them needs no fix.".to_owned(),
            );
        }
        let replay = replay_group(self.name);
        lines.push(format!(
            "To get the deleted records, run its application on {target} as group {}.",
            printable(&replay)
        ));
        lines.push(String::from(if self.is_replaying {
            "That group already has offsets there; only to start its replay over, run:"
        } else {
            "First set that group's offsets:"
        }));
        for (offset, partitions) in &replays {
            lines.extend(self.command(
                &replay,
                target.as_str(),
                partitions,
                &format!("--to-offset {offset}"),
            ));
        }
        lines.extend(self.command(&replay, target.as_str(), &Vec::from_iter(complete), "--to-latest"));
        if let Some(command) = self.command(self.name, source.topic.as_str(), &rewinds, "--to-earliest") {
            lines.push(format!(
                "Unless it has auto.offset.reset=earliest, it also skips records that {} still has. Stop it, and resume \
                 at the log start; it then repeats any records that it has read since its reset.", source.topic));
            lines.push(command);
        }
        Some(lines.join("\n  "))
    }

    fn command(&self, group: &str, topic: &str, partitions: &[PartitionId], to: &str) -> Option<String> {
        let numbers = partitions.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let share = if self.is_share { " --share" } else { "" };
        let command = format!(
            "  klamm group reset-offsets --topic={topic}:{numbers} {to}{share} --execute {}",
            quoted(group)
        );
        (!partitions.is_empty()).then_some(command)
    }

    /// It suggests no reset, which would repeat records for a group that has read them all.
    fn doubt(&self, knows_time: bool) -> Option<String> {
        let unknown = self.verdicts.iter().filter_map(|&(recovery, verdict)| match verdict {
            Verdict::Unknown(jump) => Some((recovery, jump)),
            _ => None,
        });
        let (recovery, jump) = unknown.max_by_key(|(_, jump)| jump.map(|it| it.to.time))?;
        let evidence = jump.map_or_else(
            || {
                format!(
                    "{} is past the deleted records, and its earlier offsets are unknown",
                    recovery.source
                )
            },
            |jump| describe(recovery, jump),
        );
        let next = if knows_time || self.is_share {
            "check which records its application has processed"
        } else {
            "to check that and get the commands that fix it, run this again with --deleted-at TIME"
        };
        Some(format!("group {} may have skipped records: {evidence}; {next}", printable(self.name)))
    }
}
