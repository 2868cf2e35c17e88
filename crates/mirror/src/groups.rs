//! Copies the committed offsets of groups, and the start offsets of share groups, from a mirror's source to
//! this cluster ("here"). Records keep their offsets in a mirror, so a group can continue here where it
//! stopped.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use klamm_client::{ApiError, ClientError, CommittedOffset, GroupDescription, GroupSummary, ShareGroup};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, TopicName, TopicPartition};

use crate::catalog::Catalog;
use crate::mirror::{Mirror, MirrorError};

const GROUPS_AT_ONCE: usize = 16;

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// A group's offsets for one partition in both clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    pub group: String,
    pub partition: TopicPartition,
    pub offset: Option<Offset>,
    pub source_offset: Offset,
    /// Whether the group has members in this cluster. Its offsets are then not copied.
    pub has_members: bool,
}

impl GroupOffset {
    /// Says what to do if the group is ahead of the source. It is only a warning: a trial run here or a reset
    /// at the source looks the same as a group that has moved here and is pausing.
    pub fn warning(&self) -> Option<String> {
        let Self { group, partition, source_offset, .. } = self;
        let offset = self.offset.filter(|offset| offset > source_offset && !self.has_members)?;
        Some(format!(
            "group {group} is ahead of the source: for {partition} it has offset {offset} here and \
             {source_offset} there; unless it has moved here already, it will skip records, so give it the \
             source's offsets with `klamm group reset-offsets` before it starts here"
        ))
    }
}

/// What has become of a group.
#[derive(Debug)]
pub(crate) enum Outcome {
    Current,
    /// Its offsets are copied, but this one was higher here already.
    Ahead(GroupOffset),
    /// It has members here, and they would read this partition from an earlier or an arbitrary offset.
    Behind(TopicPartition),
    /// It has members at the source that read this topic.
    ActiveAtSource(TopicName),
    Failed(MirrorError),
}

struct Group {
    summary: GroupSummary,
    has_members_here: bool,
}

/// Copies the offsets for the partitions of `ends`, up to these ends. With `is_final`, which `mirror stop`
/// sets, it waits for offsets that are part of an open transaction, and looks for members at the source.
pub(crate) async fn copy(
    mirror: &Mirror,
    ends: &BTreeMap<TopicPartition, Offset>,
    is_final: bool,
) -> Result<Vec<(String, Outcome)>, MirrorError> {
    let groups = if ends.is_empty() { Vec::new() } else { list(mirror).await? };
    let outcomes = stream::iter(groups).map(|group| async move {
        let outcome = group.copy(mirror, ends, is_final).await.unwrap_or_else(Outcome::Failed);
        (group.summary.group, outcome)
    });
    Ok(outcomes.buffer_unordered(GROUPS_AT_ONCE).collect().await)
}

impl Mirror {
    /// The offsets of the source's groups for the selected topics, by group and partition.
    pub fn group_offsets(&self) -> LocalBoxFuture<'_, Result<Vec<GroupOffset>, MirrorError>> {
        Box::pin(async { offsets(self, &Catalog::read(self).await?).await })
    }
}

