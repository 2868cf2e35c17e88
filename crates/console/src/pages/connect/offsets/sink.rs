//! Moves a sink back or forward in its topics.

use std::collections::BTreeMap;

use klamm_types::{Offset, TopicPartition};

use super::{Current, Plan, address};
use crate::app::App;
use crate::change::{Change, ChangeForm, Field, Fields, Preview, Table};
use crate::connect::messages::PartitionOffset;
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::{count, counted};
use crate::pages::connect::gate;
use crate::pages::offset_choice::{OffsetChoice, chosen_partitions, partitions_field};

/// `/connector/offsets/move?name=`
pub(crate) struct Move(Fields);

impl Move {
    /// The partitions that the form chooses. With a topic, those without an offset count too.
    async fn partitions(
        &self,
        app: &App,
        current: &Current,
        old: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<Vec<TopicPartition>, Failure> {
        if current.config.contains_key("consumer.override.bootstrap.servers") {
            let problem =
                "the sink names its own brokers, whose topics may differ from those that the console sees";
            return Err(Failure::form("Offsets", problem));
        }
        let Some(topic) = self.0.given("topic") else {
            return match self.0.given("partitions") {
                Some(_) => Err(Failure::form("Topic", "name the topic of these partitions")),
                None if old.is_empty() => {
                    Err(Failure::form("Topic", "the sink has no offsets yet, so name one"))
                }
                None => Ok(old.keys().cloned().collect()),
            };
        };
        // Connect would store an offset for any topic.
        let listed =
            current.config.get("topics").filter(|list| !list.trim().is_empty() && !list.contains("${"));
        if listed.is_some_and(|list| list.split(',').all(|one| one.trim() != topic)) {
            return Err(Failure::form("Topic", format!("the sink does not read {topic}")));
        }
        Ok(chosen_partitions(&self.0, &app.topic(topic).await?.view)?.0)
    }
}

impl Change for Move {
    type Plan = Plan;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["name", "topic", "partitions", "to", "at"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        gate::to_change(app).await?;
        let name = self.0.get("name");
        let positions = [
            ("earliest", "the first record"),
            ("latest", "the end"),
            ("time", "a time"),
            ("offset", "an offset"),
            ("shift", "so many records on or back"),
        ];
        let hint = "A time as 2026-05-01 12:00, an age as 15m, 2h or 3d, an offset, or a number such as -100";
        Ok(ChangeForm::new(Section::Connect, format!("Change the offsets of {name}"), address(name))
            .field(Field::text("topic", "Topic").hint("Empty for all in which the sink has offsets"))
            .field(partitions_field())
            .field(Field::select("to", "To").options(positions))
            .field(Field::text("at", "Time, offset or number").hint(hint)))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Plan), Failure> {
        let choice = OffsetChoice::read(&self.0)?;
        let current = Current::to_change(app, self.0.get("name")).await?;
        if !current.status.is_sink() {
            return Err(Failure::form("Connector", "it is no sink; change its offsets from its page"));
        }
        let old = BTreeMap::from_iter(current.offsets.iter().filter_map(PartitionOffset::of_sink));
        let targets = choice.targets(app, &self.partitions(app, &current, &old).await?).await?;
        let mut warnings = targets.warnings;
        let mut offsets = BTreeMap::new();
        let mut rows = Vec::new();
        let chosen = targets.found.len();
        for (at, log, target) in targets.found {
            let old = old.get(&at).copied();
            let Ok(new) = target.new_offset(old, log) else { continue };
            let old = old.map_or_else(|| "none".to_owned(), |offset| count(offset.0));
            rows.push(vec![at.to_string(), old, count(new.0), count(log.end.0)]);
            offsets.insert(at, new);
        }
        if offsets.is_empty() {
            let problem = format!("this choice has no offset to move. {}", warnings.join(" "));
            return Err(Failure::form("Partitions", problem));
        }
        // After the confirmation, the pinned offsets stand for the choice. So this is an effect, which the seal ignores.
        let left_out = (chosen > offsets.len()).then(|| {
            format!(
                "Left out: {} with no offset to shift from.",
                counted(chosen - offsets.len(), "partition")
            )
        });
        let moves = offsets.iter().filter_map(|(at, new)| Some(new.0 - old.get(at)?.0));
        let again: i64 = moves.clone().map(|records| (-records).max(0)).sum();
        let skipped: i64 = moves.map(|records| records.max(0)).sum();
        warnings.extend(
            (skipped > 0).then(|| format!("The sink will never copy {}.", counted(skipped, "record"))),
        );
        let effect = format!(
            "When the sink is resumed, it goes on from these offsets, and copies {} again.",
            counted(again, "record")
        );
        let call = current.patch(&Vec::from_iter(offsets.iter().map(PartitionOffset::for_sink)));
        let preview = Preview {
            effects: [effect].into_iter().chain(left_out).collect(),
            table: Some(Table::new(&["Partition", "Now", "New", "End"], rows.into_iter()).numbers(1..4)),
            warnings,
            pinned: choice.pin(&offsets)?,
            ..current.preview(app, "Set these offsets", &call).await?
        };
        Ok((preview, Plan(current, call)))
    }

    async fn apply(&self, app: &App, Plan(current, call): Plan) -> Result<String, Failure> {
        current.apply(app, call).await
    }
}
