//! What the group coordinator knows about the client that has sent a request. The handlers of `kafka-api`
//! fill in a [`Caller`].

use std::sync::Arc;

/// The client that sends a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Caller {
    /// The version of the request, since some responses differ by version.
    pub version: i16,
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as `/10.0.0.1`.
    pub client_host: String,
    pub visible_topics: VisibleTopics,
    /// Whether the client may keep its positions when it is fenced. Only an empty assignment makes it drop them.
    pub keeps_positions: bool,
    /// Whether the client may commit a position from before it was fenced, until it has fetched its offsets.
    pub rejoins_in_background: bool,
    /// Whether the client may commit leader epoch 0 for a record of any epoch.
    pub commits_epoch_zero: bool,
}

type TopicPredicate = dyn Fn(&str) -> bool + Send + Sync;

/// The topics that a client may describe; by default all. Regular expressions match no others.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("{}", if _0.is_some() { "Some" } else { "All" })]
pub struct VisibleTopics(Option<Arc<TopicPredicate>>);

impl VisibleTopics {
    /// `is_visible` must be a pure function of the name.
    pub fn only(is_visible: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(is_visible)))
    }

    pub(super) fn contains(&self, topic: &str) -> bool {
        self.0.as_ref().is_none_or(|is_visible| is_visible(topic))
    }
}

impl PartialEq for VisibleTopics {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }
}

impl Eq for VisibleTopics {}

/// The sender of an OffsetCommit or TxnOffsetCommit, by the fields of the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Committer<'a> {
    pub(super) version: i16,
    /// The member id, or an empty string.
    pub(super) member: &'a str,
    pub(super) instance: Option<&'a str>,
    /// The generation or member epoch; -1 if the client is not a member.
    pub(super) epoch: i32,
    pub(super) transactional: bool,
}

impl Committer<'_> {
    /// Whether the client knows STALE_MEMBER_EPOCH and GROUP_ID_NOT_FOUND: from OffsetCommit 9 (KIP-848) and
    /// TxnOffsetCommit 6 (KIP-1319) on. Older versions get ILLEGAL_GENERATION for both.
    pub(super) fn knows_group_errors(&self) -> bool {
        self.version >= if self.transactional { 6 } else { 9 }
    }
}
