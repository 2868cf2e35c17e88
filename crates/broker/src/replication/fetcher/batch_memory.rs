//! The memory in which a follower puts large batches together, shared by the streams from all leaders.
//!
//! A batch gets all of its memory or none. Its stream never waits for it: the fetch is cancelled, and sent again once
//! the memory is reserved. So other partitions go on, and brokers that follow each other cannot deadlock.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A batch within the default `max.message.bytes` never waits. A stream receives only one at a time.
const UNCOUNTED_BYTES_MAX: usize = 1_100 << 10;

#[derive(Clone, Debug)]
pub(crate) struct BatchMemory {
    free: Arc<Semaphore>,
    capacity: u32,
}

/// A buffer that keeps its memory reserved until it is dropped.
#[derive(Debug)]
pub(crate) struct BatchBuffer {
    pub(super) bytes: Vec<u8>,
    pub(super) size_max: usize,
    _memory: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for BatchBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl BatchMemory {
    pub(crate) fn new(capacity: u32) -> Self {
        Self { free: Arc::new(Semaphore::new(capacity as usize)), capacity }
    }

    pub(super) fn try_reserve(&self, size: usize) -> Option<BatchBuffer> {
        let memory = Arc::clone(&self.free).try_acquire_many_owned(self.cost(size)).ok()?;
        Some(BatchBuffer { bytes: Vec::with_capacity(size), size_max: size, _memory: Some(memory) })
    }

    /// Waits behind all earlier calls.
    pub(super) async fn reserve(self, size: usize) -> BatchBuffer {
        // The semaphore is never closed.
        let memory = Arc::clone(&self.free).acquire_many_owned(self.cost(size)).await.ok();
        BatchBuffer { bytes: Vec::with_capacity(size), size_max: size, _memory: memory }
    }

    /// A follower must copy whatever its leader has accepted, so a batch above the capacity is received alone.
    fn cost(&self, size: usize) -> u32 {
        if size <= UNCOUNTED_BYTES_MAX {
            0
        } else {
            u32::try_from(size).unwrap_or(u32::MAX).min(self.capacity)
        }
    }
}
