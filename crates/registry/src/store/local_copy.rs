//! This node's copy of the topic: the state that its records have built, and how far it has been read. A
//! writer can watch the offsets at which it tries to append, to learn whose records ended up there.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use klamm_protocol::Uuid;
use klamm_record::{BatchError, Batches};
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard, RecursiveRwLockWriteGuard};

use super::partition::Leader;
use crate::state::{GivenIds, Record, State};

/// The largest size of a batch after decompression.
const BATCH_BYTES_MAX: u64 = 256 << 20;
/// The most skipped records that are logged. Further ones are only counted.
const SKIPPED_LOGGED_MAX: u64 = 100;

/// How far the topic has been read.
#[derive(Clone, Debug, Default)]
pub(super) struct LogEnd {
    pub offset: i64,
    /// The leader that was last read from, or `None` if there is no topic.
    pub leader: Option<Leader>,
}

impl LogEnd {
    pub(super) fn topic_id(&self) -> Option<Uuid> {
        self.leader.as_ref().map(|leader| leader.topic_id)
    }

    pub(super) fn is_at(&self, other: &Self) -> bool {
        self.offset == other.offset && self.topic_id() == other.topic_id()
    }
}

/// The state, and the end of the records that it results from.
#[derive(Default)]
pub(super) struct Contents {
    pub state: State,
    pub end: LogEnd,
    pub applied_records: u64,
    pub skipped_records: u64,
}

/// The offsets at which this node tries to write, and the records that were read there.
#[derive(Default)]
struct Watched {
    offsets: Range<i64>,
    records: Vec<Record>,
}

#[derive(Default)]
pub(super) struct LocalCopy {
    contents: RecursiveRwLock<Contents>,
    /// A writer holds this while it waits for `contents`, whose lock lets readers overtake it.
    turnstile: Mutex<()>,
    /// This lock is taken after that of `contents`.
    watched: Mutex<Watched>,
    is_loaded: AtomicBool,
}

impl LocalCopy {
    pub(super) fn read(&self) -> RecursiveRwLockReadGuard<'_, Contents> {
        drop(self.turnstile.lock());
        self.contents.read()
    }

    fn write(&self) -> RecursiveRwLockWriteGuard<'_, Contents> {
        let _turn = self.turnstile.lock();
        self.contents.write()
    }

    /// Takes the read lock without blocking, for short reads. It overtakes a waiting writer, since that
    /// writer may be waiting for a long decision which holds the read lock.
    pub(super) fn try_read(&self) -> Option<RecursiveRwLockReadGuard<'_, Contents>> {
        self.contents.try_read()
    }

    /// Whether the topic has been read to its end since the last [`Self::clear`].
    pub(super) fn is_loaded(&self) -> bool {
        self.is_loaded.load(Ordering::Acquire)
    }

    pub(super) fn set_loaded(&self) {
        self.is_loaded.store(true, Ordering::Release);
    }

    /// Forgets all records, so that the topic is read from its start.
    pub(super) fn clear(&self) {
        self.is_loaded.store(false, Ordering::Release);
        let mut contents = self.write();
        *contents = Contents { state: contents.state.emptied(), ..Contents::default() };
        *self.watched.lock() = Watched::default();
    }

    /// Tells the state the highest schema ids that the cluster remembers, so that it assigns only higher
    /// ones.
    pub(super) fn note_given(&self, given: GivenIds) {
        self.write().state.note_given(given);
    }

    pub(super) fn set_end(&self, end: LogEnd) {
        self.write().end = end;
    }

    /// Keeps the next `count` records for [`Self::take_watched`]. Returns `false` if the copy no longer ends
    /// at `end`.
    pub(super) fn watch(&self, end: &LogEnd, count: usize) -> bool {
        let contents = self.read();
        let is_unchanged = contents.end.is_at(end);
        if is_unchanged {
            let offsets = end.offset..end.offset.saturating_add_unsigned(count as u64);
            *self.watched.lock() = Watched { offsets, records: Vec::new() };
        }
        is_unchanged
    }

    /// The records that were read at `end` since [`Self::watch`].
    pub(super) fn take_watched(&self, end: &LogEnd) -> Vec<Record> {
        let watched = std::mem::take(&mut *self.watched.lock());
        if watched.offsets.start == end.offset { watched.records } else { Vec::new() }
    }

    /// Applies the batches of a fetch response, and may block. Readers see all records of a batch or none.
    pub(super) fn apply(&self, batches: &[u8]) -> Result<(), BatchError> {
        for (index, batch) in Batches::new(batches).enumerate() {
            let batch = match batch {
                // The size limit of a response may cut its last batch.
                Err(BatchError::Truncated { .. }) if index > 0 => break,
                batch => batch?,
            };
            batch.verify_crc()?;
            let mut records = batch.records(BATCH_BYTES_MAX)?;
            let mut contents = self.write();
            let mut watched = self.watched.lock();
            while let Some(record) = records.next_record()? {
                let offset = record.offset.0;
                if offset < contents.end.offset || batch.attributes().is_control() {
                    continue;
                }
                let key = record.key.unwrap_or_default();
                if watched.offsets.contains(&offset) {
                    watched
                        .records
                        .push(Record { key: key.to_vec(), value: record.value.map(<[u8]>::to_vec) });
                }
                if let Err(reason) = contents.state.apply(key, record.value) {
                    contents.skipped_records += 1;
                    if contents.skipped_records <= SKIPPED_LOGGED_MAX {
                        tracing::warn!(offset, %reason, "schema registry skipped a record of its topic");
                    }
                } else {
                    contents.applied_records += 1;
                }
            }
            contents.end.offset = contents.end.offset.max(batch.next_offset().0);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn only_short_reads_overtake_a_waiting_writer() {
        let copy = LocalCopy::default();
        thread::scope(|scope| {
            let long_read = copy.read();
            scope.spawn(|| copy.set_end(LogEnd { offset: 7, leader: None }));
            while !copy.turnstile.is_locked() {
                thread::yield_now();
            }
            let later_read = scope.spawn(|| copy.read().end.offset);
            assert_eq!(copy.try_read().unwrap().end.offset, 0);
            drop(long_read);
            assert_eq!(later_read.join().unwrap(), 7);
        });
    }
}
