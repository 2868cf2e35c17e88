//! The brokers' logs: a model of replication and elections, and the real decisions about which log a replica
//! opens, what it drops, and what it does about records that it lacks.

use std::collections::VecDeque;
use std::ops::Range;

use klamm_log::{LocalRetention, SegmentFacts};
use klamm_metadata::{HistoryPosition, MetadataDelta, TrashedLogFate};
use klamm_replica::tier::{DiscardedGap, Evidence, GapRemedy, Holding, Restart};
use klamm_replica::{FoundLog, Opening};
use klamm_types::{LeaderEpoch, Offset};

use super::{Cluster, MIN_IN_SYNC};
use crate::mistakes::Site;
use crate::mistakes::store::Record;

/// Each record is a closed segment of this size.
pub(super) const SEGMENT_BYTES: u64 = 100;

#[derive(Clone)]
pub(super) struct Log {
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// The records on the disk, which end at `end`.
    local: VecDeque<Record>,
    /// Whether it has its `partition.metadata`.
    pub(super) has_id: bool,
    /// The position of the image in which the broker saw the topic in the trash.
    trashed_at: Option<HistoryPosition>,
}

impl Log {
    pub(super) fn new() -> Self {
        Self {
            start: Offset::ZERO,
            end: Offset::ZERO,
            local: VecDeque::new(),
            has_id: true,
            trashed_at: None,
        }
    }

    pub(super) fn local_start(&self) -> Offset {
        Offset(self.end.0 - self.local.len() as i64)
    }

    pub(super) fn get(&self, offset: Offset) -> Option<Record> {
        self.local.get(usize::try_from(offset.0 - self.local_start().0).ok()?).copied()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = (Offset, Record)> {
        (self.local_start().0..).map(Offset).zip(self.local.iter().copied())
    }

    fn push(&mut self, record: Record) {
        self.local.push_back(record);
        self.end = self.end.next();
    }

    /// Drops the local records below `offset`. If that is beyond the end, the log continues there.
    pub(super) fn drop_below(&mut self, offset: Offset) {
        let count = self.local_start().distance_to(offset).min(self.local.len() as u64);
        self.local.drain(..count as usize);
        self.end = self.end.max(offset);
    }

    fn holding(&self, gap: &Range<Offset>) -> Holding {
        let has_end = self.local_start() < gap.end && gap.end <= self.end;
        if has_end { Holding::From(self.local_start()) } else { Holding::Nothing }
    }
}

impl Cluster {
    pub(super) fn log(&self, index: usize) -> Option<&Log> {
        self.brokers[index].logs.get(&self.topic()?)
    }

    pub(super) fn log_mut(&mut self, index: usize) -> &mut Log {
        let topic = self.topic();
        topic.and_then(|topic| self.brokers[index].logs.get_mut(&topic)).expect("the replica has a log")
    }

    pub(in crate::mistakes) fn log_start(&self) -> Option<Offset> {
        Some(self.log(self.leader?)?.start)
    }

    pub(in crate::mistakes) fn local_start(&self) -> Option<Offset> {
        Some(self.log(self.leader?)?.local_start())
    }

    pub(in crate::mistakes) fn has_on_a_disk(&self, offset: Offset, record: Record) -> bool {
        (0..3).any(|index| self.log(index).and_then(|log| log.get(offset)) == Some(record))
    }

    pub(in crate::mistakes) fn is_empty(&self) -> bool {
        (0..3).filter_map(|index| self.log(index)).all(|log| log.start == log.end && log.local.is_empty())
    }

    pub(super) fn leave_in_sync_set(&mut self, index: usize) {
        if self.in_sync.len() > 1 {
            self.in_sync.remove(&index);
        }
    }

    fn may_lead(&self, index: usize) -> bool {
        self.in_sync.contains(&index) && self.brokers[index].is_running() && self.log(index).is_some()
    }

    pub(super) fn elect(&mut self) {
        self.leader = self.leader.filter(|leader| self.may_lead(*leader));
        if let Some(index) = (0..3).find(|index| self.leader.is_none() && self.may_lead(*index)) {
            self.prefer(index);
        }
    }

    pub(in crate::mistakes) fn prefer(&mut self, index: usize) {
        if self.may_lead(index) {
            self.leader = Some(index);
            self.leader_epoch = LeaderEpoch(self.leader_epoch.0 + 1);
            // After a restore, the leader continues behind the records in the store.
            let pointer = self.pointer();
            let log = self.log_mut(index);
            if log.end < pointer.end {
                log.start = pointer.start;
                log.drop_below(pointer.end);
                self.in_sync = [index].into();
            }
        }
    }

    /// Returns the record's offset if it is acknowledged.
    pub(in crate::mistakes) fn append(&mut self, record: Record) -> Option<Offset> {
        let offset = self.log(self.leader?).filter(|_| self.in_sync.len() >= MIN_IN_SYNC)?.end;
        for index in self.in_sync.clone() {
            self.log_mut(index).push(record);
        }
        Some(offset)
    }

    /// Deletes all but the last `kept` records, and returns the new log start.
    pub(in crate::mistakes) fn trim(&mut self, kept: i64) -> Option<Offset> {
        let log = self.log_mut(self.leader?);
        log.start = log.start.max(Offset(log.end.0 - kept));
        Some(log.start)
    }

