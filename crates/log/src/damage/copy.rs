//! Writes the new segments of a [repair](super::repair). Each batch comes from the first replica that can
//! read it, which may be this log.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{BatchHeader, Batches, HEADER_LEN, LOG_OVERHEAD};
use klamm_types::{LeaderEpoch, LeaderEpochCache, Offset, Timestamp};

use super::RepairError;
use crate::cleanup::compaction::{CleaningError, NewSegment};
use crate::error::ReadError;
use crate::log::Log;
use crate::read::offsets::DamagedRange;
use crate::read::reader::LogReader;
use crate::segment::{Segment, is_out_of_reach};

/// The size of one read, unless its first batch is larger.
const READ_BYTES: usize = 1 << 20;
/// No offset is this large.
const NEVER: Offset = Offset(i64::MAX);

/// What a replica has from some offset on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RangeRead {
    /// Complete, checked batches. The replica has no record between the offset and the first of them.
    Batches(Bytes),
    /// The replica has no sound copy of the offsets below `until`.
    Lacks { until: Offset },
    /// The replica cannot respond now.
    Unavailable,
}

/// The other copies of a partition, numbered from 0 in the order in which they are asked. The broker adds the
/// object store as the last "peer".
pub trait RepairSource {
    /// The number of other replicas.
    fn peers(&self) -> usize;

    /// The result of [`LogReader::read_range`] at a replica.
    fn read(&mut self, peer: usize, offset: Offset) -> RangeRead;

    /// Whether a replica has all committed records.
    fn is_in_sync(&self, peer: usize) -> bool;

    /// Whether an operator has accepted that these records are lost.
    fn is_loss_accepted(&self, range: DamagedRange) -> bool;

    /// Whether the repair must end, because the node stops.
    fn is_cancelled(&self) -> bool {
        false
    }
}

