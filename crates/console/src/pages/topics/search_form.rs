//! The form above the messages of a topic: where to begin, which partitions to read, and what to look for.
//! The list, the live view and the download all take it from their address.

use std::collections::BTreeMap;

use klamm_client::{Isolation, TopicView, partition_of_key, time};
use klamm_types::{Offset, PartitionId, Timestamp, TopicName, TopicPartition};
use serde::Deserialize;

use crate::failure::Failure;
use crate::html::text;
use crate::records::filter::{CONDITIONS_MAX, Filter, WrittenCondition};
use crate::records::row::View;
use crate::records::scan::{Direction, PartitionRange};
use crate::state::bounds::Bounds;

/// How many partitions a page merges. It fetches from each, and the address of "go on" has an offset for each.
const BLOCK_PARTITIONS: usize = 500;

/// The partitions that a page reads of a topic with more than [`BLOCK_PARTITIONS`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Block {
    pub(crate) number: usize,
    pub(crate) first: usize,
    pub(crate) last: usize,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "Vec<(String, String)>")]
pub(crate) struct SearchForm {
    pub(crate) from: String,
    pub(crate) at: String,
    pub(crate) partition: String,
    /// The fields that get a column, separated by commas.
    pub(crate) columns: String,
    /// There is at least one, which may be blank.
    pub(crate) conditions: Vec<WrittenCondition>,
    /// Whether one of the conditions is enough.
    pub(crate) takes_any: bool,
    /// Whether the records of aborted and open transactions are left out.
    pub(crate) is_committed: bool,
    /// Where to continue, as `partition:offset,...`.
    pub(crate) next: String,
    /// Which block of partitions to read, from 0.
    block: Option<usize>,
    /// How many records the form for producing has just sent.
    pub(crate) sent: Option<usize>,
}

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    Newest,
    Oldest,
    Time(Timestamp),
    Offset(Offset),
}

impl TryFrom<Vec<(String, String)>> for SearchForm {
    type Error = String;

    /// A condition has up to four parameters, in any order. One that repeats begins the next condition.
    fn try_from(parameters: Vec<(String, String)>) -> Result<Self, String> {
        let mut form = Self::default();
        let mut rows = vec![BTreeMap::new()];
        let mut adds_row = false;
        for (name, value) in parameters {
            let number = || value.parse().map(Some).map_err(|_| format!("{name}: write a number"));
            match name.as_str() {
                "from" => form.from = value,
                "at" => form.at = value,
                "partition" => form.partition = value,
                "columns" => form.columns = value,
                "match" => form.takes_any = value == "any",
                "isolation" => form.is_committed = value == "read_committed",
                "next" => form.next = value,
                "block" => form.block = number()?,
                "sent" => form.sent = number()?,
                "add" => adds_row = true,
                "field" | "path" | "how" | "text" => {
                    match rows.last_mut().filter(|row| !row.contains_key(&name)) {
                        Some(row) => drop(row.insert(name, value)),
                        None => rows.push(BTreeMap::from([(name, value)])),
                    }
                }
                _ => {}
            }
        }
        if adds_row && rows.len() < CONDITIONS_MAX {
            rows.push(BTreeMap::new());
        }
        // One too many is enough for the filter to refuse them.
        let conditions = rows.into_iter().take(CONDITIONS_MAX + 1).map(|mut row| {
            let [field, path, how, text] =
                ["field", "path", "how", "text"].map(|name| row.remove(name).unwrap_or_default());
            WrittenCondition { field, path, how, text }
        });
        Ok(Self { conditions: conditions.collect(), ..form })
    }
}

impl SearchForm {
    pub(crate) fn column_names(&self) -> Vec<&str> {
        self.columns.split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
    }

    pub(crate) fn view(&self, filter: &Filter) -> Result<View, Failure> {
        View::new(filter, &self.column_names())
    }

    pub(crate) fn start(&self) -> Result<Start, Failure> {
        let at = self.at.trim();
        match self.from.as_str() {
            "" | "newest" => Ok(Start::Newest),
            "oldest" => Ok(Start::Oldest),
            "time" => {
                let time = time::read(at, text::now());
                time.map(Start::Time).ok_or_else(|| Failure::form("Since", time::ADVICE))
            }
            "offset" => match at.parse() {
                Ok(offset) if offset >= 0 => Ok(Start::Offset(Offset(offset))),
                _ => Err(Failure::form("Offset", "write a number from 0 on")),
            },
            _ => Err(Failure::form("From", "choose newest, oldest, time or offset")),
        }
    }

