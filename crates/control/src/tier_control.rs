//! The controller's decisions about tiered storage: it commits uploads, and checks the settings that turn
//! tiering on and off.
//!
//! A partition's *tier pointer* names its newest segment in the object store and the range of offsets stored
//! there. An upload counts only once its pointer is in the metadata log. Only the current leader can commit a
//! pointer, and only as the successor of the current one, so the object store needs no fencing of its own.
//!
//! A pointer with `is_copy` describes a mere backup, whose records the replicas keep too.

use std::collections::BTreeMap;

use klamm_metadata::{
    ConfigResource, MetadataImage, MetadataRecord, REMOTE_STORAGE_ENABLE, is_always_copied, is_tiered,
};
use klamm_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionId, TierPointer, TopicId, TopicName,
};

use crate::decision::draft::Draft;
use crate::{AlterPartitionError, ConfigValueError, ControlResult, HasErrorCode};

const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const CLEANUP_POLICY: &str = "cleanup.policy";

/// A broker's request to commit what it has changed in the object store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommitTiersRequest {
    pub broker: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// The proposals are decided in order, and each is accepted or rejected independently.
    pub proposals: Vec<TierProposal>,
    /// Deleted topics that have no objects left.
    pub cleared_topics: Vec<TopicId>,
}

/// A leader's proposal for the next pointer of its partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TierProposal {
    pub topic: TopicId,
    pub partition: PartitionId,
    pub leader_epoch: LeaderEpoch,
    pub pointer: TierPointer,
    /// The offset at which the upload began, if the pointer names a new segment.
    pub uploaded_from: Option<Offset>,
}

/// Why a proposal is rejected, in the order of the checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TierError {
    #[error("the partition does not exist")]
    UnknownPartition,
    #[error("broker {broker} does not lead the partition in epoch {epoch}")]
    Fenced { broker: BrokerId, epoch: LeaderEpoch },
    #[error("pointer {found} does not follow pointer {current}")]
    Sequence { found: u64, current: u64 },
    #[error("tiering is off for the topic")]
    Off,
    #[error("the upload begins at offset {from}, and the store has the records up to {end}")]
    NotAdjacent { from: Offset, end: Offset },
    #[error("the pointer is invalid: {0}")]
    Invalid(&'static str),
}

impl HasErrorCode for TierError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::Fenced { .. } => ErrorCode::FencedLeaderEpoch,
            Self::Sequence { .. } | Self::Off => ErrorCode::InvalidUpdateVersion,
            Self::NotAdjacent { .. } | Self::Invalid(_) => ErrorCode::InvalidRequest,
        }
    }
}

/// Decisions about tier pointers, on one image.
#[derive(Clone, Copy, Debug)]
pub struct TierControl<'a> {
    image: &'a MetadataImage,
}

impl<'a> TierControl<'a> {
    pub const fn new(image: &'a MetadataImage) -> Self {
        Self { image }
    }

    /// Commits pointers and removes pending sweeps. A proposal of the current pointer is accepted without a
    /// record, so a request can be repeated.
    pub fn commit(
        &self,
        request: &CommitTiersRequest,
    ) -> Result<ControlResult<Vec<Result<(), TierError>>>, AlterPartitionError> {
        let &CommitTiersRequest { broker, broker_epoch: epoch, .. } = request;
        if self.image.cluster.broker(broker).is_none_or(|known| known.epoch != epoch) {
            return Err(AlterPartitionError::StaleBrokerEpoch { broker, epoch });
        }
        let mut draft = Draft::new(self.image);
        let mut outcomes = Vec::with_capacity(request.proposals.len());
        for proposal in &request.proposals {
            let &TierProposal { topic, partition, pointer, .. } = proposal;
            if draft.image().tiers.pointer(topic, partition) == Some(&pointer) {
                outcomes.push(Ok(()));
                continue;
            }
            let outcome = check(draft.image(), broker, proposal);
            if outcome.is_ok() {
                draft.push(MetadataRecord::PartitionTiered { topic, partition, pointer });
            }
            outcomes.push(outcome);
        }
        for &topic in &request.cleared_topics {
            if draft.image().tiers.has_pending_sweep(topic) {
                draft.push(MetadataRecord::PendingSweep { topic, exists: false });
            }
        }
        Ok(ControlResult::stepwise(draft.records, outcomes))
    }
}

