//! Switches a log to its copy in another log directory.
//!
//! ```text
//!   old directory            new directory             after a crash
//!   orders-3                 orders-3.<id>-future      the old log is served, and copied again
//!   orders-3.<id>-moved      orders-3.<id>-future      the old log gets its name back
//!   orders-3.<id>-moved      orders-3                  the new log is served, and the old one deleted
//!   orders-3.<id>-delete     orders-3                  done
//! ```
//! Each step is durable before the next, so two directories never have the partition's name
//! (`one-log-after-move`). That also holds for a start with only one of the disks: it cannot serve a log that
//! the other one has replaced.
//!
//! The [`Log`] itself stays, with all that it has in memory. Only its files are opened again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use klamm_types::{Offset, Timestamp};

use super::deletion::name_out_of_the_way;
use super::log_move::LogMove;
use super::move_recovery::MOVED;
use super::{LogManager, ManagedDir};
use crate::disk::log_dir::OffsetKind;
use crate::error::{Describe as _, LogError};
use crate::log::Log;

/// The most bytes of segments that are copied while appends wait.
const LAST_PASS_BYTES_MAX: u64 = 16 << 20;

impl LogManager {
    /// Copies the rest of the log and continues with the copy. Appends and flushes wait meanwhile; reads do
    /// not. Returns the number of copied bytes, or `None` if too much is left or the log is being compacted
    /// or repaired. The caller then continues to [`copy`](LogMove::copy).
    ///
    /// # Errors
    /// Those of [`copy`](LogMove::copy). The log stays where it is, unless a disk has failed during the
    /// renames: its [`log_dir`](crate::LogReader::log_dir) may then be the new one, and may be out of
    /// service.
    pub fn switch(&self, moving: &mut LogMove, now: Timestamp) -> Result<Option<u64>, LogError> {
        let log = Arc::clone(&moving.log);
        let Some(_rewriting) = log.rewriting.try_lock() else { return Ok(None) };
        let _writer = log.writer();
        let _running = log.flush.exclude();
        moving.check()?;
        let (Some(source), Some(target)) = (self.managed(log.log_dir()), self.managed(&moving.target)) else {
            return Err(LogError::Deleted(log.partition().clone()));
        };
        if moving.plan(true)? > LAST_PASS_BYTES_MAX {
            return Ok(None);
        }
        let bytes = moving.copy_pending(u64::MAX, true)?;
        moving.check_complete()?;
        target.dir.fail_on_error(self.fs.sync_dir(&moving.path).describe("sync", &moving.path))?;
        log.segments().iter().try_for_each(|segment| log.flush.release_from_journal(segment))?;
        let partition = log.partition();
        target.switching.lock().insert(partition.clone());
        let prepared = self.prepare_target(&log, source, target);
        prepared.inspect_err(|_| _ = target.switching.lock().remove(partition))?;
        // After an error from here on, only the next start can tell which directory has the log. So the
        // partition then stays in `switching` of both, which keeps its checkpoint entries there.
        source.switching.lock().insert(partition.clone());
        log.dir.rename_then(&name_out_of_the_way(partition, MOVED), || ())?;
        let old = log.dir.path();
        let new = target.dir.path().join(partition.to_string());
        let renamed = target.dir.fail_on_error(self.fs.rename(&moving.path, &new).describe("rename", &new));
        let renamed = renamed.and_then(|()| target.dir.sync());
        self.adopt_copy(&log, target);
        renamed?;
        target.switching.lock().remove(partition);
        source.switching.lock().remove(partition);
        self.delete_copy(&source.dir, partition, &old, (now, log.config().file_delete_delay_ms))?;
        Ok(Some(bytes))
    }

    /// Fails if the target has a directory with the partition's name. Otherwise durably writes the log's
    /// entries into the target's checkpoint files.
    fn prepare_target(&self, log: &Log, source: &ManagedDir, target: &ManagedDir) -> Result<(), LogError> {
        let partition = log.partition();
        let path = target.dir.path().join(partition.to_string());
        if self.fs.stat(&path).describe("look up", &path)?.is_some() {
            return Err(LogError::Damaged { path, reason: "it belongs to no open log".to_owned() });
        }
        for kind in OffsetKind::ALL {
            if kind == OffsetKind::RecoveryPoint && target.points_lost {
                continue;
            }
            let offset = log.checkpoint_entry(kind);
            let differs = |stored: Option<Offset>| stored.unwrap_or(Offset::ZERO) != offset;
            target.dir.update_offset(kind, partition, |stored| differs(stored).then_some(offset))?;
        }
        Ok(source.dir.check()?)
    }

    /// Lets `log` use the files, the journal and the threads of `target`.
    fn adopt_copy(&self, log: &Log, target: &ManagedDir) {
        let all: Vec<_> = self.dirs.iter().map(|managed| Arc::clone(&managed.dir)).collect();
        let index = all.iter().take_while(|dir| !Arc::ptr_eq(dir, &target.dir)).count();
        self.count_out(log);
        target.log_count.fetch_add(1, Ordering::Relaxed);
        // The path first, or a reader could open an old file again.
        log.dir.move_to(&all, index);
        for segment in log.segments().iter() {
            segment.files().into_iter().for_each(|file| file.on_moved());
        }
        log.use_journal(&target.journal);
        target.flusher.queue().adopt(log);
        *log.flush.tail.lock() = None;
        // As after a truncation, a read or a check that has failed on an old file is repeated.
        log.offsets.truncations.fetch_add(1, Ordering::AcqRel);
        log.forget_bound_position();
    }
}