    pub(super) fn open_log(&mut self, index: usize) {
        let Some(topic) = self.topic() else { return };
        let is_counted_on = self.in_sync.contains(&index);
        let logs = &mut self.brokers[index].logs;
        if let Some(log) = logs.get_mut(&topic) {
            let has_id = std::mem::replace(&mut log.has_id, true);
            // A log of several segments has a segment list, which names its topic. A replica in sync
            // must do without that list too.
            let is_recognised = has_id || (log.local.len() > 1 && !is_counted_on);
            let found = FoundLog {
                is_of_topic: is_recognised.then_some(true),
                has_id,
                was_removed: false,
                is_counted_on,
            };
            if matches!(found.opening(), Opening::Use | Opening::Adopt) {
                return;
            }
        }
        logs.insert(topic, Log::new());
        self.leave_in_sync_set(index);
    }

    pub(super) fn settle_deleted_logs(&mut self, index: usize) {
        let live = self.topic();
        let image = &self.metadata.image;
        self.brokers[index].logs.retain(|topic, log| {
            if Some(*topic) == live && log.trashed_at.is_none() {
                return true;
            }
            let fate = MetadataDelta::new(image.clone()).fate_of_trashed_logs(*topic, log.trashed_at);
            log.trashed_at =
                log.trashed_at.or(image.history.position()).filter(|_| fate == TrashedLogFate::Keep);
            matches!(fate, TrashedLogFate::Keep | TrashedLogFate::Revive)
        });
    }

    /// A replica that lacks old records stays in the in-sync set here, as it does while producers need it.
    pub(super) fn replicate(&mut self, index: usize, site: &mut Site) {
        let Some(leader) = self.leader.filter(|_| self.log(index).is_some()) else { return };
        if index != leader {
            self.follow(index, leader, site);
        }
        let pointer = self.pointer();
        let log = self.log_mut(index);
        if let Some(gap) = DiscardedGap::find(log.start..log.local_start(), &pointer) {
            self.brokers[index].process().has_alarm = true;
            if site.chance.per_mille(400) {
                self.close_gap(index, leader, &gap);
            }
        }
    }

    fn follow(&mut self, index: usize, leader: usize, site: &Site) {
        let source = self.log_mut(leader).clone();
        let pointer = self.pointer();
        let log = self.log_mut(index);
        log.start = log.start.max(source.start);
        if log.end < log.start {
            log.drop_below(log.start);
        }
        // Except on the first broker, an empty follower skips all that is tiered (KIP-1023).
        let skips = index > 0 && log.end == source.start && !pointer.is_empty();
        let offset = if skips { source.local_start().max(pointer.end) } else { source.local_start() };
        if log.end < offset {
            let local = log.local_start().max(log.start).min(log.end)..log.end;
            let restart = Restart { local, offset, is_needed: self.in_sync.len() < MIN_IN_SYNC };
            self.look(index, &restart.local, site);
            let sighting = self.brokers[index].process().sighting.as_ref();
            if !(Evidence { now: site.now, pointer, sighting }).allows(&restart) {
                return;
            }
            self.log_mut(index).drop_below(offset);
        }
        let log = self.log_mut(index);
        while let Some(record) = source.get(log.end) {
            log.push(record);
        }
        self.in_sync.insert(index);
    }

    fn close_gap(&mut self, index: usize, leader: usize, gap: &DiscardedGap) {
        let sources: Vec<_> =
            (0..3).filter(|other| *other != index && (index == leader || *other == leader)).collect();
        let holding = |other: &usize| match self.log(*other).filter(|_| self.brokers[*other].is_running()) {
            Some(log) => log.holding(&gap.offsets),
            None => Holding::Unknown,
        };
        let holdings: Vec<_> = sources.iter().map(holding).collect();
        let remedy = if index == leader {
            gap.remedy_of_leader(&holdings)
        } else {
            gap.remedy_of_follower(holdings[0])
        };
        match remedy {
            GapRemedy::Refill(first) => {
                let source = sources.iter().find(|other| holding(other) == Holding::From(first));
                let source = self.log_mut(*source.expect("a replica has said so")).clone();
                for (_, record) in
                    Vec::from_iter(source.records().filter(|(offset, _)| gap.offsets.contains(offset)))
                        .into_iter()
                        .rev()
                {
                    self.log_mut(index).local.push_front(record);
                }
            }
            GapRemedy::Skip(start) => self.log_mut(index).start = start,
            GapRemedy::Wait => {}
        }
    }

    pub(super) fn expire_locally(&mut self, index: usize, site: &Site) {
        let broker = &self.brokers[index];
        let (Some(log), Some(process)) = (self.log(index), &broker.process) else { return };
        let mut retention = LocalRetention::new(log.start..log.end);
        // The oldest records go first, and the leader decides about those in the store.
        if log.local_start() <= log.start {
            retention = retention.with_limits(&process.config, 0, broker.agreed(site));
        }
        let removed = log.records().take_while(|(offset, record)| {
            let offsets = *offset..offset.next();
            let newest = Some(record.timestamp);
            retention.try_remove(&SegmentFacts { offsets, bytes: SEGMENT_BYTES, is_active: false, newest })
        });
        if let Some((last, _)) = removed.last() {
            let log = self.log_mut(index);
            log.start = log.start.max(last.next());
            log.drop_below(last.next());
        }
    }
}
