//! A leader whose log, image and clock the tests set by hand.

use std::ops::Range;

use klamm_replica::tier::*;
use klamm_types::*;

pub(crate) const HOUR: i64 = 3_600_000;
pub(crate) const RECORD_BYTES: u64 = 100;
/// The wall clock when the monotonic one is 0.
const EPOCH: i64 = 1_000 * HOUR;

pub(crate) struct Replica {
    pub(crate) machine: Tiering,
    pub(crate) now: i64,
    pub(crate) settings: TierSettings,
    pub(crate) leader_epoch: Option<LeaderEpoch>,
    pub(crate) segments: Vec<TierSegment>,
    pub(crate) log_start: i64,
    pub(crate) local_start: i64,
    /// The first offset of an open transaction.
    pub(crate) open_at: Option<i64>,
    pub(crate) compacted_end: i64,
    pub(crate) cleaner_passes: u64,
    pub(crate) pointer: Option<TierPointer>,
    pub(crate) metadata_offset: i64,
    /// `None` if the image on the disk is always current.
    pub(crate) stored_offset: Option<i64>,
    pub(crate) backup_offset: Option<i64>,
    /// The pointer at the start of the grace; `None` if the grace is off.
    pub(crate) aged: Option<TierPointer>,
    /// Those of the last poll.
    pub(crate) effects: Vec<TierEffect>,
}

impl Replica {
    /// With an empty log and no pointer.
    pub(crate) fn new(mode: TierMode) -> Self {
        let empty = TierSegment {
            base_offset: Offset(0),
            end_offset: Offset(0),
            size: 0,
            max_timestamp: Timestamp::NONE,
        };
        Self {
            machine: Tiering::new(),
            now: 0,
            settings: TierSettings { whole_copy_bytes_max: 0, ..TierSettings::new(mode) },
            leader_epoch: Some(LeaderEpoch(1)),
            segments: vec![empty],
            log_start: 0,
            local_start: 0,
            open_at: None,
            compacted_end: 0,
            cleaner_passes: 0,
            pointer: None,
            metadata_offset: 0,
            stored_offset: None,
            backup_offset: None,
            aged: None,
            effects: Vec::new(),
        }
    }

    /// With its first pointer.
    pub(crate) fn started(mode: TierMode) -> Self {
        let mut replica = Self::new(mode);
        assert!(replica.commit().pointer.is_empty());
        replica
    }

    /// With offsets 0 to 9 in a rolled segment, and in the store.
    pub(crate) fn uploaded(mode: TierMode) -> Self {
        let mut replica = Self::started(mode);
        replica.append(10).roll();
        assert_eq!(replica.upload(), Some(0..10));
        replica
    }

    pub(crate) fn wall(&self) -> Timestamp {
        Timestamp(EPOCH + self.now)
    }

    pub(crate) fn active(&mut self) -> &mut TierSegment {
        self.segments.last_mut().expect("a log has a segment")
    }

    pub(crate) fn append(&mut self, records: u32) -> &mut Self {
        let wall = self.wall();
        let active = self.active();
        active.end_offset = active.end_offset.plus(records.into());
        active.size += u64::from(records) * RECORD_BYTES;
        active.max_timestamp = active.max_timestamp.max(wall);
        self
    }

    pub(crate) fn roll(&mut self) -> &mut Self {
        let end = self.active().end_offset;
        self.segments.push(TierSegment {
            base_offset: end,
            end_offset: end,
            size: 0,
            max_timestamp: Timestamp::NONE,
        });
        self
    }

    pub(crate) fn current(&self) -> TierPointer {
        self.pointer.expect("there is a pointer")
    }

    pub(crate) fn publish(&mut self, pointer: TierPointer) {
        self.pointer = Some(pointer);
        self.metadata_offset += 1;
    }

