//! The unacknowledged batches of one partition, in order.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use klamm_protocol::messages::ProduceResponse;
use klamm_protocol::messages::produce_response::PartitionProduceResponse;
use klamm_types::Offset;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::{Delivered, ProduceError};
use crate::error::ClientError;

pub(super) type ResponseFuture = Pin<Box<dyn Future<Output = Result<ProduceResponse, ClientError>> + Send>>;

/// The caller that waits for a record, and the buffer space that the record uses until then.
pub(super) struct Waiter {
    pub(super) done: oneshot::Sender<Result<Delivered, ProduceError>>,
    pub(super) _room: OwnedSemaphorePermit,
}

pub(super) struct Batch {
    pub(super) bytes: Bytes,
    pub(super) deadline: Instant,
    pub(super) waiters: Vec<Waiter>,
    /// `None` while the batch must be sent, for the first time or again.
    pub(super) response: Option<ResponseFuture>,
}

/// The batches in flight. Sent batches come before unsent ones.
#[derive(Default)]
pub(super) struct Window {
    batches: VecDeque<Batch>,
}

impl Batch {
    /// Reports the records' offsets to the waiting callers.
    pub(super) fn complete(self, response: &PartitionProduceResponse) {
        let base = (response.base_offset >= 0).then_some(Offset(response.base_offset));
        for (i, waiter) in (0..).zip(self.waiters) {
            let offset = base.and_then(|base| base.checked_plus(i));
            // The caller may have stopped waiting.
            let _ = waiter.done.send(Ok(Delivered { offset }));
        }
    }

    /// Reports an error to the waiting callers.
    pub(super) fn fail(self, error: &ProduceError) {
        for waiter in self.waiters {
            // The caller may have stopped waiting.
            let _ = waiter.done.send(Err(error.clone()));
        }
    }
}

impl Window {
    pub(super) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn push(&mut self, batch: Batch) {
        self.batches.push_back(batch);
    }

    pub(super) fn front(&self) -> Option<&Batch> {
        self.batches.front()
    }

    pub(super) fn pop(&mut self) -> Option<Batch> {
        self.batches.pop_front()
    }

    pub(super) fn next_unsent(&mut self) -> Option<&mut Batch> {
        self.batches.iter_mut().find(|batch| batch.response.is_none())
    }

    /// Drops all pending responses, so that all batches are sent again in order.
    pub(super) fn rewind(&mut self) {
        for batch in &mut self.batches {
            batch.response = None;
        }
    }

    /// Waits for the response to the first batch. Never returns if that batch was not sent.
    pub(super) async fn response(&mut self) -> Result<ProduceResponse, ClientError> {
        match self.batches.front_mut().and_then(|batch| batch.response.as_mut()) {
            Some(response) => response.await,
            None => std::future::pending().await,
        }
    }
}
