//! Sends one partition back exactly once, without transactions, whose markers would take offsets.
//!
//! Each batch is noted as an intent before it is sent. A later run looks for that batch at the source, and
//! otherwise sends the same offsets with the same sequence. So the source takes only one of the two, even if the
//! first is still on its way (`checkSequence` in Kafka's `ProducerAppendInfo.java`).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use bytes::Bytes;
use klamm_client::{ApiError, ClientError, ConsumedRecord, Isolation, OffsetSpec, batch};
use klamm_protocol::ErrorCode;
use klamm_record::{BatchBuilder, Batches, BuildError, Codec, NewRecord};
use klamm_types::{Offset, ProducerEpoch, ProducerId};

use super::plan::{self, BackError, BackPartition};
use super::progress::{Intent, Progress};
use crate::mirror::{Mirror, MirrorError, api_error, now};
use crate::reader::Reader;
use crate::survey::peek;

pub(super) struct Sender<'a> {
    mirror: &'a Mirror,
    pub(super) plan: BackPartition,
    pub(super) progress: Progress,
    stored: Progress,
}

impl<'a> Sender<'a> {
    pub(super) async fn resume(mirror: &'a Mirror, plan: BackPartition) -> Result<Self, BackError> {
        let mut sender = Self { mirror, progress: plan.progress, stored: plan.progress, plan };
        if let Some(intent) = sender.progress.intent
            && let Some((base, count)) = sender.find(intent).await.map_err(MirrorError::Source)?
        {
            sender.progress.on_landed(base, count);
        }
        if sender.progress.producer == ProducerId::NONE && sender.progress.next < sender.plan.end {
            let id = batch::new_producer_id(mirror.source.cluster()).await;
            sender.progress.producer = id.map_err(|error| sender.refusal(error))?;
        }
        Ok(sender)
    }

    /// The base offset and the size of the intended batch, if the source has got it.
    async fn find(&self, intent: Intent) -> Result<Option<(Offset, i64)>, ClientError> {
        let at = &self.plan.partition;
        let source = self.mirror.source.cluster();
        let start =
            plan::offsets(source, std::slice::from_ref(at), OffsetSpec::Earliest, Isolation::ReadUncommitted);
        let mut offset = start.await?[at].max(intent.source_from);
        let end = self.plan.source_end.unwrap_or_default();
        let mut has_others = false;
        while offset < end {
            let bytes = peek::records(source, at, offset, None).await?;
            let before = offset;
            for batch in Batches::new(&bytes).map_while(Result::ok) {
                if (batch.producer_id(), batch.base_sequence())
                    == (self.progress.producer, self.progress.sequence())
                {
                    return Ok(Some((batch.base_offset(), i64::from(batch.last_offset_delta()) + 1)));
                }
                has_others = true;
                offset = batch.next_offset();
            }
            if offset == before {
                return Err(api_error(
                    ErrorCode::OffsetNotAvailable,
                    &format!("{at} cannot be read at {offset}"),
                ));
            }
        }
        // Retention soon deletes records with old timestamps, and then only the log's end shows them.
        Ok((!has_others && end == intent.source_from.plus(intent.count))
            .then_some((intent.source_from, intent.count)))
    }

    pub(super) async fn send_records(&mut self, on_sent: &dyn Fn(u64)) -> Result<(), BackError> {
        match self.progress.intent {
            Some(intent) if intent.end == self.progress.next => Box::pin(self.send_tombstones()).await?,
            Some(intent) => self.send_up_to(intent.end, usize::MAX, on_sent).await?,
            None => {}
        }
        self.send_up_to(self.plan.end, self.plan.topic.batch_bytes_max(), on_sent).await?;
        self.store().await
    }

    async fn send_up_to(
        &mut self,
        end: Offset,
        bytes_max: usize,
        on_sent: &dyn Fn(u64),
    ) -> Result<(), BackError> {
        let mut reader = Reader::new(self.mirror.target.cluster(), &self.plan.partition, self.progress.next);
        let mut batch = new_batch();
        while let Some(records) = reader.next(end).await.map_err(MirrorError::Target)? {
            for record in &records {
                let headers: Vec<_> =
                    record.headers.iter().map(|(name, value)| (&name[..], value.as_deref())).collect();
                let plain = NewRecord::new(record.timestamp, record.key.as_deref(), record.value.as_deref());
                let new = NewRecord { headers: &headers, ..plain };
                if batch.size_with(&new) > bytes_max {
                    on_sent(self.send(std::mem::replace(&mut batch, new_batch()), record.offset).await?);
                }
                // Such a record has fitted here only because its producer compressed it well.
                if batch.record_count() == 0 && batch.size_with(&new) > self.plan.topic.batch_bytes_max() {
                    batch = BatchBuilder::new(Codec::Zstd.into());
                }
                batch.append(&new).map_err(|error| self.unfit(&error))?;
            }
        }
        on_sent(self.send(batch, end.max(self.progress.next)).await?);
        Ok(())
    }

