//! Classifies partitions by what is wrong with them.

use klamm_client::{PartitionView, TopicView};
use klamm_types::BrokerId;

use crate::state::snapshot::Topics;

/// The worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PartitionState {
    Offline,
    BelowMinimum,
    UnderReplicated,
    NotPreferred,
    InSync,
}

impl PartitionState {
    pub(crate) const ALL: [Self; 5] =
        [Self::Offline, Self::BelowMinimum, Self::UnderReplicated, Self::NotPreferred, Self::InSync];

    /// `minimum` is the topic's `min.insync.replicas`, if it is known.
    pub(crate) fn of(partition: &PartitionView, minimum: Option<usize>) -> Self {
        let in_sync = partition.in_sync_replicas.len();
        if partition.leader.is_none() {
            Self::Offline
        } else if in_sync < partition.replicas.len() {
            if minimum.is_some_and(|minimum| in_sync < minimum) {
                Self::BelowMinimum
            } else {
                Self::UnderReplicated
            }
        } else if partition.leader.as_ref() != partition.replicas.first() {
            Self::NotPreferred
        } else {
            Self::InSync
        }
    }

    /// Its name in an address.
    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinimum => "under-min-isr",
            Self::UnderReplicated => "under-replicated",
            Self::NotPreferred => "not-preferred",
            Self::InSync => "in-sync",
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::BelowMinimum => "below min.insync.replicas",
            Self::UnderReplicated => "under-replicated",
            Self::NotPreferred => "not led by the preferred replica",
            Self::InSync => "in sync",
        }
    }

    /// The CSS class of its badge.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Offline | Self::BelowMinimum => "bad",
            Self::UnderReplicated => "warn",
            Self::NotPreferred => "",
            Self::InSync => "good",
        }
    }
}

/// A partition of the cluster.
pub(crate) struct Partition<'a> {
    pub(crate) topic: &'a TopicView,
    pub(crate) view: &'a PartitionView,
    pub(crate) state: PartitionState,
}

/// All partitions, by topic and number.
pub(crate) fn partitions(topics: &Topics) -> impl Iterator<Item = Partition<'_>> {
    topics.all.iter().flat_map(|topic| {
        let minimum = topics.minimums.get(&topic.name).copied();
        topic.partitions.iter().map(move |view| Partition {
            topic,
            view,
            state: PartitionState::of(view, minimum),
        })
    })
}

pub(crate) fn broker_list(ids: &[BrokerId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
