//! Repeats a long task's calls to the object store, since the task would seldom complete if one failed call
//! made it start over.

use std::time::Duration;

use klamm_types::Backoff;

use super::RemoteError;

const ATTEMPTS: usize = 6;
/// The pauses between attempts. They are longer than the cache's backoff, during which the cache would return
/// the same failure without calling the store.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

/// Repeats `call` for about six seconds while the store fails. A missing or altered object is an error at
/// once.
pub async fn with_retries<T, F>(mut call: impl FnMut() -> F) -> Result<T, RemoteError>
where
    F: Future<Output = Result<T, RemoteError>>,
{
    let mut backoff = BACKOFF;
    for _ in 1..ATTEMPTS {
        match call().await {
            Err(error @ RemoteError::Store(_)) if !error.is_damage() => {}
            result => return result,
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
    call().await
}
