//! Compares and copies the committed offsets of groups, and the start offsets of share groups. Records keep
//! their offsets in a mirror, so a group can continue here where it stopped at the source.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use klamm_client::shell::word;
use klamm_client::{
    ApiError, ClientError, CommittedOffset, GroupDescription, GroupSummary, Operation, SecurityAdmin,
    ShareGroup,
};
use klamm_protocol::ErrorCode;
use klamm_types::{Offset, TopicName, TopicPartition};

use super::history::{digest, short};
use super::position::{Known, Offsets, Position, Verdict};
use super::queue::Finished;
use super::round::{Ends, Mode, Round, is_stopped};
use crate::item::{ALL, Item, ItemState, with_fix};
use crate::mirror::{Mirror, MirrorError};
use crate::survey::peek;

const KIND: &str = "group";
const GROUPS_AT_ONCE: usize = 16;
const EXCLUDE: &str = "add the group to groups.exclude";

/// The digests of the offsets that the last round has found equal, by their key in the history. Those of a
/// group with members at the source change too often to be stored.
pub(super) type Recent = BTreeMap<String, String>;

/// A group's offsets for one partition in both clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffset {
    pub group: String,
    pub partition: TopicPartition,
    pub offset: Option<Offset>,
    pub source_offset: Offset,
    /// Whether the group has members in this cluster.
    pub has_members: bool,
    /// Whether the offset belongs to this cluster, and so is not copied.
    pub has_moved: bool,
}

/// Why a group's offsets at the source are not final.
#[derive(Clone, Debug)]
pub(crate) enum InUse {
    Reads(TopicName),
    OpenTransaction,
}

#[derive(Debug, Default)]
pub(crate) struct Found {
    pub(crate) items: Vec<Item>,
    pub(crate) offsets: Vec<GroupOffset>,
    /// Only a stop looks for these.
    pub(crate) in_use: Vec<(String, InUse)>,
}

struct Group<'a> {
    round: &'a Round<'a>,
    recent: &'a Recent,
    summary: GroupSummary,
    has_members_here: bool,
    is_at_source: bool,
    positions: BTreeMap<TopicName, Position>,
    /// The offsets in mirrored partitions for which the source has none.
    only_here: Offsets,
    finished: BTreeMap<TopicPartition, Finished>,
    refusal: Option<String>,
    in_use: Option<InUse>,
}

pub(super) async fn compare(round: &Round<'_>, recent: &mut Recent) -> Found {
    let mut found = Found::default();
    let selection = &round.mirror.selection;
    if !selection.has_groups() {
        return found;
    }
    let (summaries, mut here) = match list(round.mirror, &mut found.items).await {
        Ok(lists) => lists,
        Err(error) => {
            found.items.push(Item::unreadable(KIND, ALL, &error, "an empty groups.include leaves them out"));
            return found;
        }
    };
    if found.items.is_empty() {
        forget_others(round, &summaries);
    }
    let earlier = std::mem::take(recent);
    let active: BTreeSet<String> =
        here.iter().filter(|it| has_members(it)).map(|it| it.group.clone()).collect();
    // A copier has nothing to do for a group that only this cluster has.
    here.retain(|own| {
        !matches!(round.mode, Mode::Copy(_))
            && summaries.binary_search_by(|it| it.group.cmp(&own.group)).is_err()
    });
    let all = summaries.into_iter().map(|it| (it, true)).chain(here.into_iter().map(|it| (it, false)));
    let selected = all.filter(|(summary, _)| selection.has_group(&summary.group));
    let groups = selected.map(|(summary, is_at_source)| Group {
        round,
        recent: &earlier,
        has_members_here: active.contains(&summary.group),
        refusal: round.history.refusal(KIND, &digest(&summary.group)),
        summary,
        is_at_source,
        positions: BTreeMap::new(),
        only_here: Offsets::new(),
        finished: BTreeMap::new(),
        in_use: None,
    });
    let visits = stream::iter(groups).map(|mut group| async move {
        let result = Box::pin(group.visit()).await;
        (group, result)
    });
    let mut visits = visits.buffered(GROUPS_AT_ONCE);
    while let Some((group, result)) = visits.next().await {
        let name = &group.summary.group;
        match result {
            Ok(()) => group.report(&mut found, recent),
            Err(MirrorError::Source(ClientError::Api(ApiError {
                code: ErrorCode::UnstableOffsetCommit,
                ..
            }))) => {
                found.in_use.push((name.clone(), InUse::OpenTransaction));
            }
            Err(error) => {
                let fix = format!(
                    "the mirror's user needs Describe on it at the source and Read here, or {EXCLUDE}"
                );
                found.items.push(Item::unreadable(KIND, name, &error, &fix));
            }
        }
    }
    found
}