fn check(image: &MetadataImage, broker: BrokerId, proposal: &TierProposal) -> Result<(), TierError> {
    let &TierProposal { topic, partition, leader_epoch, pointer, .. } = proposal;
    let known = image.topics.topic(topic).ok_or(TierError::UnknownPartition)?;
    let registration = known.partition(partition).ok_or(TierError::UnknownPartition)?;
    if registration.leader != Some(broker) || registration.leader_epoch != leader_epoch {
        return Err(TierError::Fenced { broker, epoch: leader_epoch });
    }
    let current = image.tiers.pointer(topic, partition);
    let is_first = current.is_none();
    let current = current.unwrap_or(&TierPointer::EMPTY);
    if current.sequence.checked_add(1) != Some(pointer.sequence) {
        return Err(TierError::Sequence { found: pointer.sequence, current: current.sequence });
    }
    let is_on =
        if is_always_copied(image, &known.name) { pointer.is_copy } else { is_tiered(image, &known.name) };
    if !is_on && (is_first || proposal.uploaded_from.is_some()) {
        return Err(TierError::Off);
    }
    // The topic may have become compacted during its first upload.
    let policy = image.configs.value(&ConfigResource::Topic(known.name.clone()), CLEANUP_POLICY);
    if current.is_empty() && !pointer.is_empty() && !pointer.is_copy && policy.is_some_and(is_compacted) {
        return Err(TierError::Off);
    }
    check_succession(current, &pointer)?;
    match proposal.uploaded_from {
        Some(_) if is_first => Err(TierError::Invalid("the first pointer has a segment")),
        Some(from) => check_upload(current, proposal, from),
        None if pointer.is_empty() => Ok(()),
        None => {
            let tail = |pointer: &TierPointer| (pointer.newest, pointer.end, pointer.last_epoch);
            require(tail(&pointer) == tail(current), "its end changes without an upload")
        }
    }
}

/// Checks the rules that hold between any pointer and its successor.
fn check_succession(current: &TierPointer, next: &TierPointer) -> Result<(), TierError> {
    require(next.is_valid(), "its offsets do not fit each other")?;
    let drops_copy = current.is_copy && next.is_empty();
    require(next.start >= current.start && (next.end >= current.end || drops_copy), "an offset falls")?;
    require(next.discarded_end == current.discarded_end, "only turning tiering off discards records")?;
    // A copy must not turn into tiered records or back: replicas delete tiered records locally, and a copy
    // may hold records that the replicas have since compacted away.
    require(
        next.is_copy == current.is_copy || current.is_empty() || next.is_empty(),
        "its records change their kind",
    )
}

/// Checks that the new segment, which begins at `from`, belongs to this proposal and leaves no gap.
fn check_upload(current: &TierPointer, proposal: &TierProposal, from: Offset) -> Result<(), TierError> {
    let pointer = &proposal.pointer;
    let name = pointer.newest.map(|segment| (segment.name.sequence, segment.name.leader_epoch));
    require(name == Some((pointer.sequence, proposal.leader_epoch)), "its segment is of another upload")?;
    require(from < pointer.end, "its segment is empty")?;
    let continues = from == current.end;
    let may_overlap = current.is_copy && pointer.is_copy;
    let begins_anew = from == pointer.start && (from > current.end || may_overlap);
    if continues || begins_anew { Ok(()) } else { Err(TierError::NotAdjacent { from, end: current.end }) }
}

fn is_compacted(policy: &str) -> bool {
    policy.split(',').any(|policy| policy.trim() == "compact")
}

fn require(holds: bool, otherwise: &'static str) -> Result<(), TierError> {
    if holds { Ok(()) } else { Err(TierError::Invalid(otherwise)) }
}

/// Checks those rules for a topic's new `settings` that depend on the image.
pub(crate) fn check_settings(
    image: &MetadataImage,
    topic: &TopicName,
    settings: &BTreeMap<String, String>,
) -> Result<(), ConfigValueError> {
    let value = |key: &str| settings.get(key).map_or("", |value| value.trim());
    let is_true = |key: &str| value(key).eq_ignore_ascii_case("true");
    let refuse = |key: &str, value: &str, allowed: String| {
        Err(ConfigValueError::BadValue { key: key.to_owned(), value: value.to_owned(), allowed })
    };
    if !is_true(REMOTE_STORAGE_ENABLE) {
        if is_tiered(image, topic) && !is_true(DELETE_ON_DISABLE) {
            let allowed = format!(
                "turning it off deletes the remote records, so set {DELETE_ON_DISABLE}=true too; to keep them and \
                 stop uploads, set remote.log.copy.disable=true"
            );
            return refuse(REMOTE_STORAGE_ENABLE, "false", allowed);
        }
        return Ok(());
    }
    let has_tiered_records =
        |id| image.tiers.of_topic(id).any(|(_, known)| !known.is_empty() && !known.is_copy);
    if is_compacted(value(CLEANUP_POLICY))
        && image.topics.topic_by_name(topic).is_some_and(|known| has_tiered_records(known.id))
    {
        let allowed = "the topic has records in remote storage, which cannot be compacted".to_owned();
        return refuse(CLEANUP_POLICY, value(CLEANUP_POLICY), allowed);
    }
    Ok(())
}

/// Empties the pointers of a topic that is tiered in `before` and no longer in `draft`. The new pointers have
/// a higher sequence, which fences uploads that are under way, even if tiering is turned on again at once. A
/// topic that is backed up whatever its settings say, such as `__consumer_offsets`, starts a new copy.
pub(crate) fn empty_if_turned_off(draft: &mut Draft, before: &MetadataImage, topic: &TopicName) {
    if !is_tiered(before, topic) || is_tiered(draft.image(), topic) {
        return;
    }
    let Some(topic) = before.topics.topic_by_name(topic).map(|known| known.id) else { return };
    for (partition, pointer) in before.tiers.of_topic(topic) {
        let discarded_end = pointer.discarded_end.max(pointer.end);
        let pointer = TierPointer { discarded_end, ..pointer.emptied_at(pointer.start) };
        draft.push(MetadataRecord::PartitionTiered { topic, partition, pointer });
    }
}
