//! Polls the real tiering machine of a replica, and carries out its tasks on the model of the store. A task ends
//! within its tick.

use std::ops::Range;

use klamm_metadata::MetadataRecord;
use klamm_replica::tier::{
    Evidence, Sighting, TierEffect, TierLog, TierMode, TierOutcome, TierSegment, TierSettings, TierTask,
    TierView, Upload,
};
use klamm_types::{Offset, SegmentName, SegmentRef, TierPointer, Timestamp, TopicId};

use super::Cluster;
use super::replicas::SEGMENT_BYTES;
use crate::mistakes::metadata::PARTITION;
use crate::mistakes::store::{Entry, Store};
use crate::mistakes::{Site, TICK_MS};

const TASKS_PER_TICK: usize = 8;

impl Cluster {
    pub(super) fn run_tiering(&mut self, index: usize, site: &mut Site) {
        let Some(topic) = self.topic().filter(|_| self.log(index).is_some()) else { return };
        // This stands for the broker's probe of the store.
        if self.brokers[index].store(site).and_then(|store| store.manifest(topic, &self.pointer())).is_none()
        {
            self.brokers[index].process().has_alarm = true;
        }
        let settings = self.tier_settings(index, site);
        for _ in 0..TASKS_PER_TICK {
            let mut task = None;
            for effect in self.poll(index, settings, site) {
                match effect {
                    TierEffect::AdvanceLogStart { offset, .. } => self.log_mut(index).start = offset,
                    TierEffect::Trim(pointer) => self.trim_locally(index, pointer, site),
                    TierEffect::FindBackup => {}
                    TierEffect::Start(started) => task = Some(started),
                }
            }
            let Some(task) = task else { break };
            let outcome = self.carry_out(index, topic, task, site).unwrap_or(TierOutcome::Failed);
            self.brokers[index].process().tiering.on_outcome(site.now, &settings, outcome);
        }
        let process = self.brokers[index].process();
        process.has_alarm |= process.tiering.status().gap.is_some();
    }

    fn tier_settings(&mut self, index: usize, site: &Site) -> TierSettings {
        let broker = &mut self.brokers[index];
        TierSettings {
            retention_ms: broker.agreed(site).and(broker.process().config.retention_ms),
            garbage_interval_ms: TICK_MS,
            delete_delay_ms: 0,
            ..TierSettings::new(if self.is_tiered { TierMode::Tiered } else { TierMode::Off })
        }
    }

    fn poll(&mut self, index: usize, settings: TierSettings, site: &Site) -> Vec<TierEffect> {
        let log = self.log(index).expect("the replica has a log");
        let segment = |base_offset, end_offset, size, max_timestamp| TierSegment {
            base_offset,
            end_offset,
            size,
            max_timestamp,
        };
        let closed = log
            .records()
            .map(|(offset, record)| segment(offset, offset.next(), SEGMENT_BYTES, record.timestamp));
        let segments: Vec<_> = closed.chain([segment(log.end, log.end, 0, Timestamp::NONE)]).collect();
        let broker = &self.brokers[index];
        let (backup_offset, aged_pointer) = self.permit(index).unzip();
        let view = TierView {
            now: site.now,
            wall: broker.agreed(site).unwrap_or_else(|| broker.wall(site)),
            settings,
            leader_epoch: (self.leader == Some(index)).then_some(self.leader_epoch),
            log: TierLog {
                log_start_offset: log.start,
                local_start_offset: log.local_start().max(log.start),
                last_stable_offset: log.end,
                high_watermark: log.end,
                compacted_end: Offset::ZERO,
                cleaner_passes: 0,
                segments: &segments,
            },
            pointer: self.metadata.pointer(),
            metadata_offset: self.metadata.offset(),
            stored_metadata_offset: self.metadata.offset(),
            backup_offset,
            aged_pointer,
        };
        let mut effects = Vec::new();
        self.brokers[index].process().tiering.poll(&view, &mut effects);
        effects
    }

    /// Lets a replica look for records in what it takes for the store.
    pub(super) fn look(&mut self, index: usize, offsets: &Range<Offset>, site: &Site) {
        let pointer = self.pointer();
        let store = self.brokers[index].store(site).zip(self.topic());
        let has_all = store.is_some_and(|(store, topic)| store.has(topic, &pointer, offsets));
        let sighting = has_all.then(|| Sighting { pointer, offsets: offsets.clone(), at: site.now });
        self.brokers[index].process().sighting = sighting;
    }

