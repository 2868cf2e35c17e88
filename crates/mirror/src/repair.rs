//! `mirror restart` and `mirror skip`, which let the copy of a partition go on from another offset.
//!
//! Each is planned first, so that the operator can confirm what is lost. A gap is recorded before the log passes
//! it, and a command that was interrupted can be repeated. Copiers notice the result by themselves.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use klamm_client::mirror::{MirrorAppend, MirrorState};
use klamm_client::{ApiError, ClientError, Isolation, OffsetSpec};
use klamm_protocol::ErrorCode;
use klamm_record::{BatchBuilder, Batches, Compression, NewRecord, RecordBatch, empty_batch};
use klamm_types::{
    Gap, GapCause, Offset, PartitionId, PartitionRecord, Timestamp, TopicName, TopicPartition,
};
use tokio::time::{Instant, sleep};

use crate::catalog::{Catalog, Pair};
use crate::mirror::{Mirror, MirrorError, api_error};
use crate::problem::Problem;
use crate::record;
use crate::run::send;
use crate::survey::peek::{self, take};
use crate::survey::{Bounds, bounds, survey};

const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Where a copy begins again.
#[derive(Clone, Copy, Debug)]
pub enum Beginning {
    SourceStart,
    Offset(Offset),
    Time(Timestamp),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum RepairError {
    #[error(transparent)]
    Mirror(#[from] MirrorError),
    #[error("{0} is not being copied from this source")]
    NotCopied(String),
    #[error("the mirror of topic {0} is stopped, and the topic belongs to this cluster")]
    Stopped(TopicName),
    #[error("topic {0}: {1}")]
    OfTopic(TopicName, Problem),
    #[error("the offset for {at} must be between {first} and the source's end offset {last}")]
    OutOfRange { at: TopicPartition, first: Offset, last: Offset },
    #[error("the source has no corrupt batch of {0} at offset {1}, where the copy ends")]
    NotDamaged(TopicPartition, Offset),
    #[error("the source does not show where the batch of {0} at offset {1} ends")]
    UnknownEnd(TopicPartition, Offset),
    #[error("{0} has an open transaction, and these offsets may contain its commit or abort marker")]
    OpenTransaction(TopicPartition),
}

/// The plan for one partition.
#[derive(Clone, Debug)]
pub struct Repair {
    pub partition: TopicPartition,
    /// The offsets that are deleted from the copy.
    pub deleted: Range<Offset>,
    /// The source's offsets that the copy will lack. It continues at their end.
    pub gap: Gap,
    pair: Arc<Pair>,
    copy: Bounds,
    source: Bounds,
}

impl Repair {
    pub fn is_compacted(&self) -> bool {
        self.pair.is_compacted()
    }

    /// Whether the log must go back, which only the controller can bring about.
    fn goes_back(&self) -> bool {
        self.gap.cause == GapCause::Skipped && self.gap.end < self.copy.end
    }
}

impl Mirror {
    /// Plans to copy the partitions `numbers` again, or all if it is empty.
    pub fn plan_restart<'a>(
        &'a self,
        topic: &'a TopicName,
        numbers: &'a [PartitionId],
        beginning: Beginning,
    ) -> LocalBoxFuture<'a, Result<Vec<Repair>, RepairError>> {
        Box::pin(async move {
            let mut plans = self.restarts_at_start(topic, numbers).await?;
            for plan in &mut plans {
                let wanted = match beginning {
                    Beginning::SourceStart => continue,
                    Beginning::Offset(offset) => offset,
                    Beginning::Time(time) => {
                        let query = [(plan.partition.clone(), OffsetSpec::since(time))];
                        let mut found =
                            self.source.cluster().offsets(&query, Isolation::ReadUncommitted).await;
                        let found = take(&mut found, &plan.partition).map_err(MirrorError::Source)?;
                        found.offset.unwrap_or(plan.source.end).min(plan.source.end)
                    }
                };
                plan.gap.end =
                    self.batch_start(plan, wanted, plan.source.start).await?.max(plan.source.start);
            }
            Ok(plans)
        })
    }