impl LogReader {
    /// Reads about 1 MiB from `offset` on for a replica that repairs its log.
    pub fn read_range(&self, offset: Offset) -> RangeRead {
        let read =
            self.read_checked(offset, READ_BYTES).and_then(|slice| slice.map(|s| s.to_vec()).transpose());
        match read {
            Ok(Some(mut bytes)) => {
                let mut batches = Batches::new(&bytes);
                while batches.next().is_some_and(|batch| batch.is_ok()) {}
                bytes.truncate(batches.position());
                RangeRead::Batches(bytes.into())
            }
            Err(ReadError::Damaged { range, .. }) => RangeRead::Lacks { until: range.end },
            Err(ReadError::OutOfRange { log_start_offset, .. }) if offset < log_start_offset => {
                RangeRead::Lacks { until: log_start_offset }
            }
            Err(ReadError::Remote { local_start_offset, .. }) => {
                RangeRead::Lacks { until: local_start_offset }
            }
            Ok(None) | Err(ReadError::OutOfRange { .. }) => RangeRead::Lacks { until: NEVER },
            Err(ReadError::Corrupt { .. } | ReadError::Storage(_) | ReadError::Offline(_)) => {
                RangeRead::Unavailable
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Replica {
    Own,
    Peer(usize),
}

/// What follows at some offset.
enum Piece {
    /// These batches, and no other records below `end`.
    Batches { bytes: Bytes, end: Offset },
    /// Offsets whose loss an operator has accepted.
    Lost(DamagedRange),
}

/// Copies batches from the replicas during one repair.
pub(super) struct Copier<'a> {
    log: &'a Log,
    source: &'a mut dyn RepairSource,
    /// The replicas to ask, in order.
    order: Vec<Replica>,
    /// A peer did not respond, and is not asked again.
    has_silent_peer: bool,
    /// The peer from which a compacted log is copied.
    primary: Option<Replica>,
    epochs: LeaderEpochCache,
    now: Timestamp,
    /// A committed batch of a peer contradicts `epochs`.
    pub(super) has_wrong_epochs: bool,
    pub(super) fetched_bytes: u64,
    pub(super) lost: Vec<DamagedRange>,
}

impl<'a> Copier<'a> {
    /// With `prefers_peers`, this log is read only where no peer has a copy.
    pub(super) fn new(
        log: &'a Log,
        source: &'a mut dyn RepairSource,
        prefers_peers: bool,
        now: Timestamp,
    ) -> Self {
        let mut order: Vec<_> = (0..source.peers()).map(Replica::Peer).collect();
        order.insert(if prefers_peers { order.len() } else { 0 }, Replica::Own);
        Self {
            log,
            source,
            order,
            has_silent_peer: false,
            primary: None,
            epochs: log.leader_epochs(),
            now,
            has_wrong_epochs: false,
            fetched_bytes: 0,
            lost: Vec::new(),
        }
    }

    /// Fails if the batch at `offset` cannot be copied.
    pub(super) fn probe(&mut self, offset: Offset, end: Offset) -> Result<(), RepairError> {
        self.next_piece(Offset::ZERO, offset..end).map(|_| ())
    }

    /// Writes the segments that replace `old`, which is followed by one at `end`, and adds them to `written`.
    /// There are several if segments after `old` were lost.
    pub(super) fn copy(
        &mut self,
        old: &Segment,
        end: Offset,
        written: &mut Vec<Arc<Segment>>,
    ) -> Result<(), RepairError> {
        let bytes_max = old.size().max(u64::from(self.log.config().segment_bytes));
        let mut base = old.base_offset();
        while base < end {
            let mut new = NewSegment::create(self.log, base, self.now);
            match self.fill(&mut new, base..end, bytes_max) {
                Ok(filled_to) => base = filled_to,
                Err(error) => {
                    new.discard();
                    return Err(error);
                }
            }
            written.push(new.finish()?);
        }
        Ok(())
    }

    /// Fills a segment that starts at `offsets.start`. Returns where the next one starts.
    fn fill(
        &mut self,
        new: &mut NewSegment<'_>,
        offsets: Range<Offset>,
        bytes_max: u64,
    ) -> Result<Offset, RepairError> {
        // `written_end` is the end of the last written batch. No other records exist between it and `next`.
        let mut written_end = offsets.start;
        let mut next = offsets.start;
        let mut size = 0;
        loop {
            next = next.max(self.log.local_start_offset());
            if next >= offsets.end {
                break;
            }
            let (bytes, end) = match self.next_piece(written_end, next..offsets.end)? {
                Piece::Batches { bytes, end } => (bytes, end),
                Piece::Lost(range) => {
                    self.lost.push(range);
                    (self.empty_batches(range.start..range.end).into(), range.end)
                }
            };
            for batch in Batches::new(&bytes) {
                let batch = batch.map_err(CleaningError::Written)?;
                let is_full = size + batch.size() as u64 > bytes_max
                    || is_out_of_reach(offsets.start, batch.next_offset());
                if size > 0 && is_full {
                    return Ok(written_end);
                }
                new.push(batch.bytes(), &mut ())?;
                size += batch.size() as u64;
                written_end = batch.next_offset();
            }
            next = end;
        }
        // A segment that ends before the next one would look damaged.
        if written_end < offsets.end && !is_out_of_reach(offsets.start, offsets.end) {
            new.push(&self.empty_batches(Offset(offsets.end.0 - 1)..offsets.end), &mut ())?;
        }
        Ok(offsets.end)
    }

    /// Returns the next batches of `wanted` from the first replica that has them. No batch may begin below
    /// `written_end`.
    fn next_piece(&mut self, written_end: Offset, mut wanted: Range<Offset>) -> Result<Piece, RepairError> {
        let mut lacking_end = wanted.end;
        let mut is_certain = true;
        for replica in self.order.clone() {
            if self.source.is_cancelled() {
                return Err(CleaningError::Aborted.into());
            }
            let read = match replica {
                Replica::Own => self.log.read_range(wanted.start),
                Replica::Peer(peer) => self.source.read(peer, wanted.start),
            };
            let until = match read {
                RangeRead::Batches(bytes) => match self.select(replica, &bytes, written_end, &wanted) {
                    Some(piece) => return Ok(piece),
                    None => NEVER,
                },
                RangeRead::Lacks { until } => until.max(wanted.start.next()),
                RangeRead::Unavailable => {
                    self.on_unavailable(replica)?;
                    is_certain = false;
                    NEVER
                }
            };
            lacking_end = lacking_end.min(until);
            if replica == Replica::Own {
                // Take from peers only the offsets that this log lacks: a peer may have accepted the loss of
                // later records that this log still has.
                wanted.end = wanted.end.min(until);
            }
        }
        let range = DamagedRange { start: wanted.start, end: lacking_end };
        match is_certain && !self.has_silent_peer {
            true if self.source.is_loss_accepted(range) => Ok(Piece::Lost(range)),
            true => Err(RepairError::NoSoundCopy(range)),
            false => Err(RepairError::PeersUnavailable(range)),
        }
    }

    fn on_unavailable(&mut self, replica: Replica) -> Result<(), RepairError> {
        if self.primary == Some(replica) {
            return Err(CleaningError::Changed.into());
        }
        if replica != Replica::Own {
            self.order.retain(|other| *other != replica);
            self.has_silent_peer = true;
        }
        Ok(())
    }

    /// The batches of `bytes` that belong into `wanted`; `None` if they are of another history or make no
    /// progress.
    fn select(
        &mut self,
        replica: Replica,
        bytes: &Bytes,
        written_end: Offset,
        wanted: &Range<Offset>,
    ) -> Option<Piece> {
        let mut taken = 0..0;
        let mut end = wanted.start;
        let mut base_min = written_end;
        for batch in Batches::new(bytes) {
            let Some(batch) = batch.ok().filter(|batch| batch.verify_crc().is_ok()) else { break };
            if !self.is_of_own_history(replica, batch.header()) {
                break;
            }
            let is_empty = batch.record_count() == 0;
            if batch.next_offset() > wanted.end {
                if is_empty || batch.base_offset() >= wanted.end {
                    end = wanted.end;
                }
                break;
            }
            // `taken` is a range of `bytes`. A batch that overlaps what is already written ends it, unless
            // the batch is empty and nothing is taken yet; then the batch is skipped.
            if batch.base_offset() >= base_min {
                taken.end += batch.size();
            } else if is_empty && taken.is_empty() {
                taken = taken.end + batch.size()..taken.end + batch.size();
            } else {
                break;
            }
            base_min = base_min.max(batch.next_offset());
            end = end.max(base_min);
        }
        if end <= wanted.start {
            return None;
        }
        if replica != Replica::Own {
            self.fetched_bytes += taken.len() as u64;
            if self.order[0] != Replica::Own {
                self.primary.get_or_insert(replica);
            }
        }
        Some(Piece::Batches { bytes: bytes.slice(taken), end })
    }

    /// Whether a batch of `replica` belongs to this log's history. Logs with the same leader epoch at an
    /// offset have the same batch there (`log-matching`). This log's epochs may be damaged themselves, so a
    /// committed batch of an in-sync replica is accepted even if it contradicts them.
    fn is_of_own_history(&mut self, replica: Replica, header: &BatchHeader) -> bool {
        let Replica::Peer(peer) = replica else { return true };
        let offset = header.base_offset().max(self.log.local_start_offset());
        let agrees = |offset| self.epochs.epoch_at(offset) == Some(header.leader_epoch());
        if agrees(offset) && agrees(header.last_offset().max(offset)) {
            return true;
        }
        let high_watermark = self.log.high_watermark();
        // If the damage reaches from committed offsets to the log end, batches above the high watermark are
        // accepted too: they continue committed ones, and this log has no later batch to contradict them.
        let is_lost_end = |range: &DamagedRange| {
            range.start <= high_watermark.min(offset) && range.end >= self.log.log_end_offset()
        };
        let decides = self.source.is_in_sync(peer)
            && (header.next_offset() <= high_watermark || self.log.damage().last().is_some_and(is_lost_end));
        self.has_wrong_epochs |= decides;
        decides
    }

    /// Batches without records that cover `offsets`, one for each leader epoch. Consumers and followers skip
    /// them.
    fn empty_batches(&self, offsets: Range<Offset>) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut base = offsets.start;
        while base < offsets.end {
            let next_epoch =
                self.epochs.entries().iter().map(|entry| entry.start_offset).find(|start| *start > base);
            let end = next_epoch.unwrap_or(NEVER).min(offsets.end);
            let last_offset_delta = i32::try_from(base.distance_to(end) - 1).unwrap_or(i32::MAX);
            let epoch = self.epochs.epoch_at(base).unwrap_or(LeaderEpoch(0));
            bytes.extend(empty_batch(base, last_offset_delta, epoch, self.now));
            base = base.plus(i64::from(last_offset_delta) + 1);
        }
        bytes
    }
}

/// A batch of format 2 without records or producer, like those that compaction leaves.
pub(crate) fn empty_batch(
    base: Offset,
    last_offset_delta: i32,
    epoch: LeaderEpoch,
    time: Timestamp,
) -> Vec<u8> {
    let attributes = [0; 2];
    let no_producer = [0xff; 8 + 2 + 4];
    let record_count = [0; 4];
    let times = [Timestamp::NONE.0.to_be_bytes(), time.0.to_be_bytes()].concat();
    let covered =
        [&attributes[..], &last_offset_delta.to_be_bytes(), &times, &no_producer, &record_count].concat();
    let length = ((HEADER_LEN - LOG_OVERHEAD) as u32).to_be_bytes();
    let magic = [2];
    let crc = crc32c::crc32c(&covered).to_be_bytes();
    [&base.0.to_be_bytes()[..], &length, &epoch.0.to_be_bytes(), &magic, &crc, &covered].concat()
}
