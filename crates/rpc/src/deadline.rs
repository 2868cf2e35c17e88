//! How long a call may take.

use std::time::Duration;

use tokio::time::Instant;
use tonic::{Request, Response, Status};

use crate::RpcError;

/// The time at which the caller stops waiting. The call may have been executed nevertheless.
///
/// It applies on both sides: [`request`](Self::request) sends the server the remaining time, and [`run`](Self::run)
/// ends the wait here even while still connecting.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Deadline(Instant);

impl Deadline {
    /// `timeout` from now.
    pub fn after(timeout: Duration) -> Self {
        let now = Instant::now();
        // Longer than any caller waits, and far from an overflow of the clock.
        let furthest = Duration::from_secs(365 * 24 * 3600);
        Self(now + timeout.min(furthest))
    }

    pub const fn instant(self) -> Instant {
        self.0
    }

    /// The remaining time; zero after the deadline.
    pub fn remaining(self) -> Duration {
        self.0.saturating_duration_since(Instant::now())
    }

    /// Whether it has passed.
    pub fn is_over(self) -> bool {
        self.remaining().is_zero()
    }

    /// A request that carries what is left as its `grpc-timeout`.
    pub fn request<T>(self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        // The encoding has at most eight digits; some servers treat a timeout of zero as no timeout.
        request.set_timeout(self.remaining().max(Duration::from_millis(1)));
        request
    }

    /// Waits for `call` until the deadline.
    pub async fn run<T>(
        self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        match tokio::time::timeout_at(self.0, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(RpcError::from(status)),
            Err(_) => Err(RpcError::TimedOut),
        }
    }
}
