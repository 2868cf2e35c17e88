//! The members and the lag of a group, summed up once for all requests of its page.

use std::collections::BTreeMap;

use klamm_client::{Admin, GroupDescription, GroupMember, PartitionLag};
use klamm_types::{TopicName, TopicPartition};

use crate::html::text::count;
use crate::state::bounds::Bounds;
use crate::state::cached::Loaded;
use crate::state::group_kinds;

/// The lag of several partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LagSum {
    pub(crate) partitions: usize,
    pub(crate) records: u64,
    /// Partitions without a commit, or whose leader did not respond.
    pub(crate) unknown: usize,
}

#[derive(Debug)]
pub(crate) struct GroupLag {
    pub(crate) group: GroupDescription,
    /// Each partition with a commit or an owner, and the index of the owner among the members.
    pub(crate) partitions: Vec<(PartitionLag, Option<usize>)>,
    pub(crate) total: LagSum,
    /// The largest lag first.
    pub(crate) topics: Vec<(TopicName, LagSum)>,
    /// In the order of the members.
    pub(crate) members: Vec<LagSum>,
    pub(crate) uncommitted: usize,
    /// Partitions whose leader did not respond.
    pub(crate) unavailable: usize,
}

impl LagSum {
    pub(crate) fn add(&mut self, lag: Option<u64>) {
        self.partitions += 1;
        self.records = self.records.saturating_add(lag.unwrap_or(0));
        self.unknown += usize::from(lag.is_none());
    }

    pub(crate) fn text(&self) -> String {
        match (self.unknown, self.records) {
            (0, records) => count(records),
            (_, 0) => "unknown".to_owned(),
            (_, records) => format!("at least {}", count(records)),
        }
    }
}

impl GroupLag {
    pub(crate) async fn load(admin: Admin, id: String) -> Loaded<Self> {
        let group = group_kinds::describe(&admin, &id).await?;
        let mut committed = group_kinds::offsets(&admin, &id, group.kind).await?;
        let mut owners: BTreeMap<_, _> = committed.keys().map(|at| (at.clone(), None)).collect();
        for (index, member) in group.members.iter().enumerate() {
            owners.extend(member.partitions.iter().map(|at| (at.clone(), Some(index))));
        }
        let all: Vec<TopicPartition> = owners.keys().cloned().collect();
        let bounds = Bounds::of(admin.cluster(), &all).await;
        let (uncommitted, unavailable) = (all.len() - committed.len(), bounds.failed.len());
        // The members of a share group read the same partitions, so each is summed separately.
        let of_member = |member: &GroupMember| {
            let mut sum = LagSum::default();
            for at in &member.partitions {
                sum.add(committed.get(at).and_then(|committed| bounds.lag(at, committed.offset)));
            }
            sum
        };
        let members = group.members.iter().map(of_member).collect();
        let mut topics: BTreeMap<TopicName, LagSum> = BTreeMap::new();
        let (mut partitions, mut total) = (Vec::new(), LagSum::default());
        for (partition, owner) in owners {
            let (log_start, log_end) = bounds.found.get(&partition).copied().unzip();
            let committed = committed.remove(&partition);
            let lag = PartitionLag { partition, committed, log_start, log_end, next_unread: None };
            total.add(lag.records());
            topics.entry(lag.partition.topic.clone()).or_default().add(lag.records());
            partitions.push((lag, owner));
            // Pages are served by the same thread.
            tokio::task::coop::consume_budget().await;
        }
        let mut topics: Vec<_> = topics.into_iter().collect();
        topics.sort_by_key(|(_, lag)| std::cmp::Reverse(lag.records));
        Ok((Self { group, partitions, total, topics, members, uncommitted, unavailable }, all.len()))
    }
}
