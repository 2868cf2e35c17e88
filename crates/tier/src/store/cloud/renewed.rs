//! Keeps a value that another service provides, such as a token or the addresses of a name, so that the store
//! stays in use while that service is slow or down.
//!
//! The old value is used until a new one arrives. The store itself rejects a token that has expired, so no
//! clock of this node decides that.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use crate::store::progress::Progress;

/// How long the result of a renewal is used before the next one begins.
const FRESH: Duration = Duration::from_secs(1);
/// How long after the start of a renewal callers wait for it although there is an old value.
const PATIENCE: Duration = Duration::from_secs(2);
/// The time limit of a renewal. The C library waits 5 s for a dead name server, and does so again for each
/// domain of its search list (resolv.conf(5)).
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(40);
/// An older value is not used, since an address may belong to another host by then.
const AGE_MAX: Duration = Duration::from_secs(86_400);

/// Clones share the value.
#[derive(Clone, derive_more::Debug)]
// Hides the value, which may be a secret.
#[debug("Renewed")]
pub(super) struct Renewed<T>(Arc<watch::Sender<State<T>>>);

struct State<T> {
    /// The last value, and when it arrived.
    value: Option<(T, Instant)>,
    running_since: Option<Instant>,
    last: Option<Ended>,
}

struct Ended {
    at: Instant,
    error: Option<String>,
    /// Whether the renewal succeeded within [`PATIENCE`], so that the next one is worth a wait.
    was_prompt: bool,
}

impl<T: Clone> State<T> {
    fn usable(&self) -> Option<T> {
        self.value.as_ref().filter(|(_, at)| at.elapsed() < AGE_MAX).map(|(value, _)| value.clone())
    }
}

impl<T: Clone + Send + Sync + 'static> Renewed<T> {
    pub(super) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(State { value: None, running_since: None, last: None })))
    }

    /// Why the last renewal has failed, if it has.
    pub(super) fn error(&self) -> Option<String> {
        self.0.borrow().last.as_ref()?.error.clone()
    }

    /// Returns the value, and runs `fetch` if a renewal is due. The renewal has a task of its own, so callers
    /// share it, and it continues if they give up.
    pub(super) async fn get(
        &self,
        fetch: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<T, String> {
        if self.try_begin() {
            tokio::spawn(self.clone().renew(fetch));
        }
        let (running_since, has_value, was_prompt) = {
            let state = self.0.borrow();
            let was_prompt = state.last.as_ref().is_some_and(|last| last.was_prompt);
            (state.running_since, state.usable().is_some(), was_prompt)
        };
        if let Some(since) = running_since.filter(|_| !has_value || was_prompt) {
            let deadline = since + if has_value { PATIENCE } else { RENEWAL_TIMEOUT + PATIENCE };
            let progress = Progress::current();
            progress.allow(RENEWAL_TIMEOUT);
            let mut state = self.0.subscribe();
            let ended = async { drop(state.wait_for(|state| state.running_since != Some(since)).await) };
            let _ = timeout_at(deadline, ended).await;
            progress.note();
        }
        let value = self.0.borrow().usable();
        value.ok_or_else(|| self.error().unwrap_or_else(|| "no response yet".to_owned()))
    }

    fn try_begin(&self) -> bool {
        self.0.send_if_modified(|state| {
            let is_fresh = state.last.as_ref().is_some_and(|last| last.at.elapsed() < FRESH);
            let is_due = state.running_since.is_none() && !is_fresh;
            if is_due {
                state.running_since = Some(Instant::now());
            }
            is_due
        })
    }

    async fn renew(self, fetch: impl Future<Output = Result<T, String>> + Send + 'static) {
        let start = Instant::now();
        // The second task catches a panic, which `object_store` has on some malformed responses.
        let result = match tokio::spawn(timeout(RENEWAL_TIMEOUT, fetch)).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(format!("no response within {} s", RENEWAL_TIMEOUT.as_secs())),
            Err(_) => Err("the request panicked".to_owned()),
        };
        let at = Instant::now();
        self.0.send_modify(|state| {
            let was_prompt = result.is_ok() && at - start < PATIENCE;
            let error = result.map(|value| state.value = Some((value, at))).err();
            state.last = Some(Ended { at, error, was_prompt });
            state.running_since = None;
        });
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::sleep;

    use super::*;
    use crate::store::progress::until_stalled;

    const SECOND: Duration = Duration::from_secs(1);

    async fn after(seconds: u32, value: u8) -> Result<u8, String> {
        sleep(seconds * SECOND).await;
        Ok(value)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_lookup_ends_no_call_and_delays_only_the_first() {
        let addresses = Renewed::new();
        assert_eq!(until_stalled(10 * SECOND, addresses.get(after(25, 1))).await, Some(Ok(1)));
        sleep(FRESH).await;
        let start = Instant::now();
        assert_eq!(addresses.get(after(25, 2)).await, Ok(1));
        assert_eq!(start.elapsed(), Duration::ZERO);
        sleep(26 * SECOND).await;
        assert_eq!(addresses.get(after(25, 3)).await, Ok(2));
    }

    #[tokio::test(start_paused = true)]
    async fn the_old_value_is_used_while_its_source_hangs_or_fails() {
        let token = Renewed::new();
        assert_eq!(token.get(after(0, 1)).await, Ok(1));
        sleep(FRESH).await;
        assert_eq!(token.get(after(1, 2)).await, Ok(2));
        sleep(FRESH).await;
        assert_eq!(token.get(pending()).await, Ok(2));
        sleep(RENEWAL_TIMEOUT + FRESH).await;
        assert_eq!(token.error().as_deref(), Some("no response within 40 s"));
        assert_eq!(token.get(ready(Err("down".to_owned()))).await, Ok(2));
        sleep(AGE_MAX).await;
        assert_eq!(token.get(ready(Err("down".to_owned()))).await, Err("down".to_owned()));
        sleep(FRESH).await;
        assert_eq!((token.get(after(0, 3)).await, token.error()), (Ok(3), None));
    }
}