pub(crate) async fn offsets(mirror: &Mirror, catalog: &Catalog) -> Result<Vec<GroupOffset>, MirrorError> {
    let is_wanted = |at: &TopicPartition| catalog.find(&at.topic).is_some_and(|pair| pair.problem.is_none());
    let lists = stream::iter(list(mirror).await?).map(|group| async move {
        let mut source = group.source_offsets(mirror, false).await?;
        source.retain(|at, _| is_wanted(at));
        let here = if source.is_empty() { Offsets::new() } else { group.offsets_here(mirror).await? };
        // A copier may have committed a later offset between the two requests.
        if group.compare(&source, &here).iter().any(|row| row.warning().is_some()) {
            source = group.source_offsets(mirror, false).await?;
            source.retain(|at, _| is_wanted(at));
        }
        Ok(group.compare(&source, &here))
    });
    let lists: Vec<Result<_, MirrorError>> = lists.buffered(GROUPS_AT_ONCE).collect().await;
    Ok(lists.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

async fn list(mirror: &Mirror) -> Result<Vec<Group>, MirrorError> {
    if !mirror.selection.has_groups() {
        return Ok(Vec::new());
    }
    let source = mirror.source.list_groups().await.map_err(MirrorError::Source)?;
    let here = mirror.target.list_groups().await.map_err(MirrorError::Target)?;
    let active: BTreeSet<String> =
        here.into_iter().filter(has_members).map(|summary| summary.group).collect();
    let selected = source.into_iter().filter(|summary| mirror.selection.has_group(&summary.group));
    Ok(selected.map(|summary| Group { has_members_here: active.contains(&summary.group), summary }).collect())
}

fn has_members(summary: &GroupSummary) -> bool {
    !matches!(summary.state.as_str(), "Empty" | "Dead")
}

impl Group {
    fn is_share(&self) -> bool {
        self.summary.kind == ShareGroup::KIND
    }

    fn compare(&self, source: &Offsets, here: &Offsets) -> Vec<GroupOffset> {
        let row = |(partition, committed): (&TopicPartition, &CommittedOffset)| GroupOffset {
            group: self.summary.group.clone(),
            partition: partition.clone(),
            offset: here.get(partition).map(|own| own.offset),
            source_offset: committed.offset,
            has_members: self.has_members_here,
        };
        source.iter().map(row).collect()
    }

    async fn source_offsets(&self, mirror: &Mirror, is_final: bool) -> Result<Offsets, MirrorError> {
        let GroupSummary { group, kind, .. } = &self.summary;
        let offsets = if is_final && !self.is_share() {
            CommittedOffset::stable(&mirror.source, group).await
        } else {
            CommittedOffset::of_group(&mirror.source, group, kind).await
        };
        or_default_if_gone(offsets).map_err(MirrorError::Source)
    }

    async fn offsets_here(&self, mirror: &Mirror) -> Result<Offsets, MirrorError> {
        let offsets =
            CommittedOffset::of_group(&mirror.target, &self.summary.group, &self.summary.kind).await;
        or_default_if_gone(offsets).map_err(MirrorError::Target)
    }

    async fn copy(
        &self,
        mirror: &Mirror,
        ends: &BTreeMap<TopicPartition, Offset>,
        is_final: bool,
    ) -> Result<Outcome, MirrorError> {
        let GroupSummary { group, kind, .. } = &self.summary;
        // The members are read first, so that the offsets include the last commit of one that leaves in
        // between.
        let mut description = None;
        if is_final && has_members(&self.summary) {
            let described = GroupDescription::of_any_kind(&mirror.source, group).await.map(Some);
            description = or_default_if_gone(described).map_err(MirrorError::Source)?;
        }
        let mut source = self.source_offsets(mirror, is_final).await?;
        source.retain(|at, _| ends.contains_key(at));
        if let Some(topic) = description.and_then(|it| topic_in_use(&it, &source, ends)) {
            return Ok(Outcome::ActiveAtSource(topic));
        }
        let here = if source.is_empty() { Offsets::new() } else { self.offsets_here(mirror).await? };
        let ahead = self.compare(&source, &here).into_iter().find(|row| row.warning().is_some());
        let copied = ahead.map_or(Outcome::Current, Outcome::Ahead);
        let commits = to_commit(source, &here, ends);
        let Some(first) = commits.keys().next() else { return Ok(copied) };
        if self.has_members_here {
            return Ok(Outcome::Behind(first.clone()));
        }
        let results = if self.is_share() {
            let starts = commits.iter().map(|(at, committed)| (at.clone(), committed.offset)).collect();
            CommittedOffset::reset(&mirror.target, group, kind, &starts).await
        } else {
            CommittedOffset::commit(&mirror.target, group, &commits).await
        };
        match results.and_then(|results| results.into_iter().try_for_each(|(_, result)| Ok(result?))) {
            Ok(()) => Ok(copied),
            Err(ClientError::Api(ApiError {
                code: ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup,
                ..
            })) => Ok(Outcome::Behind(first.clone())),
            Err(error) => Err(MirrorError::Target(error)),
        }
    }
}

fn or_default_if_gone<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    match result {
        Err(ClientError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. })) => Ok(T::default()),
        result => result,
    }
}

/// No offset goes beyond the copy's end, and none is lowered: the group may have read on in this cluster.
fn to_commit(source: Offsets, here: &Offsets, ends: &BTreeMap<TopicPartition, Offset>) -> Offsets {
    let commits = source.into_iter().filter_map(|(at, committed)| {
        let offset = committed.offset.min(*ends.get(&at)?);
        let is_higher = here.get(&at).is_none_or(|own| own.offset < offset);
        is_higher.then_some((at, CommittedOffset { offset, leader_epoch: None, ..committed }))
    });
    commits.collect()
}

/// A topic of `ends` that the group's members read. While they have no stable assignment, the group's
/// committed `offsets` stand in for it.
fn topic_in_use(
    group: &GroupDescription,
    offsets: &Offsets,
    ends: &BTreeMap<TopicPartition, Offset>,
) -> Option<TopicName> {
    let mut assigned = group.members.iter().flat_map(|member| &member.partitions).peekable();
    let is_settled = group.state == "Stable" && assigned.peek().is_some();
    let presumed = offsets.keys().next().filter(|_| !is_settled && !group.members.is_empty());
    assigned.find(|at| ends.contains_key(at)).or(presumed).map(|at| at.topic.clone())
}

#[cfg(test)]
mod tests {
    use klamm_types::{LeaderEpoch, PartitionId};

    use super::*;

    #[test]
    fn an_offset_is_neither_ahead_of_the_copy_nor_lowered() {
        let at = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(0));
        let offsets = |offset: Option<i64>, leader_epoch| -> Offsets {
            let metadata = "stream time".to_owned();
            let committed =
                |it| CommittedOffset { offset: Offset(it), unfinished: None, leader_epoch, metadata };
            offset.map(committed).map(|committed| (at.clone(), committed)).into_iter().collect()
        };
        // The columns are the source's offset, the one here, the copy's end, and the commit.
        let cases = [
            (5, None, Some(9), Some(5)),
            (5, Some(4), Some(9), Some(5)),
            (5, Some(5), Some(9), None),
            (5, Some(7), Some(9), None),
            (12, Some(4), Some(9), Some(9)),
            (12, Some(9), Some(9), None),
            (5, None, None, None),
        ];
        for (source, here, end, expected) in cases {
            let ends = end.map(|end| (at.clone(), Offset(end))).into_iter().collect();
            let commits = to_commit(offsets(Some(source), Some(LeaderEpoch(3))), &offsets(here, None), &ends);
            assert_eq!(commits, offsets(expected, None), "{source} {here:?} {end:?}");
        }
    }
}
