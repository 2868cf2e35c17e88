//! Repeats a request while the leadership of its partition moves, as Kafka's clients do.

use std::time::Duration;

use klamm_client::{ClientError, Cluster};
use klamm_protocol::ErrorCode;
use klamm_types::TopicPartition;
use tokio::time::{Instant, sleep};

/// The pause after an error.
pub(crate) const PAUSE: Duration = Duration::from_millis(10);
/// A partition that has no new leader by then is unavailable, which counts as an error.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends `request` until a leader of `at` responds. A move thus shows as latency, and not as an error.
pub(crate) async fn following_leader<T, F: Future<Output = Result<T, ClientError>>>(
    cluster: &Cluster,
    at: &TopicPartition,
    request: impl Fn() -> F,
) -> Result<T, ClientError> {
    let mut deadline = None;
    loop {
        let result = request().await;
        let has_moved =
            matches!(&result, Err(ClientError::Api(error)) if error.code == ErrorCode::NotLeaderOrFollower);
        if !has_moved || *deadline.get_or_insert(Instant::now() + MOVE_TIMEOUT) <= Instant::now() {
            return result;
        }
        cluster.mark_stale(at);
        sleep(PAUSE).await;
    }
}