    pub(crate) fn filter(&self) -> Result<Filter, Failure> {
        let mut filter = Filter::read(&self.conditions, self.takes_any)?;
        if self.is_committed {
            filter.isolation = Isolation::ReadCommitted;
        }
        Ok(filter)
    }

    /// The partitions that are read: one, a block, or all.
    pub(crate) fn partitions(
        &self,
        topic: &TopicView,
        filter: &Filter,
    ) -> Result<Vec<TopicPartition>, Failure> {
        let name = TopicName::new(&topic.name).map_err(|_| Failure::no_topic(&topic.name))?;
        if self.reads_all() {
            let first = self.block(topic, filter).map_or(0, |block| block.first);
            let views = topic.partitions.iter().skip(first).take(BLOCK_PARTITIONS);
            return Ok(views.map(|one| TopicPartition::new(name.clone(), one.partition)).collect());
        }
        let found =
            self.partition.trim().parse().ok().and_then(|number| topic.partition(PartitionId(number)));
        let found =
            found.ok_or_else(|| Failure::NotFound { what: format!("partition {}", self.partition) })?;
        Ok(vec![TopicPartition::new(name, found.partition)])
    }

    /// The chosen block, or the one with the partition of the key, or the first.
    pub(crate) fn block(&self, topic: &TopicView, filter: &Filter) -> Option<Block> {
        let count = topic.partitions.len();
        (self.reads_all() && count > BLOCK_PARTITIONS).then(|| {
            let of_key = filter.whole_key().map(|key| partition_of_key(key, count) / BLOCK_PARTITIONS);
            let number = self.block.or(of_key).unwrap_or(0).min((count - 1) / BLOCK_PARTITIONS);
            let first = number * BLOCK_PARTITIONS;
            Block { number, first, last: count.min(first + BLOCK_PARTITIONS) - 1 }
        })
    }

    /// The search as a query string, for links that continue it.
    pub(crate) fn query(&self) -> String {
        let combination = if self.takes_any { "any" } else { "all" };
        let mut parameters = vec![
            ("from", self.from.as_str()),
            ("at", &self.at),
            ("partition", &self.partition),
            ("match", combination),
        ];
        parameters.extend(self.is_committed.then_some(("isolation", "read_committed")));
        parameters.extend((!self.columns.is_empty()).then_some(("columns", self.columns.as_str())));
        for WrittenCondition { field, path, how, text } in &self.conditions {
            parameters.extend([("field", field.as_str()), ("path", path), ("how", how), ("text", text)]);
        }
        let parameters = parameters.iter().map(|(name, value)| format!("{name}={}", text::urlencoded(value)));
        parameters.collect::<Vec<_>>().join("&")
    }

    fn reads_all(&self) -> bool {
        matches!(self.partition.trim(), "" | "all")
    }

    pub(crate) fn resumed(&self) -> Result<Option<BTreeMap<PartitionId, Offset>>, Failure> {
        if self.next.is_empty() {
            return Ok(None);
        }
        let read = |item: &str| {
            let (partition, offset) = item.split_once(':')?;
            Some((PartitionId(partition.parse().ok()?), Offset(offset.parse().ok()?)))
        };
        let places: Option<BTreeMap<_, _>> = self.next.split(',').map(read).collect();
        places.map(Some).ok_or_else(|| Failure::form("Go on", "this URL is malformed: search again"))
    }
}

/// Offsets as the parameter `next` has them.
pub(crate) fn places(offsets: impl Iterator<Item = (PartitionId, Offset)>) -> String {
    Vec::from_iter(offsets.map(|(partition, offset)| format!("{partition}:{offset}"))).join(",")
}

impl Start {
    pub(crate) fn direction(self) -> Direction {
        if self == Self::Newest { Direction::Backward } else { Direction::Forward }
    }

    pub(crate) fn time(self) -> Option<Timestamp> {
        if let Self::Time(time) = self { Some(time) } else { None }
    }

    /// The offset ranges to read: the whole logs, or from an offset on.
    pub(crate) fn ranges<T>(self, bounds: &Bounds) -> Vec<PartitionRange<T>> {
        let range = |(at, (first, end)): (&TopicPartition, &(Offset, Offset))| {
            let from = match self {
                Self::Newest | Self::Oldest | Self::Time(_) => *first,
                Self::Offset(offset) => offset.clamp(*first, (*end).max(*first)),
            };
            PartitionRange::new(at.clone(), from, *end)
        };
        bounds.found.iter().map(range).collect()
    }
}
