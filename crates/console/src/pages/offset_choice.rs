//! The partitions and offsets that the forms for a reset and for a trim choose.

use std::collections::BTreeMap;

use klamm_client::status::{LogRange, ResetTarget};
use klamm_client::{TopicSelection, TopicView, time};
use klamm_types::{Offset, PartitionId, Timestamp, TopicPartition};

use crate::app::App;
use crate::change::{Field, Fields};
use crate::failure::Failure;
use crate::html::text;
use crate::state::bounds::{Bounds, partitions_of};

/// The most partitions of one change, and the most bytes of their offsets in a form.
const PARTITIONS_MAX: usize = 1_000;
const PINNED_BYTES_MAX: usize = 50_000;

/// The position that the fields `to` and `at` name.
#[derive(Clone, Copy)]
pub(super) enum Position {
    Earliest,
    Latest,
    Offset(Offset),
    Shift(i64),
    Time(Timestamp),
}

/// A position, and after the confirmation also the offsets that the preview has shown for it.
pub(super) struct OffsetChoice {
    pub(super) position: Position,
    pinned: Option<BTreeMap<TopicPartition, Offset>>,
}

/// Where each partition is to go.
pub(super) struct Targets {
    pub(super) found: Vec<(TopicPartition, LogRange, ResetTarget)>,
    /// Sentences about the partitions that are left out.
    pub(super) warnings: Vec<String>,
}

pub(super) fn partitions_field() -> Field {
    Field::text("partitions", "Partitions").hint("Their numbers, as 0,2,5; empty for all")
}

/// The partitions that the field `partitions` chooses, with the same choice as the command line takes it.
pub(super) fn chosen_partitions(
    fields: &Fields,
    topic: &TopicView,
) -> Result<(Vec<TopicPartition>, String), Failure> {
    let numbers = Vec::from_iter(fields.get("partitions").split(',').map(str::trim)).join(",");
    let text = if numbers.is_empty() { topic.name.clone() } else { format!("{}:{numbers}", topic.name) };
    let selection: TopicSelection =
        text.parse().map_err(|_| Failure::form("Partitions", "write numbers, as 0,2,5"))?;
    let is_missing = |number: &&PartitionId| topic.partition(**number).is_none();
    if let Some(missing) = selection.partitions.iter().find(is_missing) {
        return Err(Failure::form("Partitions", format!("{} has no partition {missing}", topic.name)));
    }
    check_count(selection.partitions.len())?;
    let mut partitions = partitions_of(topic);
    partitions.retain(|at| selection.has(at));
    Ok((partitions, text))
}

pub(super) fn check_count(partitions: usize) -> Result<(), Failure> {
    if partitions > PARTITIONS_MAX { Err(too_many(partitions)) } else { Ok(()) }
}

fn too_many(partitions: usize) -> Failure {
    Failure::form(
        "Partitions",
        format!("{partitions} are too many for a page: choose fewer, or use the command line"),
    )
}

impl OffsetChoice {
    pub(super) fn read(fields: &Fields) -> Result<Self, Failure> {
        let pinned = fields.pinned().and_then(|pinned| pinned.split_once(';'));
        let at = fields.trimmed("at");
        let number =
            || at.parse::<i64>().map_err(|_| Failure::form("Offset", "write a number, such as 1200"));
        let position = match fields.get("to") {
            "earliest" | "latest" if !at.is_empty() => {
                let problem =
                    format!("this choice does not use {at}: choose a time or an offset, or empty that field");
                return Err(Failure::form("Position", problem));
            }
            "earliest" => Position::Earliest,
            "latest" => Position::Latest,
            "offset" if number()? < 0 => return Err(Failure::form("Offset", "it cannot be negative")),
            "offset" => Position::Offset(Offset(number()?)),
            "shift" => Position::Shift(number()?),
            // An age such as 15m would name a later time at the confirmation.
            "time" => {
                let time = match pinned {
                    Some((millis, _)) => millis.parse().ok().map(Timestamp),
                    None => time::read(at, text::now()),
                };
                Position::Time(time.ok_or_else(|| Failure::form("Time", time::ADVICE))?)
            }
            _ => return Err(Failure::form("Position", "choose one from the list")),
        };
        let read = |item: &str| {
            let (partition, offset) = item.rsplit_once(':')?;
            Some((TopicPartition::parse_dir_name(partition)?, Offset(offset.parse().ok()?)))
        };
        Ok(Self {
            position,
            pinned: pinned.map(|(_, offsets)| offsets.split(',').filter_map(read).collect()),
        })
    }

    /// Requests the current offsets of the partitions.
    pub(super) async fn targets(&self, app: &App, partitions: &[TopicPartition]) -> Result<Targets, Failure> {
        check_count(partitions.len())?;
        let mut bounds = Bounds::of(app.cluster(), partitions).await;
        let logs = bounds.found.clone();
        if let Position::Time(time) = self.position {
            bounds.start_at(app.cluster(), time).await;
        }
        let target = |(at, (first, _)): (&TopicPartition, &(Offset, Offset))| {
            let target = match (&self.pinned, self.position) {
                (Some(pinned), _) => ResetTarget::Offset(*pinned.get(at)?),
                (None, Position::Earliest) => ResetTarget::Earliest,
                (None, Position::Latest) => ResetTarget::Latest,
                (None, Position::Offset(offset)) => ResetTarget::Offset(offset),
                (None, Position::Shift(records)) => ResetTarget::Shift(records),
                (None, Position::Time(_)) => ResetTarget::FoundByTime(Some(*first)),
            };
            let &(start, end) = logs.get(at)?;
            Some((at.clone(), LogRange { start, end }, target))
        };
        Ok(Targets {
            found: bounds.found.iter().filter_map(target).collect(),
            warnings: bounds.notes().iter().map(|note| format!("Left out: {note}.")).collect(),
        })
    }

    /// The text from which [`Self::read`] gets these offsets back.
    pub(super) fn pin(&self, offsets: &BTreeMap<TopicPartition, Offset>) -> Result<String, Failure> {
        let time = if let Position::Time(time) = self.position { time.0.to_string() } else { String::new() };
        let items = Vec::from_iter(offsets.iter().map(|(at, offset)| format!("{at}:{offset}")));
        let pinned = format!("{time};{}", items.join(","));
        if pinned.len() > PINNED_BYTES_MAX { Err(too_many(offsets.len())) } else { Ok(pinned) }
    }
}
