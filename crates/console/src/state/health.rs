//! Lists partitions with their states, and finds the lag of replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_client::status::PartitionState;
use klamm_client::{Admin, PartitionDescription, PartitionView, TopicDescription, TopicView};
use klamm_types::BrokerId;

use crate::failure::Failure;
use crate::state::loader::{Pace, SLICE_PARTITIONS};
use crate::state::topic_list::Topics;

/// For each broker, the largest lag in records of its replicas of under-replicated partitions.
pub(crate) type ReplicaLags = BTreeMap<BrokerId, u64>;

/// How pages show the state of a partition.
pub(crate) trait StateText {
    /// Its name in an address.
    fn key(&self) -> &'static str;
    fn label(&self) -> &'static str;
    /// The CSS class of its badge.
    fn class(&self) -> &'static str;
}

impl StateText for PartitionState {
    fn key(&self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::UnderMinIsr => "under-min-isr",
            Self::UnderReplicated => "under-replicated",
            Self::NotPreferred => "not-preferred",
            Self::InSync => "in-sync",
        }
    }

    fn label(&self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::UnderMinIsr => "below min.insync.replicas",
            Self::UnderReplicated => "under-replicated",
            Self::NotPreferred => "not led by the preferred replica",
            Self::InSync => "in sync",
        }
    }

    fn class(&self) -> &'static str {
        match self {
            Self::Offline | Self::UnderMinIsr => "bad",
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

/// All partitions, by topic and number. Those of internal topics come last.
pub(crate) fn partitions(topics: &Topics) -> impl Iterator<Item = Partition<'_>> {
    let of_kind = |is_internal| topics.all.iter().filter(move |topic| topic.is_internal == is_internal);
    of_kind(false).chain(of_kind(true)).flat_map(|topic| {
        let minimum = topics.minimums.get(&topic.name).copied();
        topic.partitions.iter().map(move |view| Partition {
            topic,
            view,
            state: PartitionState::new(view, minimum),
        })
    })
}

pub(crate) fn broker_list(ids: &[BrokerId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// The partition as [`Admin::follower_lags`] takes it.
pub(crate) fn description(partition: &Partition<'_>) -> TopicDescription {
    let Partition { topic, view, .. } = *partition;
    TopicDescription {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions: vec![PartitionDescription {
            view: view.clone(),
            eligible_leader_replicas: None,
            last_known_elr: None,
        }],
    }
}

pub(crate) async fn load_replica_lags(
    admin: Admin,
    topics: Arc<Topics>,
    pace: Pace,
) -> Result<ReplicaLags, Failure> {
    let is_lagging = |state| matches!(state, PartitionState::UnderMinIsr | PartitionState::UnderReplicated);
    let lagging: Vec<_> = partitions(&topics).filter(|one| is_lagging(one.state)).collect();
    let mut largest = ReplicaLags::new();
    for slice in lagging.chunks(SLICE_PARTITIONS) {
        let wanted: Vec<_> = slice.iter().map(description).collect();
        let lags = admin.follower_lags(&wanted).await;
        // Apache Kafka's leaders do not report lags, so further requests would be useless.
        if lags.is_empty() {
            return Ok(ReplicaLags::new());
        }
        for lag in lags.values().flatten() {
            if let Some(records) = lag.records {
                let known = largest.entry(lag.replica).or_default();
                *known = records.max(*known);
            }
        }
        pace.pause_after(slice.len()).await;
    }
    Ok(largest)
}
