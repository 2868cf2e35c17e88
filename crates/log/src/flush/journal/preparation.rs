//! Shortens the reset of a journal that has bytes of many segments.
//!
//! A reset writes out all that these segments have in the page cache, while the journal takes no flush. So most of that
//! is written shortly before, one segment at a time. Durability does not depend on it, since the reset syncs whatever is
//! unsynced then.

use std::sync::Arc;

use super::{Journal, Preparation, SYNC_THREADS};
use crate::error::StorageError;

/// The preparation begins when the journal's free room is its capacity divided by this number.
const ROOM_PART: u64 = 8;

impl Journal {
    /// Returns whether the caller must now have [`prepare_reset`](Self::prepare_reset) run on another thread.
    pub(crate) fn begin_preparing_reset(&self) -> bool {
        // The caller must not wait for a reset.
        let Some(mut state) = self.state.try_lock() else { return false };
        let capacity = self.limits.capacity(state.segments.len());
        let is_due = state.preparation == Preparation::NotBegun
            && capacity > self.limits.file_bytes_max
            && state.file.as_ref().is_some_and(|file| file.end >= capacity - capacity / ROOM_PART);
        if is_due {
            state.preparation = Preparation::Running;
        }
        is_due
    }

    /// Syncs the segments, and again those that were written meanwhile as long as that halves their number. The next
    /// flush then finds the journal full. A reset that comes first ends this.
    pub(crate) fn prepare_reset(&self) -> Result<(), StorageError> {
        let mut count_max = usize::MAX;
        loop {
            let mut state = self.state.lock();
            let unsynced: Vec<_> =
                state.segments.values().filter(|file| file.is_dirty()).map(Arc::clone).collect();
            if unsynced.len() <= SYNC_THREADS || unsynced.len() > count_max {
                if state.preparation == Preparation::Running {
                    state.preparation = Preparation::Done;
                }
                return Ok(());
            }
            drop(state);
            count_max = unsynced.len() / 2;
            for file in unsynced {
                if self.state.lock().preparation != Preparation::Running {
                    return Ok(());
                }
                file.sync()?;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_record::{BatchBuilder, Compression, NewRecord};
    use klamm_types::{BrokerId, LeaderEpoch, PartitionId, Timestamp, TopicId, TopicName, TopicPartition};

    use super::*;
    use crate::fs::{CrashPlan, MemoryFs, Operation};
    use crate::{AppendOrigin, GroupFlush, JournalLimits, Log, LogManager, ManagerOptions};

    const NOW: Timestamp = Timestamp(1_700_000_000_000);

    fn open(fs: &MemoryFs) -> LogManager {
        let journal =
            JournalLimits { file_bytes_max: 8_000, grown_bytes_max: 64_000, ..JournalLimits::default() };
        let options =
            ManagerOptions { journal, ..ManagerOptions::new(vec!["/data".into()], BrokerId(1), "cluster") };
        LogManager::open(Arc::new(fs.clone()), options, &|_| Arc::default(), NOW).unwrap().0
    }

    fn append(log: &Log) {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.append(&NewRecord::new(NOW, None, Some(b"value"))).unwrap();
        log.append_as_leader(&builder.build().unwrap(), LeaderEpoch(0), AppendOrigin::Client, NOW).unwrap();
    }

    #[test]
    fn a_prepared_reset_syncs_only_what_was_written_since_and_loses_nothing() {
        let fs = MemoryFs::new();
        let manager = open(&fs);
        for number in 0..20 {
            let partition = TopicPartition::new(TopicName::new("orders").unwrap(), PartitionId(number));
            let log = manager.create(&partition, TopicId([1; 16]), Arc::default(), NOW).unwrap();
            append(&log);
            log.flush().unwrap();
        }
        let logs = manager.logs();
        let journal = logs[0].flush.journal.read().clone().unwrap();
        let mut group = GroupFlush::new(Arc::clone(&journal));
        let ends = |logs: &[Arc<Log>]| logs.iter().map(|log| log.log_end_offset().0).sum::<i64>();
        for _ in 0..2 {
            while !journal.begin_preparing_reset() {
                logs.iter().for_each(|log| append(log));
                assert!(group.flush(&logs).unwrap().logs.is_empty());
            }
            assert!(!journal.begin_preparing_reset(), "one thread prepares");
            journal.prepare_reset().unwrap();
            append(&logs[0]);
            assert!(group.flush(&logs).unwrap().is_full);
            let syncs = fs.calls(Operation::SyncData);
            journal.reset().unwrap();
            assert_eq!(fs.calls(Operation::SyncData) - syncs, 2, "one segment and the journal");
            let recovered = open(&fs.crash_point().power_cut(&CrashPlan::nothing_pending()));
            assert_eq!(ends(&recovered.logs()), ends(&logs));
        }
    }
}