    /// Plans to pass the damaged batch at the copy's end, or all offsets below `until`.
    pub fn plan_skip<'a>(
        &'a self,
        at: &'a TopicPartition,
        until: Option<Offset>,
    ) -> LocalBoxFuture<'a, Result<Repair, RepairError>> {
        Box::pin(async move {
            let plan = self.restarts_at_start(&at.topic, &[at.partition]).await?.remove(0);
            let start = plan.copy.end.max(plan.source.start);
            if let Some(failure) =
                plan.pair.record(at.partition).failure.clone().filter(|it| it.offset.is_some())
            {
                return Err(RepairError::OfTopic(at.topic.clone(), Problem::Recorded(failure)));
            }
            let (end, may_have_marker) = match until {
                Some(until) => (self.batch_start(&plan, until, start.next()).await?, true),
                None => self.damaged_batch(at, start).await?,
            };
            if end <= start || end > plan.source.end {
                return Err(RepairError::UnknownEnd(at.clone(), start));
            }
            let one = std::slice::from_ref(at);
            let mut stable =
                peek::offsets(self.target.cluster(), one, OffsetSpec::Latest, Isolation::ReadCommitted).await;
            if may_have_marker && take(&mut stable, at).map_err(MirrorError::Target)? < plan.copy.end {
                return Err(RepairError::OpenTransaction(at.clone()));
            }
            Ok(Repair { deleted: start..start, gap: Gap { start, end, cause: GapCause::Damaged }, ..plan })
        })
    }

    /// The groups with positions in a copy whose offsets may get other records by the restart.
    pub fn groups_of_diverged<'a>(
        &'a self,
        plans: &'a [Repair],
    ) -> LocalBoxFuture<'a, Result<Vec<String>, MirrorError>> {
        Box::pin(async move {
            let subjects: Vec<_> =
                plans.iter().map(|it| (it.partition.clone(), Arc::clone(&it.pair))).collect();
            let mut problems =
                survey(self, &subjects).await.into_iter().flatten().filter_map(|it| it.problem);
            let has_diverged = problems.any(|problem| matches!(problem.code(), "diverged" | "source-behind"));
            let Some(plan) = plans.first().filter(|_| has_diverged) else { return Ok(Vec::new()) };
            let groups = self.target.groups_with_positions(plan.pair.copy_id().into()).await;
            Ok(groups.map_err(MirrorError::Target)?.into_iter().map(|it| it.group).collect())
        })
    }

    pub fn repair<'a>(&'a self, plans: &'a [Repair]) -> LocalBoxFuture<'a, Result<(), MirrorError>> {
        Box::pin(async move {
            record::update(self, &mut |record| {
                for plan in plans {
                    plan.note(record.partition_mut(plan.pair.copy_id(), plan.partition.partition));
                }
            })
            .await?;
            for plan in plans {
                let deadline = Instant::now() + self.target.cluster().options().operation_timeout;
                while let Err(error) = self.move_copy(plan).await {
                    if !(error.is_retryable() || is_out_of_range(&error)) || Instant::now() >= deadline {
                        return Err(MirrorError::Target(error));
                    }
                    sleep(RETRY_PAUSE).await;
                }
            }
            record::update(self, &mut |record| {
                for plan in plans {
                    let number = plan.partition.partition;
                    let mended = plan.pair.record(number).failure.as_ref().filter(|_| !plan.goes_back());
                    record
                        .partition_mut(plan.pair.copy_id(), number)
                        .failure
                        .take_if(|it| Some(&*it) == mended);
                }
            })
            .await
        })
    }

    async fn restarts_at_start(
        &self,
        topic: &TopicName,
        numbers: &[PartitionId],
    ) -> Result<Vec<Repair>, RepairError> {
        let catalog = Catalog::read(self).await?;
        let pair = catalog.find(topic).filter(|pair| pair.state() == Some(MirrorState::Mirroring));
        let pair = pair.ok_or_else(|| RepairError::NotCopied(format!("topic {topic}")))?;
        if let Some(problem) = pair.problem.clone() {
            return Err(RepairError::OfTopic(topic.clone(), problem));
        }
        let all = pair.subjects(pair.copied_count()).map(|(at, _)| at);
        let partitions: Vec<_> =
            all.filter(|at| numbers.is_empty() || numbers.contains(&at.partition)).collect();
        if let Some(number) = numbers.iter().find(|it| partitions.iter().all(|at| at.partition != **it)) {
            return Err(RepairError::NotCopied(format!("{topic}-{number}")));
        }
        let mut copies = bounds(self.target.cluster(), &partitions).await;
        let mut sources = bounds(self.source.cluster(), &partitions).await;
        let mut plans = Vec::new();
        for partition in partitions {
            let (_, copy) = take(&mut copies, &partition).map_err(MirrorError::Target)?;
            let (_, source) = take(&mut sources, &partition).map_err(MirrorError::Source)?;
            let gap = Gap { start: source.start, end: source.start, cause: GapCause::Skipped };
            plans.push(Repair {
                partition,
                deleted: copy.start..copy.end,
                gap,
                pair: Arc::clone(pair),
                copy,
                source,
            });
        }
        Ok(plans)
    }

    /// Batches are copied whole, so this is the start of the one that has `wanted`.
    async fn batch_start(&self, plan: &Repair, wanted: Offset, first: Offset) -> Result<Offset, RepairError> {
        let at = &plan.partition;
        if !(first..=plan.source.end).contains(&wanted) {
            return Err(RepairError::OutOfRange { at: at.clone(), first, last: plan.source.end });
        }
        if wanted == plan.source.end {
            return Ok(wanted);
        }
        let mut headers = peek::headers(self.source.cluster(), &[(at.clone(), wanted)]).await;
        let header = take(&mut headers, at).map_err(MirrorError::Source)?;
        Ok(header.map_or(wanted, |header| header.base_offset().min(wanted)))
    }

    /// The end of the source's damaged batch at `start`, and whether it is a marker.
    async fn damaged_batch(&self, at: &TopicPartition, start: Offset) -> Result<(Offset, bool), RepairError> {
        let bytes = match peek::records(self.source.cluster(), at, start, None).await {
            Err(ClientError::Api(ApiError {
                code: ErrorCode::CorruptMessage | ErrorCode::KafkaStorageError,
                ..
            })) => {
                return Err(RepairError::UnknownEnd(at.clone(), start));
            }
            fetched => fetched.map_err(MirrorError::Source)?,
        };
        let mut batches = Batches::new(&bytes);
        match batches.next() {
            Some(Ok(batch)) if batch.verify_crc().is_err() => {
                // The damage may be in the batch's own last offset.
                let next = batches.next().and_then(Result::ok).map(|next| next.base_offset());
                Ok((next.unwrap_or(batch.next_offset()), batch.attributes().is_control()))
            }
            Some(Err(_)) => Err(RepairError::UnknownEnd(at.clone(), start)),
            Some(Ok(_)) | None => Err(RepairError::NotDamaged(at.clone(), start)),
        }
    }

    /// Tries once to make the copy continue after the gap.
    async fn move_copy(&self, plan: &Repair) -> Result<(), ClientError> {
        let at = &plan.partition;
        let target = self.target.cluster();
        if plan.goes_back() {
            self.check_emptied(plan).await?;
        }
        let (leader, copy) = take(&mut bounds(target, std::slice::from_ref(at)).await, at)?;
        let origin = plan.pair.copy.as_ref().map_or("", |copy| copy.source.as_str());
        let mut append = MirrorAppend::probe(at.clone(), plan.pair.copy_id(), origin.into());
        append.expected_end = Some(copy.end);
        if plan.gap.cause == GapCause::Damaged && copy.end < plan.gap.end {
            append.records = filler(plan.gap.end);
            append.source_start = Some(plan.source.start);
        } else if plan.gap.cause == GapCause::Skipped {
            // The source's own start may be inside a batch, which a copier must fetch whole.
            let is_chosen = plan.gap.start < plan.gap.end;
            append.source_start = Some(if is_chosen { plan.gap.end } else { plan.gap.end.min(copy.end) });
        }
        if append.source_start <= Some(copy.start) && append.records.is_empty() {
            return Ok(());
        }
        // A running copier moves the end, and the leader's refusal has the latest one.
        let mut outcome = send(target, leader.broker, std::slice::from_ref(&append)).await?.remove(0);
        if outcome.result.is_err() && outcome.end > append.expected_end && append.records.is_empty() {
            append.expected_end = outcome.end;
            outcome = send(target, leader.broker, &[append]).await?.remove(0);
        }
        Ok(outcome.result?)
    }

    /// Fails with a retriable error until the leader has reached the epoch of the restart.
    async fn check_emptied(&self, plan: &Repair) -> Result<(), ClientError> {
        let at = &plan.partition;
        let record = self.copies().record().await?.unwrap_or_default();
        let known = record.partition(plan.pair.copy_id(), at.partition);
        if known.restarts == plan.pair.record(at.partition).restarts {
            return Err(api_error(ErrorCode::UnknownLeaderEpoch, "the restart is not known yet"));
        }
        // No log has this offset, so the leader responds at once.
        match peek::records(self.target.cluster(), at, Offset(i64::MAX), known.restart_epoch).await {
            Err(ClientError::Api(ApiError {
                code: ErrorCode::FencedLeaderEpoch | ErrorCode::OffsetOutOfRange,
                ..
            })) => Ok(()),
            fetched => fetched.map(drop),
        }
    }
}

impl Repair {
    fn note(&self, record: &mut PartitionRecord) {
        if self.goes_back() && record.restarts == self.pair.record(self.partition.partition).restarts {
            *record = PartitionRecord {
                restarts: record.restarts.wrapping_add(1),
                // A running copier may still rely on it.
                compacted_end: record.compacted_end.min(self.source.end),
                ..PartitionRecord::default()
            };
        }
        record.add_gap(self.gap);
    }
}

fn is_out_of_range(error: &ClientError) -> bool {
    matches!(error, ClientError::Api(ApiError { code: ErrorCode::OffsetOutOfRange, .. }))
}

/// A batch without records that ends at `end`.
fn filler(end: Offset) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::NONE).base_offset(end.plus(-1));
    builder.append(&NewRecord::new(Timestamp(0), None, None)).expect("an empty record fits");
    let built = builder.build().expect("an empty record fits");
    Bytes::copy_from_slice(&empty_batch(&RecordBatch::parse(&built).expect("a whole batch"), false))
}