    /// Returns the task that starts. A new log start is applied.
    pub(crate) fn poll(&mut self) -> Option<TierTask> {
        let end = self.active().end_offset;
        let view = TierView {
            now: Timestamp(self.now),
            wall: self.wall(),
            settings: self.settings,
            leader_epoch: self.leader_epoch,
            log: TierLog {
                log_start_offset: Offset(self.log_start),
                local_start_offset: Offset(self.local_start.max(self.log_start)),
                last_stable_offset: self.open_at.map_or(end, Offset),
                high_watermark: end,
                compacted_end: Offset(self.compacted_end),
                cleaner_passes: self.cleaner_passes,
                segments: &self.segments,
            },
            pointer: self.pointer,
            metadata_offset: Offset(self.metadata_offset),
            stored_metadata_offset: Offset(self.stored_offset.unwrap_or(self.metadata_offset)),
            backup_offset: self.backup_offset.map(Offset),
            aged_pointer: self.aged.or(self.pointer),
        };
        self.effects.clear();
        self.machine.poll(&view, &mut self.effects);
        let mut started = None;
        for effect in &self.effects {
            match effect {
                TierEffect::AdvanceLogStart { offset, .. } => self.log_start = offset.0,
                TierEffect::Start(task) => started = Some(task.clone()),
                TierEffect::Trim(_) | TierEffect::FindBackup => {}
            }
        }
        started
    }

    pub(crate) fn end(&mut self, outcome: TierOutcome) {
        self.machine.on_outcome(Timestamp(self.now), &self.settings, outcome);
    }

    pub(crate) fn expect_upload(&mut self) -> Upload {
        match self.poll() {
            Some(TierTask::Upload(upload)) => upload,
            other => panic!("no upload, but {other:?}"),
        }
    }

    pub(crate) fn expect_proposal(&mut self) -> PointerProposal {
        match self.poll() {
            Some(TierTask::Propose(proposal)) => proposal,
            other => panic!("no proposal, but {other:?}"),
        }
    }

    /// Accepts the proposal that is due.
    pub(crate) fn commit(&mut self) -> PointerProposal {
        let proposal = self.expect_proposal();
        self.end(TierOutcome::Accepted);
        self.publish(proposal.pointer);
        proposal
    }

    pub(crate) fn finish_upload(&mut self, upload: &Upload) {
        let name = SegmentName { sequence: upload.sequence, leader_epoch: upload.leader_epoch, nonce: 1 };
        let batches_len = upload.offsets.start.distance_to(upload.offsets.end) * RECORD_BYTES;
        self.end(TierOutcome::Uploaded(TierPointer {
            sequence: upload.sequence,
            newest: Some(SegmentRef { name, batches_len, trailer_len: 1 }),
            start: upload.previous.map_or(upload.offsets.start, |previous| previous.start),
            end: upload.offsets.end,
            last_epoch: upload.leader_epoch,
            bytes: upload.previous.map_or(0, |previous| previous.bytes) + batches_len,
            oldest_timestamp: upload.previous.map_or(self.wall(), |previous| previous.oldest_timestamp),
            max_timestamp: self.wall(),
            ..TierPointer::EMPTY
        }));
    }

    /// Carries out and commits the upload that is due. `None` if no task is.
    pub(crate) fn upload(&mut self) -> Option<Range<i64>> {
        let TierTask::Upload(upload) = self.poll()? else { panic!("no upload in {:?}", self.effects) };
        self.finish_upload(&upload);
        assert_eq!(self.commit().uploaded_from, Some(upload.offsets.start));
        Some(upload.offsets.start.0..upload.offsets.end.0)
    }

    /// As the controller does it.
    pub(crate) fn turn_off(&mut self) {
        let old = self.current();
        self.settings.mode = TierMode::Off;
        self.publish(TierPointer { discarded_end: old.end, ..old.emptied_at(old.start) });
    }

    pub(crate) fn trims(&self) -> bool {
        self.effects.iter().any(|effect| matches!(effect, TierEffect::Trim(_)))
    }
}
