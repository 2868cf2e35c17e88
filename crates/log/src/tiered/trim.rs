//! Local retention, or *trimming*: removes old segments that the object store has. The broker calls it
//! periodically on every replica.
//!
//! A file records the new local start (see `local_start`).

use std::ops::Range;

use klamm_types::{LeaderEpochCache, Offset, TierPointer, Timestamp};

use super::local_start::LocalStart;
use super::{Agreement, CutState, ExportError};
use crate::cleanup::expiry::DeletionTime;
use crate::cleanup::retention::into_log_error;
use crate::config::LogConfig;
use crate::error::{LogError, unless_full};
use crate::log::Log;
use crate::read::offsets::DamagedRange;
use crate::segment::Segment;

impl Log {
    /// The offsets of the segments that `local.retention.ms` and `local.retention.bytes` do not keep, as far
    /// as `tiered` has them and this log [agrees](crate::LogReader::agreement) with it. An active segment that
    /// has expired is rolled, also if it has not been uploaded, so call this with an empty pointer too.
    pub fn expired_locally(
        &self,
        tiered: &TierPointer,
        time: impl Into<DeletionTime>,
    ) -> Result<Range<Offset>, LogError> {
        let agreed = agreed_or_earliest(time.into());
        self.dir.log_dir().check()?;
        let config = self.config();
        let start = self.local_start_offset();
        if self.dir.is_deleted() || !config.trims_locally() {
            return Ok(start..start);
        }
        unless_full(self.roll_if_locally_expired(&config, agreed))?;
        Ok(start..self.trimmable_end(self.trim_bound(tiered), &config, agreed)?.unwrap_or(start))
    }

    /// Removes those [expired](Self::expired_locally) segments that lie within `seen`, the offsets that the
    /// caller has found in the store. The log start stays. Returns the number of removed segments.
    pub fn trim_seen(
        &self,
        tiered: &TierPointer,
        seen: &Range<Offset>,
        time: impl Into<DeletionTime>,
    ) -> Result<usize, LogError> {
        let time = time.into();
        self.dir.log_dir().check()?;
        let config = self.config();
        let truncations = self.truncations();
        if !config.trims_locally() || seen.start > self.local_start_offset() {
            return Ok(0);
        }
        match self.trimmable_end(self.trim_bound(tiered).min(seen.end), &config, agreed_or_earliest(time))? {
            Some(end) => self.trim_to(end, truncations, time.wall),
            None => Ok(0),
        }
    }

    /// The offsets of the oldest segments, if their files are lost and the store has all of them. A repair
    /// may [leave them there](Self::trim_lost_start).
    pub fn lost_tiered_start(&self, tiered: &TierPointer) -> Option<DamagedRange> {
        self.lost_start().filter(|lost| self.config().trims_locally() && lost.end <= self.trim_bound(tiered))
    }

    /// Trims the offsets of [`lost_tiered_start`](Self::lost_tiered_start), whatever their age, and returns
    /// whether there were any. A repair does not copy them back: if the record of earlier trimming was lost
    /// too, they may be far more than the disk can hold.
    pub fn trim_lost_start(&self, tiered: &TierPointer, now: Timestamp) -> Result<bool, LogError> {
        self.dir.log_dir().check()?;
        let truncations = self.truncations();
        match self.lost_tiered_start(tiered) {
            Some(lost) => Ok(self.trim_to(lost.end, truncations, now)? > 0),
            None => Ok(false),
        }
    }

    /// Removes the segments before the one at `end`, unless the log has been truncated since it was chosen.
    fn trim_to(&self, end: Offset, truncations: u64, now: Timestamp) -> Result<usize, LogError> {
        // The name of the remaining segment must be durable before the others are removed.
        let flushed = self.flush().map(drop);
        if self.flushed_end_offset() > end { unless_full(flushed) } else { flushed }?;
        let state = self.state_if_known(end)?;
        let mut writer = self.writer();
        let segments = self.segments();
        let count = segments.iter().position(|segment| segment.base_offset() == end).unwrap_or(0);
        if count == 0 || self.truncations() != truncations || self.dir.is_deleted() {
            return Ok(0);
        }
        let log_start = self.log_start_offset();
        if self.record_local_start(end, log_start, state)? {
            let mut unflushed = self.flush.lock();
            unflushed.epochs_changed |= self.epochs.write().truncate_from_start(log_start.min(end));
        }
        // Raise the local start before the segments go, because `check_local` relies on that order.
        self.tiered.set_trimmed_end(end);
        self.damage.forget_below(end);
        let (gone, kept) = segments.split_at(count);
        writer.publish_segments(kept.to_vec());
        self.forget_bound_position();
        writer.retire(gone, now)?;
        writer.check_invariants();
        Ok(count)
    }

    /// Whether the leader epochs of remote offsets are lost: the epoch checkpoint and the `.local-start` file
    /// were both damaged.
    pub fn lacks_remote_epochs(&self) -> bool {
        self.remote_offsets().is_some_and(|remote| self.epochs.read().epoch_at(remote.start).is_none())
    }

