//! Counts what each user and client id takes of the broker.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_schedule::SharePath;
use parking_lot::Mutex;

/// Accounts without a connection are not removed while there are fewer accounts than this.
const KEPT_MIN: usize = 1 << 10;

/// The names under which connections share the broker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientName {
    pub listener: Arc<str>,
    /// `None` until a connection has logged in and sent a request.
    pub user: Option<Box<str>>,
    pub client_id: Box<str>,
}

/// What some connections have taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub thread_time: Duration,
    /// How long they have waited for memory, disks and the write window.
    pub waited: Duration,
    /// The bytes of Produce requests.
    pub bytes_in: u64,
    /// The bytes of fetched records.
    pub bytes_out: u64,
}

/// The counters of one [`ClientName`].
#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) path: SharePath,
    pub(super) thread_nanos: AtomicU64,
    pub(super) waited_nanos: AtomicU64,
    pub(super) bytes_in: AtomicU64,
    pub(super) bytes_out: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct Accounts {
    /// Its key is random, so a client cannot choose a name with the numbers of another.
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    by_name: HashMap<ClientName, Arc<Account>>,
    /// How many accounts the last pruning has left.
    in_use: usize,
}

impl State {
    fn prune(&mut self) {
        self.by_name.retain(|_, account| Arc::strong_count(account) > 1);
        self.in_use = self.by_name.len();
        self.by_name.shrink_to(2 * self.in_use);
    }
}

impl Accounts {
    pub(super) fn open(&self, name: ClientName) -> Arc<Account> {
        let hasher = &self.hasher;
        let path = [
            hasher.hash_one(&name.listener),
            hasher.hash_one((&name.listener, &name.user)),
            hasher.hash_one(&name),
        ];
        let mut state = self.state.lock();
        if state.by_name.len() >= KEPT_MIN.max(2 * state.in_use) {
            state.prune();
        }
        state.by_name.entry(name).or_insert_with(|| Arc::new(Account { path, ..Account::default() })).clone()
    }

    /// The usage of all clients that were active since the last call.
    pub(crate) fn take_usage(&self) -> Vec<(ClientName, Usage)> {
        let take = |counter: &AtomicU64| counter.swap(0, Ordering::Relaxed);
        let mut state = self.state.lock();
        let active = state.by_name.iter().filter_map(|(name, account)| {
            let usage = Usage {
                thread_time: Duration::from_nanos(take(&account.thread_nanos)),
                waited: Duration::from_nanos(take(&account.waited_nanos)),
                bytes_in: take(&account.bytes_in),
                bytes_out: take(&account.bytes_out),
            };
            (usage != Usage::default()).then(|| (name.clone(), usage))
        });
        let active = active.collect();
        state.prune();
        active
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(client_id: &str) -> ClientName {
        ClientName { listener: "CLIENTS".into(), user: Some("alice".into()), client_id: client_id.into() }
    }

    #[test]
    fn short_lived_names_are_forgotten_and_open_ones_keep_their_usage() {
        let accounts = Accounts::default();
        let open = accounts.open(name("open"));
        open.bytes_in.store(7, Ordering::Relaxed);
        for number in 0..3 * KEPT_MIN {
            let path = accounts.open(name(&number.to_string())).path;
            assert!(path[..2] == open.path[..2] && path[2] != open.path[2]);
        }
        assert!(accounts.state.lock().by_name.len() <= KEPT_MIN);
        assert_eq!(accounts.take_usage(), [(name("open"), Usage { bytes_in: 7, ..Usage::default() })]);
        assert_eq!(accounts.take_usage(), []);
        assert_eq!(accounts.state.lock().by_name.len(), 1);
    }
}
