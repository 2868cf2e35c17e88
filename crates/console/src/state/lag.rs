//! The members and the lag of a group, summed up once for all requests of its page.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_client::{
    Admin, ApiError, ClientError, CommittedOffset, DeadLetterTopic, GroupDescription, GroupMember,
    PartitionLag, RebalanceHistory, ShareGroup, ShareRecords,
};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, TopicName, TopicPartition};

use crate::failure::Failure;
use crate::html::text::count;
use crate::state::bounds::Bounds;
use crate::state::cached::Load;
use crate::state::group_rights::GroupRights;
use crate::state::loader::SLICE_PARTITIONS;

/// The lag of several partitions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LagSum {
    pub(crate) partitions: usize,
    pub(crate) records: u64,
    /// Partitions without a commit, or whose leader did not respond.
    pub(crate) unknown: usize,
}

/// A partition of a group, and the index of its owner among the members.
pub(crate) type OwnedPartition = (PartitionLag, Option<usize>);

#[derive(Debug)]
pub(crate) struct GroupLag {
    pub(crate) group: Arc<GroupDescription>,
    pub(crate) rights: GroupRights,
    /// `None` if the broker keeps no history. An error here leaves the rest of the page usable.
    pub(crate) rebalances: Result<Option<RebalanceHistory>, ClientError>,
    /// Each partition with a commit or an owner. Those of a large group lack their start and end offsets.
    pub(crate) partitions: Arc<[OwnedPartition]>,
    /// Empty in the first part of a load.
    pub(crate) sums: LagSums,
    /// Only for a share group, and not in the first part of a load.
    pub(crate) queue: Option<Queue>,
}

/// What a share group has besides its lag.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) records: BTreeMap<TopicPartition, ShareRecords>,
    /// Also `None` if the user may not see the group's settings.
    pub(crate) dead_letters: Option<DeadLetterTopic>,
}

#[derive(Debug, Default)]
pub(crate) struct LagSums {
    pub(crate) total: LagSum,
    /// The largest lag first.
    pub(crate) topics: Vec<(TopicName, LagSum)>,
    /// In the order of the members.
    pub(crate) members: Vec<LagSum>,
    pub(crate) uncommitted: usize,
    /// Records that were deleted before the group read them. They are not part of the lag.
    pub(crate) deleted_unread: u64,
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

/// Describes a group of any type.
pub(crate) async fn describe(admin: &Admin, id: &str) -> Result<GroupDescription, Failure> {
    match GroupDescription::of_any_kind(admin, id).await {
        Err(ClientError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. })) => {
            Err(Failure::NotFound { what: format!("group {id}") })
        }
        outcome => Ok(outcome?),
    }
}

impl Queue {
    async fn load(
        admin: &Admin,
        group: &GroupDescription,
        partitions: &[OwnedPartition],
    ) -> Result<Option<Self>, Failure> {
        if !group.is_share() {
            return Ok(None);
        }
        let share = ShareGroup::new(admin, &group.group);
        let partitions: Vec<_> = partitions.iter().map(|(lag, _)| lag.partition.clone()).collect();
        let dead_letters = match share.dead_letter_topic().await {
            Err(error) if error.is_denied() => None,
            outcome => outcome?,
        };
        Ok(Some(Self { records: share.records(&partitions).await, dead_letters }))
    }
}

impl GroupLag {
    pub(crate) async fn load(admin: Admin, id: String, load: Load<Self>) -> Result<Self, Failure> {
        let group = Arc::new(describe(&admin, &id).await?);
        let rights = GroupRights::of(&admin, &group).await;
        let rebalances = admin.rebalances(&id).await;
        let committed = CommittedOffset::of_group(&admin, &id, group.kind).await?;
        let mut partitions = partitions_of(&group, committed);
        if partitions.len() <= SLICE_PARTITIONS {
            let bounds = add_bounds(&admin, &mut partitions).await;
            let sums = LagSums::new(&group, &partitions, &bounds);
            let queue = Queue::load(&admin, &group, &partitions).await?;
            return Ok(Self { group, rights, rebalances, partitions: partitions.into(), sums, queue });
        }
        let partitions: Arc<[_]> = partitions.into();
        load.publish(|| Self {
            group: Arc::clone(&group),
            rights,
            rebalances: rebalances.clone(),
            partitions: Arc::clone(&partitions),
            sums: LagSums::default(),
            queue: None,
        });
        let commit = |lag: &PartitionLag| {
            lag.committed.as_ref().map_or(Offset(i64::MAX), |committed| committed.offset)
        };
        let commits: Vec<_> =
            partitions.iter().map(|(lag, _)| (lag.partition.clone(), commit(lag))).collect();
        let bounds = Bounds::for_lag(admin.cluster(), &commits, &load.pace).await;
        let queue = Queue::load(&admin, &group, &partitions).await?;
        Ok(Self {
            sums: LagSums::new(&group, &partitions, &bounds),
            group,
            rights,
            rebalances,
            partitions,
            queue,
        })
    }

