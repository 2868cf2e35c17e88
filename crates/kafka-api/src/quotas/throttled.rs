//! Which clients the quotas have delayed, in bounded memory.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_security::quota::QuotaKind;
use parking_lot::Mutex;
use tokio::time::Instant;

/// At this number, the half with the least throttle time is forgotten.
const CLIENTS_MAX: usize = 10_000;
/// Clients choose their ids, which may have 32 KiB.
const NAME_CHARS_MAX: usize = 200;
/// A client is forgotten this long after its last delay.
const RETENTION: Duration = Duration::from_secs(3_600);
/// Delays with shorter pauses between them are one streak.
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// A shorter streak is only a burst.
const STREAK_MIN: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ThrottledClient {
    pub user: String,
    pub client_id: String,
    /// The name of the quota, such as `producer_byte_rate`.
    pub quota: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub struct Throttling {
    /// For how long at least one of the client's connections was delayed.
    pub time: Duration,
    streak_start: Instant,
    until: Instant,
}

impl Throttling {
    /// Whether the quota keeps delaying the client.
    pub fn is_ongoing(&self) -> bool {
        self.until - self.streak_start >= STREAK_MIN && Instant::now() < self.until + PAUSE_MAX
    }
}

#[derive(Debug, Default)]
pub(crate) struct ThrottledClients(Mutex<BTreeMap<ThrottledClient, Throttling>>);

impl ThrottledClients {
    pub(super) fn record(&self, user: &str, client_id: &str, kind: QuotaKind, delay: Duration) {
        let [user, client_id] = [user, client_id].map(|name| name.chars().take(NAME_CHARS_MAX).collect());
        let now = Instant::now();
        let mut clients = self.0.lock();
        if clients.len() >= CLIENTS_MAX {
            *clients = worst_first(std::mem::take(&mut *clients)).into_iter().take(CLIENTS_MAX / 2).collect();
        }
        let new = Throttling { time: Duration::ZERO, streak_start: now, until: now };
        let known = clients.entry(ThrottledClient { user, client_id, quota: kind.key() }).or_insert(new);
        if now > known.until + PAUSE_MAX {
            known.streak_start = now;
        }
        let from = known.until.max(now);
        known.until = from.max(now + delay);
        known.time += known.until - from;
    }

    /// Those that are being delayed come first, then those with the most throttle time.
    pub(crate) fn list(&self) -> Vec<(ThrottledClient, Throttling)> {
        let mut clients = self.0.lock();
        clients.retain(|_, known| known.until.elapsed() < RETENTION);
        let copy = clients.clone();
        drop(clients);
        worst_first(copy)
    }
}

fn worst_first(clients: BTreeMap<ThrottledClient, Throttling>) -> Vec<(ThrottledClient, Throttling)> {
    let mut sorted = Vec::from_iter(clients);
    sorted.sort_by_cached_key(|(_, known)| std::cmp::Reverse((known.is_ongoing(), known.time)));
    sorted
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn overlapping_delays_count_once_and_only_a_streak_is_ongoing() {
        let clients = ThrottledClients::default();
        let state =
            || Vec::from_iter(clients.list().iter().map(|(_, one)| (one.time.as_secs(), one.is_ongoing())));
        for _ in 0..3 {
            clients.record("alice", "loader", QuotaKind::ProducerBytes, 2 * SECOND);
        }
        assert_eq!(state(), [(2, false)]);
        advance(3 * SECOND).await;
        clients.record("alice", "loader", QuotaKind::ProducerBytes, SECOND);
        assert_eq!(state(), [(3, true)]);
        advance(SECOND + PAUSE_MAX).await;
        assert_eq!(state(), [(3, false)]);
        advance(RETENTION).await;
        assert_eq!(state(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_crowd_of_client_ids_does_not_displace_the_worst() {
        let clients = ThrottledClients::default();
        clients.record("alice", "loader", QuotaKind::ProducerBytes, 2 * SECOND);
        for id in 0..CLIENTS_MAX {
            clients.record("bob", &id.to_string(), QuotaKind::RequestTime, SECOND);
        }
        let listed = clients.list();
        assert!(listed.len() < CLIENTS_MAX && listed[0].0.client_id == "loader");
    }
}
