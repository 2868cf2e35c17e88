//! Records planned cutovers. Afterwards the topic name belongs to this cluster, so deleting the topic does not
//! bring back the source's stale records. A forced stop records nothing, since a failover drill ends with a new copy.
//!
//! A cutover is a fact of the mirror's record. It is named after the topic, and holds the source's topic id.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use klamm_client::mirror::MirrorState;
use klamm_client::{Isolation, OffsetSpec};
use klamm_types::{MirrorKey, Offset, TopicName, TopicPartition};

use crate::catalog::{Catalog, Pair};
use crate::mirror::{Mirror, MirrorError};
use crate::record::unless_unsupported;
use crate::repair::RepairError;
use crate::survey::peek;

/// The plan to mirror a topic again after its cutover.
#[derive(Clone, Debug)]
pub struct NewCopy {
    /// The source's log start offsets.
    pub starts: BTreeMap<TopicPartition, Offset>,
    source_cluster: String,
    topic: TopicName,
}

fn fact(topic: &TopicName) -> String {
    format!("{}{topic}", MirrorKey::CUTOVER_FACTS)
}

/// `pairs` must be stopped, so that a stop which gives up leaves no fact behind.
pub(crate) async fn record(
    mirror: &Mirror,
    source_cluster: &str,
    pairs: &[Arc<Pair>],
) -> Result<(), MirrorError> {
    let facts = pairs.iter().map(|pair| (fact(&pair.name), Some(pair.source_id().to_string()))).collect();
    unless_unsupported(mirror.copies().set_facts(source_cluster, &facts).await).map_err(MirrorError::Target)
}

pub(crate) async fn forget(
    mirror: &Mirror,
    source_cluster: &str,
    topics: &[TopicName],
) -> Result<(), MirrorError> {
    let facts = topics.iter().map(|topic| (fact(topic), None)).collect();
    mirror.copies().set_facts(source_cluster, &facts).await.map_err(MirrorError::Target)
}

impl Mirror {
    /// Returns `None` unless the topic has cut over. Fails if this cluster still has a topic of that name.
    pub fn plan_new_copy<'a>(
        &'a self,
        topic: &'a TopicName,
    ) -> LocalBoxFuture<'a, Result<Option<NewCopy>, RepairError>> {
        Box::pin(async move {
            let catalog = Catalog::read(self).await?;
            let Some(retired) = catalog.retired.get(topic) else {
                let is_stopped =
                    catalog.find(topic).is_some_and(|pair| pair.state() == Some(MirrorState::Stopped));
                return if is_stopped { Err(RepairError::Stopped(topic.clone())) } else { Ok(None) };
            };
            if retired.exists_here {
                return Err(RepairError::Stopped(topic.clone()));
            }
            let source = self.source.cluster();
            let starts = peek::offsets(
                source,
                &retired.source_partitions,
                OffsetSpec::Earliest,
                Isolation::ReadUncommitted,
            );
            let starts = starts.await.into_iter().map(|(at, start)| Ok((at, start?)));
            let starts = starts.collect::<Result<_, _>>().map_err(MirrorError::Source)?;
            Ok(Some(NewCopy { starts, source_cluster: catalog.source_cluster, topic: topic.clone() }))
        })
    }

    /// A copier creates the copy in its next round.
    pub fn request_new_copy<'a>(&'a self, plan: &'a NewCopy) -> LocalBoxFuture<'a, Result<(), MirrorError>> {
        Box::pin(forget(self, &plan.source_cluster, std::slice::from_ref(&plan.topic)))
    }
}
