//! Delays between retries, limited by a deadline.

use klamm_types::Backoff;
use tokio::time::{Instant, sleep};

use crate::error::ClientError;
use crate::options::ClientOptions;

/// The retries of one operation. Each [`pause`](Self::pause) is twice as long as the previous one, up to a maximum.
#[derive(Debug)]
pub(crate) struct Retries {
    pauses: Backoff,
    deadline: Instant,
}

impl Retries {
    pub(crate) fn new(options: &ClientOptions, deadline: Instant) -> Self {
        Self { pauses: Backoff::new(options.retry_backoff, options.retry_backoff_max), deadline }
    }

    pub(crate) fn for_operation(options: &ClientOptions) -> Self {
        Self::new(options, Instant::now() + options.operation_timeout)
    }

    /// Waits before the next attempt. Returns `cause` if the wait would exceed the deadline.
    pub(crate) async fn pause(&mut self, cause: ClientError) -> Result<(), ClientError> {
        let pause = self.pauses.next_pause();
        if Instant::now() + pause >= self.deadline {
            return Err(cause);
        }
        sleep(pause).await;
        Ok(())
    }
}