    /// Erases the keys at the source whose tombstones compaction has removed here before they were sent.
    pub(super) async fn send_tombstones(&mut self) -> Result<(), BackError> {
        if !self.plan.topic.is_compacted() || self.progress.is_dense() {
            return Ok(());
        }
        let mut batch = new_batch();
        for key in self.erased_keys().await? {
            let tombstone = NewRecord::new(now(), Some(&key[..]), None);
            if batch.size_with(&tombstone) > self.plan.topic.batch_bytes_max() {
                self.send(std::mem::replace(&mut batch, new_batch()), self.progress.next).await?;
            }
            batch.append(&tombstone).map_err(|error| self.unfit(&error))?;
        }
        self.send(batch, self.progress.next).await?;
        self.store().await
    }

    async fn erased_keys(&self) -> Result<BTreeSet<Bytes>, MirrorError> {
        let at = &self.plan.partition;
        let one = std::slice::from_ref(at);
        let target = self.mirror.target.cluster();
        let hashers = [RandomState::new(), RandomState::new()];
        let hash = |key: &Bytes| hashers.each_ref().map(|hasher| hasher.hash_one(key));
        let mut kept = HashSet::new();
        let mut reader = Reader::new(target, at, self.plan.log_start);
        while let Some(records) = reader.next(self.plan.end).await.map_err(MirrorError::Target)? {
            kept.extend(records.iter().filter_map(|record| record.key.as_ref()).map(hash));
        }
        let start = plan::offsets(target, one, OffsetSpec::Earliest, Isolation::ReadUncommitted);
        let start = start.await.map_err(MirrorError::Target)?[at];
        let source = self.mirror.source.cluster();
        let end = plan::offsets(source, one, OffsetSpec::Latest, Isolation::ReadUncommitted);
        let end = end.await.map_err(MirrorError::Source)?[at];
        let mut erased = BTreeSet::new();
        // The source may be unable to deliver the records of a gap.
        let gaps = &self.plan.record.gaps;
        let starts = [Offset::ZERO].into_iter().chain(gaps.iter().map(|gap| gap.end));
        for (from, end) in starts.zip(gaps.iter().map(|gap| gap.start).chain([end])) {
            let mut reader = Reader::new(source, at, from.max(start.min(self.progress.start)));
            while let Some(records) = reader.next(end).await.map_err(MirrorError::Source)? {
                for record in &records {
                    let Some(key) = record.key.as_ref().filter(|key| !kept.contains(&hash(key))) else {
                        continue;
                    };
                    if record.value.is_some() && self.was_here(record, start) {
                        erased.insert(Bytes::copy_from_slice(key));
                    } else {
                        erased.remove(key);
                    }
                }
            }
        }
        Ok(erased)
    }

    /// Whether this cluster has had a record of the source. One that it has never had must not be erased.
    fn was_here(&self, record: &ConsumedRecord, log_start: Offset) -> bool {
        let known = &self.plan.record;
        let copied_end = known.stop.and_then(|stop| stop.aborted_from).unwrap_or(self.progress.start);
        record.producer_id == self.progress.producer || (log_start..copied_end).contains(&record.offset)
    }

    /// Sends `batch`, which stands for the offsets up to `end`. Returns their number.
    async fn send(&mut self, records: BatchBuilder, end: Offset) -> Result<u64, BackError> {
        let offsets = self.progress.next.distance_to(end);
        let count = i64::from(records.record_count());
        if count == 0 {
            self.progress = Progress { next: end, intent: None, ..self.progress };
            return Ok(offsets);
        }
        let records = records.producer(self.progress.producer, ProducerEpoch(0), self.progress.sequence());
        let bytes = records.build().map_err(|error| self.unfit(&error))?;
        let source_from = self.plan.source_end.unwrap_or_default().max(self.progress.source_end);
        self.progress.intent = Some(Intent { end, count, source_from });
        self.store().await?;
        let BackPartition { partition: at, topic, .. } = &self.plan;
        match batch::send(self.mirror.source.cluster(), at, bytes.into()).await {
            Ok(base) => self.progress.on_landed(base, count),
            Err(error) => {
                let version = self.progress.version;
                let refusal = self.refusal(error);
                return Err(topic.unless_overtaken(self.mirror, at.partition, version, refusal).await);
            }
        }
        Ok(offsets)
    }

    async fn store(&mut self) -> Result<(), BackError> {
        if self.progress == self.stored {
            return Ok(());
        }
        self.progress.version += 1;
        self.stored = self.progress;
        let change = BTreeMap::from([(self.plan.fact(), Some(self.progress.to_string()))]);
        match self.mirror.copies().set_facts(&self.plan.topic.source_cluster, &change).await {
            Err(ClientError::Api(ApiError { code: ErrorCode::InvalidUpdateVersion, .. })) => {
                Err(BackError::Overtaken)
            }
            stored => Ok(stored.map_err(MirrorError::Target)?),
        }
    }

    fn refusal(&self, error: ClientError) -> BackError {
        match error {
            ClientError::Api(_) => BackError::Refused(
                format!("{} from offset {} on", self.plan.partition, self.progress.next),
                error,
            ),
            error => MirrorError::Source(error).into(),
        }
    }

    fn unfit(&self, error: &BuildError) -> BackError {
        self.refusal(api_error(ErrorCode::InvalidRecord, &error.to_string()))
    }
}

fn new_batch() -> BatchBuilder {
    BatchBuilder::new(Codec::Lz4.into())
}