    /// Adds the epochs of `tiered`, the history in the object store, that are older than those of this log.
    pub fn restore_remote_epochs(&self, tiered: &LeaderEpochCache) -> Result<(), LogError> {
        let writer = self.writer();
        let Some(remote) = self.remote_offsets() else { return Ok(()) };
        let own = self.leader_epochs();
        let mut epochs = tiered.clone();
        epochs.truncate_from_end(remote.end);
        for entry in own.entries() {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        epochs.truncate_from_start(remote.start);
        // An older epoch that follows a newer one would be dropped: the histories differ.
        if epochs == own || own.entries().iter().any(|e| epochs.epoch_at(e.start_offset) != Some(e.epoch)) {
            return Ok(());
        }
        *self.epochs.write() = epochs;
        self.note_rebuilt_epochs();
        drop(writer);
        self.rewrite_local_start()?;
        self.flush().map(drop)
    }

    /// Writes the file for the local start again, and removes those for other offsets.
    pub(crate) fn rewrite_local_start(&self) -> Result<(), LogError> {
        let end = self.tiered.trimmed_end();
        let state = if self.remote_offsets().is_some() { self.state_if_known(end)? } else { None };
        let _writer = self.writer();
        match self.remote_offsets() {
            Some(remote) if remote.end == end => {
                unless_full(self.record_local_start(end, remote.start, state).map(drop))
            }
            Some(_) => Ok(()),
            None => LocalStart::remove_all(&self.dir),
        }
    }

    /// The state at `offset`; `None` if damage hides it.
    fn state_if_known(&self, offset: Offset) -> Result<Option<CutState>, LogError> {
        match self.state_at(offset) {
            Ok(state) => Ok(Some(state)),
            Err(ExportError::Log(error)) => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Rolls the active segment if it has expired. Otherwise the last records of an idle partition would stay
    /// on its disks.
    fn roll_if_locally_expired(&self, config: &LogConfig, now: Timestamp) -> Result<(), LogError> {
        let active = self.active_segment();
        if active.size() == 0 || config.remote.copy_disable || !is_locally_expired(&active, config, now)? {
            return Ok(());
        }
        let mut writer = self.writer();
        let end = self.log_end_offset();
        if end <= self.high_watermark() && self.active_segment().base_offset() == active.base_offset() {
            writer.roll_at(end, now).map_err(into_log_error)?;
            drop(writer);
            self.flush()?;
        }
        Ok(())
    }

    /// The end of the offsets that may be trimmed (`trim-needs-agreement`).
    pub(super) fn trim_bound(&self, tiered: &TierPointer) -> Offset {
        // Offsets below the tiered start are deleted, so the log start must have reached it before any trim.
        let is_covered =
            tiered.newest.is_some() && !tiered.is_copy && tiered.start <= self.log_start_offset();
        match is_covered && self.agreement(tiered) == Agreement::Agrees {
            true => tiered.end.min(self.high_watermark()),
            false => Offset::ZERO,
        }
    }

    /// The base offset of the oldest segment to keep, which is at most `bound`; `None` if all are kept.
    fn trimmable_end(
        &self,
        bound: Offset,
        config: &LogConfig,
        now: Timestamp,
    ) -> Result<Option<Offset>, LogError> {
        let mut surplus =
            config.local_retention_bytes().map_or(0, |keep| self.size_bytes().saturating_sub(keep));
        let mut end = None;
        for pair in self.segments().windows(2).take_while(|pair| pair[1].base_offset() <= bound) {
            let [segment, next] = pair else { break };
            // The age of lost records is unknown, so the next segment, which is younger, decides.
            let is_damaged =
                segment.size() == 0 || self.is_damaged_in(segment.base_offset(), next.base_offset());
            let dated_by = if is_damaged { next } else { segment };
            let goes = next.base_offset() <= self.log_start_offset()
                || surplus >= segment.size().max(1)
                || dated_by.size() > 0 && is_locally_expired(dated_by, config, now)?;
            if !goes {
                break;
            }
            surplus = surplus.saturating_sub(segment.size());
            end = Some(next.base_offset());
        }
        Ok(end.filter(|end| *end > self.log_start_offset()))
    }

    /// Durably records that the segments below `offset` may be absent. Returns whether the log start is
    /// recorded too. The caller holds the writer's lock.
    fn record_local_start(
        &self,
        offset: Offset,
        log_start: Offset,
        state: Option<CutState>,
    ) -> Result<bool, LogError> {
        let log_dir = self.dir.log_dir();
        let written = state.map(|state| LocalStart::new(self, log_start, state).write(&self.dir));
        let is_complete = match written {
            Some(Ok(())) => true,
            Some(Err(error)) if !error.is_full() => return Err(log_dir.fail(error).into()),
            _ => {
                log_dir
                    .fail_on_disk_error(LocalStart::write_name(&self.dir, offset).map_err(LogError::from))?;
                false
            }
        };
        self.dir.sync()?;
        log_dir.fail_on_disk_error(LocalStart::remove_others(&self.dir, offset).map_err(LogError::from))?;
        Ok(is_complete)
    }
}

/// The time on which most nodes' clocks agree. Without one it returns the earliest possible time, so that no
/// segment expires.
fn agreed_or_earliest(time: DeletionTime) -> Timestamp {
    time.agreed.unwrap_or(Timestamp(i64::MIN))
}

fn is_locally_expired(segment: &Segment, config: &LogConfig, now: Timestamp) -> Result<bool, LogError> {
    let Some(retention_ms) = config.local_retention_ms() else { return Ok(false) };
    let is_expired = || -> Result<bool, LogError> {
        let newest = segment.max_timestamp()?.timestamp;
        // A timestamp in the future must not keep a segment, and all later ones, on the disk (KAFKA-20609).
        let newest = if (0..=now.0).contains(&newest.0) { Some(newest) } else { segment.modified()? };
        Ok(newest.is_some_and(|newest| now.millis_since(newest) > retention_ms))
    };
    if !is_expired()? {
        return Ok(false);
    }
    segment.date()?;
    is_expired()
}
