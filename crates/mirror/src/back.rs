//! `mirror back`: sends to the source what this cluster has got since the stop, and places the groups there.
//!
//! The source may be Apache Kafka, which lets no client choose offsets or write markers. So only committed
//! records are sent, and their offsets stay the same only if nothing lies between them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use klamm_client::{Isolation, OffsetSpec};
use klamm_types::TopicName;
use tokio::time::{Instant, sleep_until};

use crate::comparison::hides_topics;
use crate::mirror::{Mirror, MirrorError};

mod groups;
mod plan;
mod progress;
mod rights;
mod sender;

pub(crate) use plan::sent_topics;
pub use plan::{BackError, BackPartition};
use sender::Sender;

const PARTITIONS_AT_ONCE: usize = 8;

impl Mirror {
    /// Says what would be sent of the topics `names`, or of all selected ones if it is empty.
    pub fn plan_back<'a>(
        &'a self,
        names: &'a [TopicName],
        warn: &'a dyn Fn(&str),
    ) -> LocalBoxFuture<'a, Result<Vec<BackPartition>, BackError>> {
        Box::pin(async move {
            let found = plan::partitions(self, names).await?;
            Box::pin(rights::check(self, &found, warn)).await?;
            let judged = stream::iter(found).map(|partition| Box::pin(partition.with_offsets_judged(self)));
            judged.buffered(PARTITIONS_AT_ONCE).try_collect().await
        })
    }

    /// Warnings about the topics of this cluster that a plan leaves out.
    pub fn left_out<'a>(
        &'a self,
        planned: &'a [BackPartition],
    ) -> LocalBoxFuture<'a, Result<Vec<String>, MirrorError>> {
        Box::pin(async move {
            let names: BTreeSet<_> = planned.iter().map(|it| it.partition.topic.as_str()).collect();
            let views =
                self.target.list_topics().await.map_err(MirrorError::Target)?.into_iter().map(|it| it.view);
            let others = views.filter(|it| !it.is_internal && !names.contains(it.name.as_str()));
            let others = others.map(|it| it.name).collect::<Vec<_>>().join(", ");
            let mut warnings = Vec::new();
            if !others.is_empty() {
                warnings.push(format!(
                    "these topics are NOT sent; check topics.include and topics.exclude: {others}"
                ));
            }
            if hides_topics(&self.target).await.map_err(MirrorError::Target)? {
                warnings.push(
                    "other topics are unknown and NOT sent: the user may not describe all here".to_owned(),
                );
            }
            Ok(warnings)
        })
    }

    /// Sends the records, and tells `on_sent` of each number of offsets that is done. If the topics have been quiet
    /// for `quiet_period`, it places the groups. Returns notes for the operator.
    pub fn go_back<'a>(
        &'a self,
        planned: &'a [BackPartition],
        quiet_period: Duration,
        on_sent: &'a dyn Fn(u64),
    ) -> LocalBoxFuture<'a, Result<Vec<String>, BackError>> {
        Box::pin(async move {
            let partitions = Box::pin(plan::prepare_source(self, planned)).await?;
            let quiet_at = Instant::now() + quiet_period;
            let sending = stream::iter(partitions).map(|partition| {
                Box::pin(async move {
                    let mut sender = Sender::resume(self, partition).await?;
                    sender.send_records(on_sent).await?;
                    Ok::<_, BackError>(sender)
                })
            });
            let mut senders: Vec<Sender<'_>> =
                sending.buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
            sleep_until(quiet_at).await;
            check_quiet(self, &senders).await?;
            let mut notes = Vec::new();
            for sender in &mut senders {
                Box::pin(sender.send_tombstones()).await?;
                let at = &sender.plan.partition;
                if let count @ 1.. = sender.progress.tombstones {
                    notes.push(format!(
                        "{count} keys that are gone from {at} here have got tombstones at the source"
                    ));
                }
                let was_promised = || planned.iter().any(|it| it.partition == *at && it.shift.is_none());
                if !sender.progress.has_same_offsets() && was_promised() {
                    notes.push(format!(
                        "{at} has other offsets after all, since a log has changed after the plan"
                    ));
                }
            }
            notes.extend(Box::pin(groups::place(self, &senders)).await?);
            check_quiet(self, &senders).await?;
            Ok(notes)
        })
    }
}

async fn check_quiet(mirror: &Mirror, senders: &[Sender<'_>]) -> Result<(), BackError> {
    let partitions: Vec<_> = senders.iter().map(|sender| sender.plan.partition.clone()).collect();
    let ends =
        plan::offsets(mirror.target.cluster(), &partitions, OffsetSpec::Latest, Isolation::ReadUncommitted);
    let ends = ends.await.map_err(MirrorError::Target)?;
    let written = senders
        .iter()
        .find(|sender| !sender.plan.topic.is_mirrored && ends[&sender.plan.partition] > sender.progress.next);
    written.map_or(Ok(()), |sender| Err(BackError::Written(sender.plan.partition.clone())))
}