/// Returns the groups of the source and of this cluster, by ascending name.
async fn list(
    mirror: &Mirror,
    items: &mut Vec<Item>,
) -> Result<(Vec<GroupSummary>, Vec<GroupSummary>), MirrorError> {
    // Without this right a broker leaves out the groups that the user may not describe, and reports no error.
    if !may_describe_source(mirror).await.map_err(MirrorError::Source)? {
        let reason = "the source may hide groups, which would skip or repeat records here; allow the mirror's \
                      user Describe on the cluster there";
        items.push(Item { is_problem: true, ..Item::new(KIND, ALL, ItemState::Unknown).because(reason) });
    }
    let source = mirror.source.list_groups().await.map_err(MirrorError::Source)?;
    let here = mirror.target.list_groups().await.map_err(MirrorError::Target)?;
    Ok((source, here))
}

/// A source without DescribeCluster is asked for its ACLs, which need the same permission.
async fn may_describe_source(mirror: &Mirror) -> Result<bool, ClientError> {
    let source = SecurityAdmin::new(&mirror.source);
    match source.may(Operation::Describe).await {
        Err(ClientError::Unsupported { .. }) => match source.list_acls().await {
            Ok(_) | Err(ClientError::Api(ApiError { code: ErrorCode::SecurityDisabled, .. })) => Ok(true),
            Err(error) if error.is_denied() => Ok(false),
            Err(error) => Err(error),
        },
        result => result,
    }
}

/// Forgets the groups that the source has deleted, unless they have moved.
fn forget_others(round: &Round<'_>, summaries: &[GroupSummary]) {
    let names: BTreeSet<String> = summaries.iter().map(|it| short(&it.group)).collect();
    let copies: BTreeSet<String> = round.copies.values().map(|copy| copy.id.to_string()).collect();
    round.history.retain("offsets/", |key, value| {
        let (copy, group) = key.split_once('/').unwrap_or_default();
        names.contains(group) || (Known::parse(value).has_moved && copies.contains(copy))
    });
    let ids: BTreeSet<String> = summaries.iter().map(|it| digest(&it.group)).collect();
    round.history.retain(&format!("refused/{KIND}/"), |id, _| ids.contains(id));
}

fn has_members(summary: &GroupSummary) -> bool {
    !matches!(summary.state.as_str(), "Empty" | "Dead")
}

