//! `kafka-get-offsets.sh`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Write;

use klamm_client::{Isolation, OffsetSpec, TopicSummary};
use klamm_types::{Timestamp, TopicName, TopicPartition};

use super::connect::Connect;
use super::exceptions::exception;
use super::patterns::Pattern;
use super::{Ended, parse};
use crate::exit::Exit;
use crate::session::block_on;

/// Get topic-partition offsets.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-get-offsets.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
    /// Partitions as topic:partition, topic:from-to and the like, with commas between them; topics are regular expressions.
    #[arg(long, conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Option<String>,
    /// The topics, as a regular expression.
    #[arg(long)]
    topic: Option<String>,
    /// Numbers of partitions with commas between them.
    #[arg(long, value_delimiter = ',')]
    partitions: Vec<i32>,
    /// A time in milliseconds, or the name of a position.
    #[arg(long, default_value = "latest", allow_hyphen_values = true)]
    time: String,
    /// Leave out internal topics.
    #[arg(long)]
    exclude_internal_topics: bool,
}

fn spec(text: &str) -> Result<OffsetSpec, Ended> {
    Ok(match text {
        "latest" | "-1" => OffsetSpec::Latest,
        "earliest" | "-2" => OffsetSpec::Earliest,
        "max-timestamp" | "-3" => OffsetSpec::MaxTimestamp,
        "earliest-local" | "-4" => OffsetSpec::EarliestLocal,
        "latest-tiered" | "-5" => OffsetSpec::LatestTiered,
        "earliest-pending-upload" | "-6" => OffsetSpec::EarliestPendingUpload,
        other => match other.parse() {
            Ok(millis) => OffsetSpec::At(Timestamp(millis)),
            Err(_) => {
                return Err(complaint(&format!(
                    "Malformed time argument {other}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp / -4 or \
                     earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload, or a specified long format \
                     timestamp"
                )));
            }
        },
    })
}

fn complaint(message: &str) -> Ended {
    Ended::err(format!("Error occurred: {message}"))
}

/// Topics by name, and which of their partitions: from the first to below the second number.
#[derive(Debug)]
struct Rule {
    topic: Option<Pattern>,
    from: i32,
    below: i32,
}

impl Rule {
    /// `topic`, `topic:3`, `topic:1-4`, `topic:-4`, `topic:1-`, `:3` and so on.
    fn read(text: &str) -> Result<Self, Ended> {
        let (topic, range) = text.rsplit_once(':').unwrap_or((text, ""));
        let bad = || complaint(&format!("Invalid rule specification: {text}"));
        let end = |text: &str, otherwise: i32| {
            if text.is_empty() { Ok(otherwise) } else { text.parse().map_err(|_| bad()) }
        };
        let (from, below) = match range.split_once('-') {
            Some((from, below)) => (end(from, 0)?, end(below, i32::MAX)?),
            None if range.is_empty() => (0, i32::MAX),
            None => {
                let only: i32 = range.parse().map_err(|_| bad())?;
                (only, only.saturating_add(1))
            }
        };
        let topic = if topic.is_empty() { None } else { Some(Pattern::new(topic)?) };
        Ok(Self { topic, from, below })
    }

    fn matches(&self, topic: &str, partition: i32) -> bool {
        self.topic.as_ref().is_none_or(|pattern| pattern.matches(topic))
            && (self.from..self.below).contains(&partition)
    }
}

impl Args {
    fn rules(&self) -> Result<Vec<Rule>, Ended> {
        if let Some(text) = &self.topic_partitions {
            return text.split(',').map(Rule::read).collect();
        }
        let topic = || self.topic.as_deref().map(Pattern::new).transpose();
        let ranges: Vec<(i32, i32)> = match self.partitions.as_slice() {
            [] => vec![(0, i32::MAX)],
            some => some.iter().map(|number| (*number, number.saturating_add(1))).collect(),
        };
        ranges.into_iter().map(|(from, below)| Ok(Rule { topic: topic()?, from, below })).collect()
    }
}

fn partitions(topics: &[TopicSummary], rules: &[Rule]) -> BTreeSet<TopicPartition> {
    let all = topics.iter().flat_map(|topic| {
        let name = TopicName::new(&topic.view.name).ok();
        let partitions = topic.view.partitions.iter().map(|partition| partition.partition);
        partitions.filter_map(move |partition| Some(TopicPartition::new(name.clone()?, partition)))
    });
    all.filter(|at| rules.iter().any(|rule| rule.matches(at.topic.as_str(), at.partition.0))).collect()
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    let spec = spec(&args.time)?;
    let rules = args.rules()?;
    block_on(async {
        let admin = args.connect.admin().await?;
        let mut topics = admin.list_topics().await?;
        topics.retain(|topic| !(args.exclude_internal_topics && topic.view.is_internal));
        let wanted = partitions(&topics, &rules);
        if wanted.is_empty() {
            return Err(complaint("Could not match any topic-partitions with the specified filters"));
        }
        let queries: Vec<_> = wanted.into_iter().map(|at| (at, spec)).collect();
        for (at, found) in admin.cluster().offsets(&queries, Isolation::ReadUncommitted).await {
            match found {
                Ok(found) => {
                    if let Some(offset) = found.offset {
                        writeln!(stdout, "{}:{}:{offset}", at.topic, at.partition)?;
                    }
                }
                Err(error) => {
                    let (topic, partition) = (&at.topic, at.partition);
                    crate::output::say(&format!(
                        "Skip getting offsets for topic-partition {topic}:{partition} due to error: {}",
                        exception(&error)
                    ));
                }
            }
        }
        Ok(Exit::Done)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_name_topics_and_ranges() {
        for (text, topic, partition, matches) in [
            ("orders", "orders", 7, true),
            ("orders:1-4", "orders", 3, true),
            ("orders:1-4", "orders", 4, false),
            ("orders:2", "orders", 2, true),
            ("orders:2", "orders", 3, false),
            (":-2", "lines", 1, true),
            ("ord.*:1-", "orders", 9, true),
            ("orders", "lines", 0, false),
        ] {
            assert_eq!(Rule::read(text).unwrap().matches(topic, partition), matches, "{text}");
        }
        assert!(Rule::read("orders:a").is_err());
    }
}