    fn trim_locally(&mut self, index: usize, pointer: TierPointer, site: &Site) {
        let local_records = self.local_records;
        let log = self.log_mut(index);
        let expired = log.local_start()..pointer.end.min(Offset(log.end.0 - local_records));
        if !expired.is_empty() && !pointer.is_empty() {
            self.look(index, &expired, site);
            let sighting = self.brokers[index].process().sighting.as_ref();
            let seen = Evidence { now: site.now, pointer, sighting }.trimmable(&expired);
            self.log_mut(index).drop_below(seen.end);
        }
    }

    /// Returns `None` if the task fails.
    fn carry_out(
        &mut self,
        index: usize,
        topic: TopicId,
        task: TierTask,
        site: &mut Site,
    ) -> Option<TierOutcome> {
        match task {
            TierTask::Upload(upload) => self.upload(index, topic, &upload, site).map(TierOutcome::Uploaded),
            TierTask::Retain { pointer, log_start, expired_before, .. } => {
                let entries = self.brokers[index].store(site)?.manifest(topic, &pointer)?;
                let goes = |entry: &&Entry| {
                    entry.offset < log_start || Some(entry.record.timestamp) < expired_before
                };
                let gone = entries.iter().take_while(goes).count();
                Some(TierOutcome::Retained((gone > 0).then(|| next_pointer(&pointer, &entries[gone..]))))
            }
            TierTask::Propose(proposal) => {
                let pointer = proposal.pointer;
                if pointer.sequence != self.pointer().sequence + 1 {
                    return Some(TierOutcome::Rejected);
                }
                self.metadata.append(&[MetadataRecord::PartitionTiered {
                    topic,
                    partition: PARTITION,
                    pointer,
                }]);
                if proposal.uploaded_from.is_some() {
                    self.mark(index, site);
                }
                Some(TierOutcome::Accepted)
            }
            TierTask::Collect { pointer } => collect(self.brokers[index].store_mut(site)?, topic, &pointer),
        }
    }

    fn upload(
        &mut self,
        index: usize,
        topic: TopicId,
        upload: &Upload,
        site: &mut Site,
    ) -> Option<TierPointer> {
        self.brokers[index].process().surveyor.owner?;
        let name = SegmentName {
            sequence: upload.sequence,
            leader_epoch: upload.leader_epoch,
            nonce: site.chance.bits(),
        };
        let offset = upload.offsets.start;
        let record = self.log(index)?.get(offset)?;
        let store = self.brokers[index].store_mut(site)?;
        let mut entries = store.manifest(topic, &upload.previous.unwrap_or(TierPointer::EMPTY))?.to_vec();
        entries.push(Entry { name, offset, record });
        let pointer = next_pointer(&self.pointer(), &entries);
        store.objects.insert((topic, name), entries);
        Some(pointer)
    }
}

/// The successor of `pointer` that has exactly these segments.
fn next_pointer(pointer: &TierPointer, entries: &[Entry]) -> TierPointer {
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        return pointer.emptied_at(pointer.end);
    };
    TierPointer {
        newest: Some(SegmentRef { name: last.name, batches_len: SEGMENT_BYTES, trailer_len: 1 }),
        start: first.offset,
        end: last.offset.next(),
        last_epoch: last.name.leader_epoch,
        bytes: SEGMENT_BYTES * entries.len() as u64,
        oldest_timestamp: first.record.timestamp,
        max_timestamp: entries
            .iter()
            .map(|entry| entry.record.timestamp)
            .fold(Timestamp::NONE, Timestamp::max),
        ..pointer.next()
    }
}

fn collect(store: &mut Store, topic: TopicId, pointer: &TierPointer) -> Option<TierOutcome> {
    let live: Vec<_> = store.manifest(topic, pointer)?.iter().map(|entry| entry.name).collect();
    let sequences = store.objects.keys().filter(|(of, _)| *of == topic).map(|(_, name)| name.sequence);
    let highest_sequence = sequences.max().unwrap_or(0);
    store
        .objects
        .retain(|(of, name), _| *of != topic || name.sequence > pointer.sequence || live.contains(name));
    Some(TierOutcome::Collected { highest_sequence })
}