impl Group<'_> {
    fn is_share(&self) -> bool {
        self.summary.kind == ShareGroup::KIND
    }

    /// The key has the copy's id, so that a topic that is copied anew gets the source's offsets again.
    fn key(&self, topic: &TopicName) -> Option<String> {
        Some(format!("offsets/{}/{}", self.round.copies.get(topic)?.id, short(&self.summary.group)))
    }

    fn is_stopped(&self, topic: &TopicName) -> bool {
        self.round.copies.get(topic).is_some_and(is_stopped)
    }

    fn judge(&self, topic: &TopicName, position: &Position) -> (Verdict, Known) {
        let key = self.key(topic).unwrap_or_default();
        let mut known = Known::parse(&self.round.history.get(&key).unwrap_or_default());
        if self.is_stopped(topic) {
            return position.judge_stopped(known);
        }
        known.copied = known.copied.or_else(|| self.recent.get(&key).cloned());
        position.judge(&known)
    }

    async fn visit(&mut self) -> Result<(), MirrorError> {
        let round = self.round;
        // The members are read first, so that the offsets include the last commit of one that leaves in
        // between.
        let mut description = None;
        if matches!(round.mode, Mode::Stop { .. }) && self.is_at_source && has_members(&self.summary) {
            let described = GroupDescription::of_any_kind(&round.mirror.source, &self.summary.group).await;
            description = or_default_if_gone(described.map(Some)).map_err(MirrorError::Source)?;
        }
        self.read().await?;
        let Some(ends) = round.mode.ends() else { return Ok(()) };
        self.in_use = description.and_then(|it| self.topic_in_use(&it, ends)).map(InUse::Reads);
        // The commit may have replaced a later one of another copier, which would look like a reset here.
        if self.commit(ends).await? && !has_members(&self.summary) {
            let here = self.positions.values().flat_map(|position| position.here.clone()).collect();
            let source = self.source_offsets().await?;
            self.set_positions(source, here);
            self.commit(ends).await?;
        }
        if matches!(round.mode, Mode::Stop { .. }) && self.in_use.is_none() {
            Box::pin(self.skip_finished(ends)).await.map_err(MirrorError::Target)?;
        }
        Ok(())
    }

    async fn read(&mut self) -> Result<(), MirrorError> {
        let source = if self.is_at_source { self.source_offsets().await? } else { Offsets::new() };
        if source.is_empty() && matches!(self.round.mode, Mode::Copy(_)) {
            return Ok(());
        }
        let GroupSummary { group, kind, .. } = &self.summary;
        let here = CommittedOffset::of_group(&self.round.mirror.target, group, kind).await;
        let mut here = match or_default_if_gone(here) {
            Err(error) if source.is_empty() && error.is_denied() => Offsets::new(),
            here => here.map_err(MirrorError::Target)?,
        };
        // A copier may have committed a later offset between the two requests.
        let is_ahead = source.iter().any(|(at, it)| here.get(at).is_some_and(|own| own.offset > it.offset));
        let source = if is_ahead { self.source_offsets().await? } else { source };
        let round = self.round;
        self.only_here.clone_from(&here);
        self.only_here.retain(|at, _| {
            !source.contains_key(at) && round.pair(&at.topic).is_some_and(|pair| pair.is_live())
        });
        if self.is_share() {
            Box::pin(self.find_finished(&source, &mut here)).await?;
        }
        self.set_positions(source, here);
        Ok(())
    }

    /// A start offset that has only passed finished records counts as the source's, and is set to that in `here`.
    async fn find_finished(&mut self, source: &Offsets, here: &mut Offsets) -> Result<(), MirrorError> {
        let mut partitions: Vec<_> = source.keys().cloned().collect();
        partitions.retain(|at| !self.is_stopped(&at.topic));
        for (at, end) in peek::ends(self.round.mirror.source.cluster(), &partitions).await {
            let end = end.map_err(MirrorError::Source)?;
            let own = here.get(&at).map(|own| own.offset);
            let Some(finished) = source.get(&at).and_then(|it| Finished::new(it, end, own)) else { continue };
            if let Some(own) = here.get_mut(&at) {
                own.offset = own.offset.min(finished.start);
            }
            self.finished.insert(at, finished);
        }
        Ok(())
    }

    /// Lets a queue that is worked off at the source start at the end of the copy.
    async fn skip_finished(&mut self, ends: &Ends) -> Result<(), ClientError> {
        let mut starts = Ends::new();
        for (at, finished) in &self.finished {
            let is_copied =
                self.positions.get(&at.topic).is_some_and(|it| self.judge(&at.topic, it).0 == Verdict::Equal);
            let end = ends.get(at).copied().filter(|end| is_copied && finished.may_skip_to(*end));
            starts.extend(end.map(|end| (at.clone(), end)));
        }
        if starts.is_empty() {
            return Ok(());
        }
        let GroupSummary { group, kind, .. } = &self.summary;
        let results = CommittedOffset::reset(&self.round.mirror.target, group, kind, &starts).await?;
        for (at, result) in results {
            result?;
            if let Some((finished, start)) = self.finished.get_mut(&at).zip(starts.get(&at)) {
                finished.here = *start;
            }
        }
        Ok(())
    }

    fn repeated(&self) -> Option<Item> {
        let count: u64 = self.finished.values().map(|finished| finished.repeated()).sum();
        (count > 0 && !self.has_members_here && !has_members(&self.summary)).then(|| {
            Item::new(KIND, &self.summary.group, ItemState::Differs).because(format!(
                "up to {count} records that it has finished at the source come again here, unless its lag \
                 there is 0 at the stop"
            ))
        })
    }

    async fn source_offsets(&self) -> Result<Offsets, MirrorError> {
        let GroupSummary { group, kind, .. } = &self.summary;
        let source = &self.round.mirror.source;
        let offsets = if matches!(self.round.mode, Mode::Stop { .. }) && !self.is_share() {
            CommittedOffset::stable(source, group).await
        } else {
            CommittedOffset::of_group(source, group, kind).await
        };
        let mut offsets = or_default_if_gone(offsets).map_err(MirrorError::Source)?;
        offsets.retain(|at, _| self.round.pair(&at.topic).is_some());
        Ok(offsets)
    }

    fn set_positions(&mut self, source: Offsets, here: Offsets) {
        let empty = Position {
            has_members_at_source: has_members(&self.summary),
            has_members_here: self.has_members_here,
            ..Position::default()
        };
        self.positions.clear();
        for (at, committed) in source {
            self.positions
                .entry(at.topic.clone())
                .or_insert_with(|| empty.clone())
                .source
                .insert(at, committed);
        }
        self.add_here(here);
    }

    fn add_here(&mut self, offsets: Offsets) {
        for (at, committed) in offsets {
            if let Some(position) = self.positions.get_mut(&at.topic) {
                position.here.insert(at, committed);
            }
        }
    }

    /// Returns whether it has changed an offset.
    async fn commit(&mut self, ends: &Ends) -> Result<bool, MirrorError> {
        let mut commits = Offsets::new();
        for (topic, position) in &self.positions {
            let (verdict, _) = self.judge(topic, position);
            let due = position.commits(ends, verdict == Verdict::Rewound);
            if matches!(verdict, Verdict::Behind | Verdict::Rewound | Verdict::Ahead) && !due.is_empty() {
                commits.extend(due);
                // What was known is about other offsets than those that the group is about to have.
                self.key(topic).into_iter().for_each(|key| self.round.history.set(key, None));
            }
        }
        if commits.is_empty() {
            return Ok(false);
        }
        let GroupSummary { group, kind, .. } = &self.summary;
        let target = &self.round.mirror.target;
        let results = if self.is_share() {
            let starts = commits.iter().map(|(at, committed)| (at.clone(), committed.offset)).collect();
            CommittedOffset::reset(target, group, kind, &starts).await
        } else {
            CommittedOffset::commit(target, group, &commits).await
        };
        let result = results.and_then(|results| results.into_iter().try_for_each(|(_, result)| Ok(result?)));
        self.refusal = match result {
            Ok(()) => None,
            Err(error) if error.is_retryable() => return Err(MirrorError::Target(error)),
            Err(error) => Some(MirrorError::Target(error).to_string()),
        };
        self.round.history.set_refusal(KIND, &digest(group), self.refusal.as_deref());
        if self.refusal.is_none() {
            self.add_here(commits);
        }
        Ok(self.refusal.is_none())
    }

    /// A topic of `ends` that the group's members read. While they have no stable assignment, the group's
    /// committed offsets stand in for it.
    fn topic_in_use(&self, group: &GroupDescription, ends: &Ends) -> Option<TopicName> {
        let mut assigned = group.members.iter().flat_map(|member| &member.partitions).peekable();
        let is_settled = group.state == "Stable" && assigned.peek().is_some();
        let presumed = self.positions.keys().next().filter(|_| !is_settled && !group.members.is_empty());
        assigned.find(|at| ends.contains_key(at)).map(|at| &at.topic).or(presumed).cloned()
    }

    fn report(&self, found: &mut Found, recent: &mut Recent) {
        let group = &self.summary.group;
        found.in_use.extend(self.in_use.clone().map(|how| (group.clone(), how)));
        let mut items = Vec::new();
        for (topic, position) in &self.positions {
            let (verdict, known) = self.judge(topic, position);
            if let Some(key) = self.key(topic) {
                let is_lasting = known.has_moved || !position.has_members_at_source;
                recent.extend(known.copied.clone().filter(|_| !is_lasting).map(|it| (key.clone(), it)));
                self.round.history.set(key, known.text().filter(|_| is_lasting));
            }
            for (at, source_offset, offset) in position.rows() {
                let next = offset.filter(|_| known.has_moved).unwrap_or(source_offset);
                let next = self.finished.get(at).filter(|_| !known.has_moved).map_or(next, |it| it.here);
                found.items.extend(self.needed_gap(at, next));
                found.offsets.push(GroupOffset {
                    group: group.clone(),
                    partition: at.clone(),
                    offset,
                    source_offset,
                    has_members: self.has_members_here,
                    has_moved: known.has_moved,
                });
            }
            items.push((verdict, self.item(topic, position, verdict)));
        }
        found.items.extend(self.only_here.iter().filter_map(|(at, it)| self.needed_gap(at, it.offset)));
        items.extend(self.repeated().or_else(|| self.left_over()).map(|item| (Verdict::Rewound, item)));
        let rank = |(verdict, item): &(Verdict, Item)| (item.is_problem, *verdict, item.reason.is_some());
        found.items.extend(items.into_iter().max_by_key(rank).map(|(_, item)| item));
    }

    /// Names an offset that the source has deleted, or that a trial has left here. It is not deleted, since the
    /// source also lets the offsets expire of a group that has moved and waits.
    fn left_over(&self) -> Option<Item> {
        let has_moved = |topic: &TopicName| {
            self.key(topic)
                .and_then(|key| self.round.history.get(&key))
                .is_some_and(|it| Known::parse(&it).has_moved)
        };
        let (at, committed) =
            self.only_here.iter().find(|(at, _)| !self.has_members_here && !has_moved(&at.topic))?;
        Some(Item::new(KIND, &self.summary.group, ItemState::Differs).because(format!(
            "for {at} it has offset {} here and none at the source; if it should start over, run \
             `klamm group delete-offsets {} --topic {}` here",
            committed.offset,
            word(&self.summary.group),
            at.topic
        )))
    }

    /// Names the gaps of the copy that the group, which reads `next` next, has not passed.
    fn needed_gap(&self, at: &TopicPartition, next: Offset) -> Option<Item> {
        let gaps = &self.round.pair(&at.topic)?.record(at.partition).gaps;
        let needed: Vec<_> = gaps.iter().filter(|gap| next < gap.end).map(ToString::to_string).collect();
        (!needed.is_empty()).then(|| {
            let group = &self.summary.group;
            let reason =
                format!("group {group} is at offset {next}, and the copy lacks {}", needed.join(", "));
            Item::new("gap", at, ItemState::Differs).because(reason)
        })
    }

    fn item(&self, topic: &TopicName, position: &Position, verdict: Verdict) -> Item {
        let item = |state| Item::new(KIND, &self.summary.group, state);
        let differing = position.rows().filter(|(_, source, here)| *here != Some(*source));
        let Some((at, source, here)) = differing.max_by_key(|(_, source, here)| *here > Some(*source)) else {
            return item(if verdict == Verdict::Moved { ItemState::Moved } else { ItemState::Copied });
        };
        let here = here.map_or_else(|| "no offset".to_owned(), |offset| format!("offset {offset}"));
        let offsets = format!("for {at} it has {here} here and {source} at the source");
        let name = word(&self.summary.group);
        let again = format!("`klamm group delete-offsets {name} --topic {topic}` here has them copied again");
        match (verdict, &self.refusal) {
            (Verdict::Moved, _) if self.has_members_here || self.is_stopped(topic) => item(ItemState::Moved),
            (Verdict::Moved, _) => {
                item(ItemState::Moved).because(format!("{offsets}; if that was a trial, {again}"))
            }
            (Verdict::Forgotten, _) if self.round.is_sent_back(topic) => item(ItemState::Moved),
            (Verdict::Forgotten, _) => item(ItemState::Failed).because(format!(
                "it has read on at the source after the stop, and {offsets}; stop it there and set its \
                 offsets here with `klamm group reset-offsets`, or {EXCLUDE}"
            )),
            (Verdict::Conflict, _) => item(ItemState::Failed).because(format!(
                "it is used in both clusters, and {offsets}; to keep the offsets here, {EXCLUDE}; otherwise \
                 stop its members here, and {again}"
            )),
            (Verdict::Occupied, _) => item(ItemState::Failed).because(format!(
                "it has members here, and {offsets}; stop them until the offsets are copied, or {EXCLUDE}"
            )),
            (_, Some(refusal)) => {
                item(ItemState::Failed).because(with_fix(refusal, &format!("correct that, or {EXCLUDE}")))
            }
            (Verdict::Ahead, None) => item(ItemState::Failed).because(format!(
                "it is ahead of the source, and would skip records: {offsets}; if it has moved here, \
                 {EXCLUDE}; otherwise {again}"
            )),
            (Verdict::Equal | Verdict::Behind | Verdict::Rewound, None) => item(ItemState::Pending),
        }
    }
}

fn or_default_if_gone<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    match result {
        Err(ClientError::Api(ApiError { code: ErrorCode::GroupIdNotFound, .. })) => Ok(T::default()),
        result => result,
    }
}
