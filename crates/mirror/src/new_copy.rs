//! `mirror restart` for a topic that was deleted after its cutover.

use std::collections::BTreeMap;

use futures_util::future::LocalBoxFuture;
use klamm_client::mirror::MirrorState;
use klamm_client::{Isolation, OffsetSpec};
use klamm_types::{Offset, TopicName, TopicPartition};

use crate::catalog::Catalog;
use crate::cutover;
use crate::mirror::{Mirror, MirrorError};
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
        Box::pin(cutover::forget(self, &plan.source_cluster, std::slice::from_ref(&plan.topic)))
    }
}
