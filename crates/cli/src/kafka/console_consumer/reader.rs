//! Where the records come from: explicit partitions, or a group's assignment.

use std::time::Duration;

use klamm_client::{
    Admin, ClientError, Cluster, ConsumedRecord, Consumer, GroupConsumer, Position, Subscription, TopicView,
};
use klamm_types::{PartitionId, TopicName, TopicPartition};
use tokio::time::Instant;

use super::settings::Settings;
use crate::input::places::partitions_of;
use crate::kafka::patterns::Pattern;
use crate::kafka::{Ended, auto_create, warn};
use crate::records::new_partitions::{INTERVAL, NewPartitions};
use crate::records::stalls::StallWarnings;

/// What the options select.
pub(super) enum Selection {
    Partition(TopicName, PartitionId),
    Topic(TopicName),
    Matching { pattern: Pattern, with_internal: bool },
}

pub(super) struct Reader {
    cluster: Cluster,
    selection: Selection,
    source: Source,
    warnings: StallWarnings,
}

enum Source {
    /// Without a group. Only `--partition` does not look for new partitions.
    Assigned(Box<Consumer>, Option<Box<NewPartitions>>),
    /// With the time of the next search for matching topics.
    Group(Box<GroupConsumer>, Instant),
}

impl Selection {
    fn has(&self, topic: &TopicView) -> bool {
        match self {
            Self::Partition(name, _) | Self::Topic(name) => name.as_str() == topic.name,
            Self::Matching { pattern, with_internal } => {
                pattern.matches(&topic.name) && (*with_internal || !topic.is_internal)
            }
        }
    }

    fn name(&self) -> Option<&TopicName> {
        match self {
            Self::Partition(name, _) | Self::Topic(name) => Some(name),
            Self::Matching { .. } => None,
        }
    }

    /// The names of the selected topics, in order.
    fn among(&self, topics: impl Iterator<Item = TopicView>) -> Vec<TopicName> {
        let selected = topics.filter(|topic| self.has(topic));
        let mut names: Vec<_> = selected.filter_map(|topic| TopicName::new(&topic.name).ok()).collect();
        names.sort_unstable();
        names
    }
}

impl Reader {
    pub(super) async fn open(
        cluster: Cluster,
        selection: Selection,
        settings: Settings,
    ) -> Result<Self, Ended> {
        let Settings { group, start, options, member, creates_topic, .. } = settings;
        let topics = match selection.name() {
            Some(name) => vec![name.clone()],
            None => {
                let all = Admin::new(cluster.clone()).list_topics().await?;
                selection.among(all.into_iter().map(|topic| topic.view))
            }
        };
        let is_missing = match selection.name() {
            Some(topic) => auto_create::request(&cluster, topic, creates_topic).await?,
            None => false,
        };
        let source = if let Some(group) = group {
            let member = GroupConsumer::new(&cluster, options, Subscription { group, topics, start, member });
            Source::Group(Box::new(member), Instant::now() + INTERVAL)
        } else {
            let start: Position = start.ok_or_else(|| Ended::err("auto.offset.reset=none needs a group"))?;
            let mut partitions = Vec::new();
            for name in topics {
                match selection {
                    // Wait for a partition that does not exist yet, like Kafka's tool.
                    Selection::Partition(_, number) => partitions.push(TopicPartition::new(name, number)),
                    _ if is_missing => {}
                    _ => partitions.extend(partitions_of(&cluster, &name, &[]).await?),
                }
            }
            let mut consumer = Consumer::new(&cluster, options);
            partitions.iter().for_each(|at| consumer.assign(at.clone(), start));
            let added = (!matches!(selection, Selection::Partition(..))).then(|| {
                let names = selection.name().map(|name| vec![name.to_string()]);
                Box::new(NewPartitions::new(&cluster, names, &partitions))
            });
            Source::Assigned(Box::new(consumer), added)
        };
        Ok(Self { cluster, selection, source, warnings: StallWarnings::default() })
    }

    pub(super) async fn poll(&mut self, limit: Duration) -> Result<Vec<ConsumedRecord>, ClientError> {
        let (records, warning) = match &mut self.source {
            Source::Assigned(consumer, added) => {
                if let Some(added) = added {
                    added.assign(consumer, |topic| self.selection.has(topic)).await;
                }
                (consumer.poll(limit).await?, self.warnings.of_partitions(consumer.stalls()))
            }
            Source::Group(member, next_search) => {
                if self.selection.name().is_none() && Instant::now() >= *next_search {
                    // The member deals with brokers that are down; a later search finds the topics.
                    if let Ok(answer) = self.cluster.metadata(None).await {
                        member
                            .subscribe(self.selection.among(answer.topics.iter().map(TopicView::from_wire)));
                    }
                    *next_search = Instant::now() + INTERVAL;
                }
                let records = member.poll(limit).await?;
                let stall = member.coordinator_stall();
                let warning = stall.and_then(|stall| self.warnings.of("the group's coordinator", stall));
                (records, warning.or_else(|| self.warnings.of_partitions(member.stalls())))
            }
        };
        if let Some(warning) = warning {
            warn(&format!("WARN {warning}"));
        }
        Ok(records)
    }

    /// Lets a group commit the offsets of these records.
    pub(super) fn printed(&mut self, records: &[ConsumedRecord]) {
        if let Source::Group(member, _) = &mut self.source {
            member.processed(records);
        }
    }

    /// Commits what was printed, and leaves the group.
    pub(super) async fn close(self) -> Result<(), ClientError> {
        match self.source {
            Source::Assigned(..) => Ok(()),
            Source::Group(member, _) => member.close().await,
        }
    }
}