    /// Whether the sums take several requests, and a page must get the offsets of its rows with [`Self::refresh`].
    pub(crate) fn is_large(&self) -> bool {
        self.partitions.len() > SLICE_PARTITIONS
    }

    /// Requests the current offsets of a few partitions of this group.
    pub(crate) async fn refresh(
        &self,
        admin: &Admin,
        id: &str,
        rows: &mut [OwnedPartition],
    ) -> Result<(), Failure> {
        // A share group keeps the start offsets of its last load.
        if !self.group.is_share() {
            let partitions: Vec<_> = rows.iter().map(|(lag, _)| lag.partition.clone()).collect();
            let mut committed = CommittedOffset::of_partitions(admin, id, &partitions).await?;
            for (lag, _) in rows.iter_mut() {
                lag.committed = committed.remove(&lag.partition);
            }
        }
        add_bounds(admin, rows).await;
        Ok(())
    }
}

/// Sorted by topic and number.
fn partitions_of(
    group: &GroupDescription,
    committed: BTreeMap<TopicPartition, CommittedOffset>,
) -> Vec<OwnedPartition> {
    let mut all: BTreeMap<_, _> =
        committed.into_iter().map(|(at, committed)| (at, (Some(committed), None))).collect();
    for (index, member) in group.members.iter().enumerate() {
        for at in &member.partitions {
            all.entry(at.clone()).or_default().1 = Some(index);
        }
    }
    let lag = |partition, committed| PartitionLag {
        partition,
        committed,
        log_start: None,
        log_end: None,
        next_unread: None,
        has_only_markers: false,
    };
    all.into_iter().map(|(at, (committed, owner))| (lag(at, committed), owner)).collect()
}

async fn add_bounds(admin: &Admin, rows: &mut [OwnedPartition]) -> Bounds {
    let partitions: Vec<_> = rows.iter().map(|(lag, _)| lag.partition.clone()).collect();
    let bounds = Bounds::of(admin.cluster(), &partitions).await;
    for (lag, _) in rows {
        (lag.log_start, lag.log_end) = bounds.found.get(&lag.partition).copied().unzip();
    }
    bounds
}

impl LagSums {
    fn new(group: &GroupDescription, partitions: &[OwnedPartition], bounds: &Bounds) -> Self {
        let records = |lag: &PartitionLag| bounds.group_lag(&lag.partition, lag.committed.as_ref()?);
        let deleted =
            |lag: &PartitionLag| bounds.deleted_unread(&lag.partition, lag.committed.as_ref()?.offset);
        // The members of a share group read the same partitions, so each is summed separately.
        let of_member = |member: &GroupMember| {
            let mut sum = LagSum::default();
            for at in &member.partitions {
                let index = partitions.binary_search_by(|(lag, _)| lag.partition.cmp(at));
                sum.add(index.ok().and_then(|index| records(&partitions[index].0)));
            }
            sum
        };
        let (mut topics, mut total) = (Vec::new(), LagSum::default());
        for same in partitions.chunk_by(|(one, _), (other, _)| one.partition.topic == other.partition.topic) {
            let mut sum = LagSum::default();
            for lag in same.iter().map(|(lag, _)| records(lag)) {
                sum.add(lag);
                total.add(lag);
            }
            topics.push((same[0].0.partition.topic.clone(), sum));
        }
        topics.sort_by_key(|(_, lag)| std::cmp::Reverse(lag.records));
        Self {
            total,
            topics,
            members: group.members.iter().map(of_member).collect(),
            uncommitted: partitions.iter().filter(|(lag, _)| lag.committed.is_none()).count(),
            deleted_unread: partitions
                .iter()
                .filter_map(|(lag, _)| deleted(lag))
                .fold(0, u64::saturating_add),
            unavailable: bounds.failed.len(),
        }
    }
}
