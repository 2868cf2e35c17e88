//! Resets the offsets of a group: of all its topics, of one, or of some partitions.

use std::collections::BTreeMap;

use klamm_client::{CommittedOffset, GroupDescription, Operation, time};
use klamm_types::{Offset, TopicPartition};

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview, Table};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::{count, counted, urlencoded};
use crate::pages::offset_choice::{OffsetChoice, Position, chosen_partitions, partitions_field};
use crate::state::lag::describe;

/// The topics that the form suggests; it takes any topic.
const SUGGESTED_MAX: usize = 50;

/// `/group/reset?id=`
pub(crate) struct ResetOffsets(Fields);

/// The partitions that the form chooses.
struct Scope {
    partitions: Vec<TopicPartition>,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
    /// The value of `--topic`; `None` for all topics.
    selection: Option<String>,
}

impl ResetOffsets {
    async fn scope(&self, app: &App, group: &GroupDescription) -> Result<Scope, Failure> {
        let id = self.0.get("id");
        let Some(topic) = self.0.given("topic") else {
            if self.0.given("partitions").is_some() {
                return Err(Failure::form("Topic", "name the topic of these partitions"));
            }
            let committed = CommittedOffset::of_group(app.admin(), id, group.kind).await?;
            let partitions = CommittedOffset::whole_topics(app.admin(), &committed).await?;
            return Ok(Scope { partitions, committed, selection: None });
        };
        // Partitions without a commit count too.
        let (partitions, selection) = chosen_partitions(&self.0, &app.topic(topic).await?.view)?;
        let committed = match group.is_share() {
            true => CommittedOffset::of_group(app.admin(), id, group.kind).await?,
            false => CommittedOffset::of_partitions(app.admin(), id, &partitions).await?,
        };
        Ok(Scope { partitions, committed, selection: Some(selection) })
    }

    fn command(&self, selection: Option<String>, position: Position) -> Command {
        let command = Command::new("klamm group reset-offsets").argument(self.0.get("id"));
        let command = command.flag_if(selection.is_none(), "--all-topics").options("--topic", selection);
        let command = match position {
            Position::Earliest => command.flag("--to-earliest"),
            Position::Latest => command.flag("--to-latest"),
            Position::Offset(offset) => command.option("--to-offset", offset),
            Position::Shift(records) => command.option("--shift-by", records),
            Position::Time(time) => command.option("--to-datetime", time::written(time)),
        };
        command.flag("--execute")
    }

    fn group_address(&self) -> String {
        format!("/group?id={}", urlencoded(self.0.get("id")))
    }
}

impl Change for ResetOffsets {
    /// The kind of the group, and its new offsets.
    type Plan = (&'static str, BTreeMap<TopicPartition, Offset>);
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["id", "topic", "partitions", "to", "at"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let id = self.0.get("id");
        describe(app.admin(), id).await?;
        let known = app.snapshot().group(id).await.ok().flatten();
        let topics = known.iter().flat_map(|known| &known.value.sums.topics).take(SUGGESTED_MAX);
        let positions = [
            ("earliest", "the first record"),
            ("latest", "the end"),
            ("time", "a time"),
            ("offset", "an offset"),
            ("shift", "so many records on or back"),
        ];
        Ok(ChangeForm::new(Section::Groups, format!("Reset the offsets of {id}"), self.group_address())
            .field(
                Field::text("topic", "Topic")
                    .options(topics.map(|(topic, _)| (topic.to_string(), "")))
                    .hint("Empty for all that the group reads"),
            )
            .field(partitions_field())
            .field(Field::select("to", "To").options(positions))
            .field(Field::text("at", "Time, offset or number").hint(
                "A time as 2026-05-01 12:00, an age as 15m, 2h or 3d, an offset, or a number such as -100",
            ))
            .complete_if(self.0.has("to")))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Self::Plan), Failure> {
        let choice = OffsetChoice::read(&self.0)?;
        let group = describe(app.admin(), self.0.get("id")).await?;
        let blocked = super::delete::blocked(app, &group, Operation::Read).await;
        let scope = self.scope(app, &group).await?;
        let targets = choice.targets(app, &scope.partitions).await?;
        let mut offsets = BTreeMap::new();
        let mut rows = Vec::new();
        let mut olds = Vec::new();
        for (at, log, target) in targets.found {
            let old = scope.committed.get(&at).map(|committed| committed.offset);
            let Ok(new) = target.new_offset(old, log) else { continue };
            let old_text = old.map_or_else(|| "no commit".to_owned(), |offset| count(offset.0));
            rows.push(vec![at.to_string(), old_text, count(new.0), count(log.end.0), effect(old, new)]);
            olds.push(old);
            offsets.insert(at, new);
        }
        let mut warnings = targets.warnings;
        let mut selection = scope.selection;
        let uncommitted = scope.partitions.iter().filter(|at| !scope.committed.contains_key(at)).count();
        if uncommitted > 0 && matches!(choice.position, Position::Shift(_)) {
            warnings.push(format!(
                "Left out: {} with no commit to shift from.",
                counted(uncommitted, "partition")
            ));
            // The equivalent command would refuse a named partition without a commit, so it names only the others.
            let numbers = Vec::from_iter(offsets.keys().map(|at| at.partition.to_string()));
            selection = selection.map(|_| format!("{}:{}", self.0.trimmed("topic"), numbers.join(",")));
        }
        if offsets.is_empty() {
            let effects = vec!["There is nothing to reset in this choice.".to_owned()];
            return Ok((Preview { effects, warnings, ..Preview::default() }, (group.kind, offsets)));
        }
        let redelivery = "The group forgets what it has delivered and acknowledged in these partitions, even where \
                          the start offset stays: it delivers every record from there again.";
        let preview = Preview {
            effects: Vec::from_iter(group.is_share().then(|| redelivery.to_owned())),
            table: Some(
                Table::new(&["Partition", "Now", "New", "End", "Effect"], rows.into_iter()).numbers(1..4),
            ),
            warnings,
            commands: vec![self.command(selection, choice.position)],
            button: "Set these offsets",
            is_destructive: true,
            blocked,
            basis: Preview::basis_of(&(group.kind, olds)),
            pinned: choice.pin(&offsets)?,
            ..Preview::default()
        };
        Ok((preview, (group.kind, offsets)))
    }

    async fn apply(&self, app: &App, (kind, offsets): Self::Plan) -> Result<String, Failure> {
        let id = self.0.get("id");
        let results = CommittedOffset::reset(app.admin(), id, kind, &offsets).await;
        app.snapshot().on_offsets_reset(id);
        let failed =
            Vec::from_iter(results?.into_iter().filter_map(|(at, result)| Some((at, result.err()?.into()))));
        Failure::of_partitions(failed, offsets.len()).map_or_else(|| Ok(self.group_address()), Err)
    }
}

/// How many records are read again, or skipped.
fn effect(old: Option<Offset>, new: Offset) -> String {
    let Some(old) = old else { return "first commit".to_owned() };
    match new.0 - old.0 {
        0 => "no change".to_owned(),
        again if again < 0 => format!("{} read again", count(-again)),
        skipped => format!("{} skipped", count(skipped)),
    }
}
