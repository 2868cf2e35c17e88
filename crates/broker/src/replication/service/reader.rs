//! Reading batches for followers, into buffers that are used again.

use std::collections::VecDeque;

use bytes::Bytes;
use klamm_log::{LogSlice, ReadError};
use klamm_record::Batches;
use klamm_replica::{FetchBounds, FetchError, FollowerFetch};

use crate::blocking::block_in_place;
use crate::partition::PartitionHandle;

/// How many buffers are kept: those of the messages that wait for the transport, and the one being made.
const BUFFERS_MAX: usize = 4;
/// A buffer that is larger is not kept.
const BUFFER_BYTES_MAX: usize = 2 << 20;

/// The records for a fetch.
pub(super) enum Found {
    Batches(Bytes),
    /// A batch that is too large for a message. It stays in its file, and is read part by part.
    LargeBatch(LogSlice),
}

/// Reads for one session.
#[derive(Debug, Default)]
pub(super) struct BatchReader {
    /// Buffers in use, oldest first. A buffer without other references is reused, because mapping and
    /// clearing new memory takes as long as the read.
    given: VecDeque<Bytes>,
}

/// Returns the leader epochs and producers with which a follower restarts its log at a later offset, or
/// `None` if it should copy the records at its offset. It skips records that only the object store has, and
/// with `skips_tiered` also others that the store has.
pub(super) fn read_state(
    partition: &PartitionHandle,
    fetch: &FollowerFetch,
    skips_tiered: bool,
) -> Result<Option<(FetchBounds, Bytes)>, FetchError> {
    let log = partition.log();
    let tiered = partition.tier_pointer().filter(|_| skips_tiered);
    let mut starts = log.follower_starts(fetch.offset, tiered.as_ref()).into_iter().flatten().peekable();
    if starts.peek().is_none() {
        return Ok(None);
    }
    let bounds = partition.check_follower_fetch(fetch)?;
    let state = starts.find_map(|offset| {
        let state = log.state_at(offset);
        let name = partition.partition();
        state.inspect_err(|error| tracing::debug!(partition = %name, %error, "no state for a follower")).ok()
    });
    // A leader does not truncate. If it still leads in this epoch, then it did during the read.
    partition.check_follower_fetch(fetch)?;
    match state {
        Some(state) => Ok(Some((bounds, state.to_bytes()))),
        // The log was trimmed meanwhile, or is being repaired. The follower asks again.
        None if fetch.offset < log.local_start_offset() => Err(FetchError::LogFailed),
        None => Ok(None),
    }
}

impl BatchReader {
    /// Reads whole batches for a fetch. The bounds are those from before the read. `None` if there is nothing
    /// to read after all.
    pub(super) fn read(
        &mut self,
        partition: &PartitionHandle,
        fetch: &FollowerFetch,
        bytes_max: usize,
        message_bytes: usize,
    ) -> Result<Option<(FetchBounds, Found)>, FetchError> {
        let bounds = partition.check_follower_fetch(fetch)?;
        let found = partition.read_for_follower(&bounds, bytes_max).and_then(|slice| match slice {
            Some(slice) if slice.len() > message_bytes && slice.only_batch().is_some() => {
                Ok(Some(Found::LargeBatch(slice)))
            }
            Some(slice) => Ok(whole_batches(&self.fill(&slice)?).map(Found::Batches)),
            None => Ok(None),
        });
        Ok(checked(partition, fetch, found)?.map(|found| (bounds, found)))
    }

    /// Reads a part of a [`Found::LargeBatch`].
    pub(super) fn read_part(
        &mut self,
        partition: &PartitionHandle,
        fetch: &FollowerFetch,
        part: &LogSlice,
    ) -> Result<Bytes, FetchError> {
        let bytes = checked(partition, fetch, self.fill(part).map(Some))?;
        bytes.filter(|bytes| bytes.len() == part.len()).ok_or(FetchError::LogFailed)
    }

    fn fill(&mut self, slice: &LogSlice) -> Result<Bytes, ReadError> {
        let mut buffer = self.free_buffer();
        read_slice(slice, &mut buffer)?;
        let bytes = Bytes::from(buffer);
        if bytes.len() <= BUFFER_BYTES_MAX {
            self.given.push_back(bytes.clone());
        }
        Ok(bytes)
    }

    fn free_buffer(&mut self) -> Vec<u8> {
        if self.given.front().is_some_and(Bytes::is_unique)
            && let Some(free) = self.given.pop_front()
        {
            return free.into();
        }
        if self.given.len() >= BUFFERS_MAX {
            self.given.pop_front();
        }
        Vec::new()
    }
}

/// Leaves out the batch at the end that the limit of the read has cut off. `None` if nothing remains.
fn whole_batches(bytes: &Bytes) -> Option<Bytes> {
    let mut batches = Batches::new(bytes);
    while batches.next().is_some_and(|batch| batch.is_ok()) {}
    (batches.position() > 0).then(|| bytes.slice(..batches.position()))
}

/// Decides whether the result of a read may be sent to the follower.
fn checked<T>(
    partition: &PartitionHandle,
    fetch: &FollowerFetch,
    read: Result<Option<T>, ReadError>,
) -> Result<Option<T>, FetchError> {
    // A leader does not truncate. If it still leads in this epoch, then it did during the read.
    partition.check_follower_fetch(fetch)?;
    match read.inspect_err(|error| partition.count_failed_read(error)) {
        Ok(read) => Ok(read),
        Err(ReadError::OutOfRange { .. } | ReadError::Remote { .. }) => Ok(None),
        // These errors are not logged for each fetch, because the repair logs the damage once.
        Err(ReadError::Damaged { .. } | ReadError::Corrupt { .. }) => Err(FetchError::LogFailed),
        Err(error) => {
            tracing::error!(partition = %partition.partition(), %error, "cannot read records for a follower");
            Err(FetchError::LogFailed)
        }
    }
}

/// Reads the slice into `buffer`. If the page cache lacks a part of it, the thread's other tasks do not wait for the disk.
fn read_slice(slice: &LogSlice, buffer: &mut Vec<u8>) -> Result<(), ReadError> {
    buffer.resize(slice.len(), 0);
    match slice.source().read_cached(buffer, slice.position()) {
        Ok(count) if count == slice.len() => Ok(()),
        _ => block_in_place(|| slice.read_into(buffer)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_when_nobody_holds_it() {
        let mut reader = BatchReader::default();
        let bytes = Bytes::from(vec![7; 1 << 16]);
        let memory = bytes.as_ptr();
        let given = bytes.slice(..10);
        reader.given.push_back(bytes);
        assert!(reader.free_buffer().is_empty(), "the buffer is still in use");
        drop(given);
        let again = reader.free_buffer();
        assert_eq!((again.len(), again.as_ptr()), (1 << 16, memory));
        for _ in 0..10 {
            reader.given.push_back(Bytes::from(vec![1]));
        }
        let held: Vec<_> = reader.given.iter().cloned().collect();
        for _ in 0..10 {
            assert!(reader.free_buffer().is_empty());
        }
        assert!(reader.given.len() < BUFFERS_MAX && !held.is_empty());
    }
}
