//! Finds out whether groups have finished a topic that is put aside. What cannot be found out counts as unfinished.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_types::{Offset, PartitionId, TopicId, TopicName, TopicPartition};
use tokio::time::{Instant, sleep};

use crate::admin::{Admin, CommittedOffset, GroupSummary};
use crate::consumer::{Consumer, ConsumerOptions, Position, Reset};
use crate::error::ClientError;
use crate::offsets::{Isolation, OffsetSpec};
use crate::view::TopicView;

/// The time between two checks, in which the leaders also learn of the pause and acknowledge their last batches.
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// How long a check may look for a record after a group's offsets.
const SEARCH_MAX: Duration = Duration::from_secs(2);

type Ends = BTreeMap<TopicPartition, Offset>;

/// The groups that read a topic or its deleted namesake.
#[derive(Debug)]
pub(super) struct Readers(Vec<Reader>);

#[derive(Debug)]
struct Reader {
    summary: GroupSummary,
    /// Its last known positions in the topic.
    positions: BTreeMap<PartitionId, Offset>,
}

impl Readers {
    pub(super) async fn of(
        admin: &Admin,
        topic: &TopicView,
        earlier: &[GroupSummary],
    ) -> Result<Self, ClientError> {
        let mut groups = admin.groups_with_positions(TopicId(topic.topic_id.0)).await?;
        groups.extend_from_slice(earlier);
        groups.sort_by(|one, other| one.group.cmp(&other.group));
        groups.dedup_by(|one, other| one.group == other.group);
        let mut readers =
            Self(groups.into_iter().map(|summary| Reader { summary, positions: BTreeMap::new() }).collect());
        readers.refresh(admin, &topic.name).await;
        Ok(readers)
    }

    /// Waits until the topic has stopped growing, its transactions have ended, and its running groups have
    /// committed all of it.
    pub(super) async fn drain(&mut self, admin: &Admin, topic: &TopicView) {
        loop {
            let stable = ends(admin, topic, Isolation::ReadCommitted).await;
            sleep(CHECK_INTERVAL).await;
            self.refresh(admin, &topic.name).await;
            let Some(stable) = stable else { continue };
            let mut checks = Vec::new();
            for reader in &self.0 {
                // Consumers that assign their partitions by hand commit without being members.
                if reader.summary.state != "Empty" || !reader.positions.is_empty() {
                    checks.push(reader.has_finished(admin, &stable));
                }
            }
            let have_finished = !join_all(checks).await.contains(&false);
            if have_finished && ends(admin, topic, Isolation::ReadUncommitted).await == Some(stable) {
                return;
            }
        }
    }

    /// The groups that have records left in the topic, which has another name by now.
    pub(super) async fn unfinished(&self, admin: &Admin, topic: Option<&TopicView>) -> Vec<String> {
        let ends = match topic {
            Some(topic) => ends(admin, topic, Isolation::ReadUncommitted).await,
            None => None,
        };
        let mut groups = Vec::new();
        for reader in &self.0 {
            match &ends {
                Some(ends) if reader.has_finished(admin, ends).await => {}
                _ => groups.push(reader.summary.group.clone()),
            }
        }
        groups
    }

    async fn refresh(&mut self, admin: &Admin, topic: &str) {
        for Reader { summary, positions } in &mut self.0 {
            if let Ok(committed) = CommittedOffset::of_group(admin, &summary.group, &summary.kind).await {
                let own = committed.into_iter().filter(|(at, _)| at.topic.as_str() == topic);
                *positions = own.map(|(at, committed)| (at.partition, committed.offset)).collect();
            }
        }
    }
}

impl Reader {
    /// Whether only markers and aborted records lie between its positions and `ends`.
    async fn has_finished(&self, admin: &Admin, ends: &Ends) -> bool {
        let options = ConsumerOptions {
            isolation: Isolation::ReadCommitted,
            reset: Reset::Earliest,
            partition_bytes_max: 16 << 10,
            ..ConsumerOptions::default()
        };
        let mut consumer = Consumer::new(admin.cluster(), options);
        let mut open = Vec::new();
        for (at, end) in ends {
            // An offset beyond the end is still from the deleted topic.
            let position = self.positions.get(&at.partition).filter(|position| *position <= end);
            let position = position.copied().unwrap_or(Offset::ZERO);
            if position < *end {
                consumer.assign(at.clone(), Position::Offset(position.max(Offset::ZERO)));
                open.push((at, *end));
            }
        }
        let deadline = Instant::now() + SEARCH_MAX;
        while !open.is_empty() {
            let polled = consumer.poll(Duration::from_millis(20)).await;
            if !polled.is_ok_and(|records| records.is_empty()) || Instant::now() >= deadline {
                return false;
            }
            open.retain(|(at, end)| consumer.position(at) < Some(*end));
        }
        true
    }
}

/// The end of each partition, if all leaders respond.
async fn ends(admin: &Admin, topic: &TopicView, isolation: Isolation) -> Option<Ends> {
    let name = TopicName::new(&topic.name).ok()?;
    let queries: Vec<_> = topic
        .partitions
        .iter()
        .map(|one| (TopicPartition::new(name.clone(), one.partition), OffsetSpec::Latest))
        .collect();
    let found = admin.cluster().offsets(&queries, isolation).await;
    found.into_iter().map(|(at, end)| Some((at, end.ok()?.offset?))).collect()
}
