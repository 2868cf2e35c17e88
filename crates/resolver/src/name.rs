//! The lookups and the last addresses of one host name.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long the result of a lookup is used before the next one begins.
pub(crate) const FRESH: Duration = Duration::from_millis(250);
/// How long after the start of a lookup callers wait for it although addresses are known.
pub(crate) const PATIENCE: Duration = Duration::from_millis(100);
/// A lookup that takes this long is reported.
const SLOW: Duration = Duration::from_secs(1);
/// How glibc and musl begin the texts of `EAI_AGAIN` and `EAI_FAIL`. The standard library hides the code.
const SERVER_FAILURES: [&str; 3] = ["Temporary failure", "Try again", "Non-recoverable"];

pub(crate) type StartLookup = Arc<dyn Fn(Lookup) + Send + Sync>;

pub(crate) struct Name {
    host: String,
    start: StartLookup,
    /// Notifies when a lookup ends.
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    addresses: Vec<SocketAddr>,
    /// How many lookups have found addresses, or found that the name does not exist.
    answers: u64,
    running_since: Option<Instant>,
    last: Option<Ended>,
}

struct Ended {
    at: Instant,
    took: Duration,
    error: Option<String>,
}

impl State {
    fn error(&self) -> Option<&str> {
        self.last.as_ref()?.error.as_deref()
    }
}

impl Name {
    pub(crate) fn new(host: &str, start: StartLookup) -> Self {
        Self { host: host.to_owned(), start, state: watch::Sender::default() }
    }

    pub(crate) fn looked_up_at(&self) -> Option<Instant> {
        self.state.borrow().last.as_ref().map(|last| last.at)
    }

    pub(crate) async fn resolve(self: Arc<Self>, port: u16) -> io::Result<Addresses> {
        let mut ends = self.state.subscribe();
        let mut has_ended = true;
        if let Some(since) = self.look_up_if_due() {
            if self.state.borrow().addresses.is_empty() {
                let _ = ends.changed().await;
            } else {
                has_ended = timeout_at(since + PATIENCE, ends.changed()).await.is_ok();
            }
        }
        let state = self.state.borrow();
        if state.addresses.is_empty() {
            return Err(io::Error::other(state.error().unwrap_or("the name has no address")));
        }
        let mut sockets = state.addresses.clone();
        sockets.iter_mut().for_each(|socket| socket.set_port(port));
        let is_current = has_ended && state.error().is_none();
        Ok(Addresses { sockets, kept: (!is_current).then(|| (Arc::clone(&self), state.answers)) })
    }

    pub(crate) async fn refresh(self: Arc<Self>) -> Option<Trouble> {
        let mut ends = self.state.subscribe();
        if self.look_up_if_due().is_some() {
            let _ = ends.changed().await;
        }
        let state = self.state.borrow();
        let last = state.last.as_ref().filter(|_| !state.addresses.is_empty())?;
        let slow = (last.took >= SLOW).then_some(Trouble::Slow(last.took));
        last.error.clone().map(Trouble::Failing).or(slow)
    }

    /// Returns when the running lookup began, or `None` if the last result is fresh.
    fn look_up_if_due(self: &Arc<Self>) -> Option<Instant> {
        let mut is_due = false;
        let mut since = None;
        self.state.send_if_modified(|state| {
            let is_fresh = state.last.as_ref().is_some_and(|last| last.at.elapsed() < FRESH);
            is_due = state.running_since.is_none() && !is_fresh;
            if is_due {
                state.running_since = Some(Instant::now());
            }
            since = state.running_since;
            false
        });
        if is_due {
            (self.start)(Lookup { name: Arc::clone(self), result: None });
        }
        since
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)
    }
}

/// A running lookup. It fails if it is dropped without a result.
#[derive(Debug)]
pub struct Lookup {
    name: Arc<Name>,
    result: Option<io::Result<Vec<SocketAddr>>>,
}

impl Lookup {
    pub fn host(&self) -> &str {
        &self.name.host
    }

    /// Ends the lookup. The ports of the addresses are ignored.
    pub fn finish(mut self, result: io::Result<Vec<SocketAddr>>) {
        self.result = Some(result);
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let (answer, error) = match self.result.take() {
            Some(Ok(addresses)) => (Some(addresses), None),
            // The old address of a name that no longer exists may be given to another host.
            Some(Err(error)) => (is_unknown_name(&error).then(Vec::new), Some(error.to_string())),
            None => (None, Some("cannot start a DNS lookup".to_owned())),
        };
        let at = Instant::now();
        self.name.state.send_modify(|state| {
            if let Some(addresses) = answer {
                state.addresses = addresses;
                state.answers += 1;
            }
            let took = at - state.running_since.take().unwrap_or(at);
            state.last = Some(Ended { at, took, error });
        });
    }
}

fn is_unknown_name(error: &io::Error) -> bool {
    let text = error.to_string();
    error.raw_os_error().is_none() && !SERVER_FAILURES.iter().any(|failure| text.contains(failure))
}

/// What is wrong with the lookups of a name whose addresses are known.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Trouble {
    Slow(Duration),
    Failing(String),
}

/// The addresses of a host, in the order in which to try them. There is at least one.
#[derive(Debug)]
pub struct Addresses {
    pub sockets: Vec<SocketAddr>,
    /// If they are from an earlier lookup: the name, and its number of answers.
    kept: Option<(Arc<Name>, u64)>,
}

impl Addresses {
    pub(crate) fn literal(socket: SocketAddr) -> Self {
        Self { sockets: vec![socket], kept: None }
    }

    /// Whether DNS has just returned them. If not, the host may have moved.
    pub fn are_current(&self) -> bool {
        self.kept.is_none()
    }

    /// What a connection to `peer`, one of these addresses, must keep checking. `None` if they are current.
    pub fn unconfirmed(self, peer: SocketAddr) -> Option<Unconfirmed> {
        self.kept.map(|(name, answers)| Unconfirmed { name, answers, peer, is_outdated: OnceLock::new() })
    }
}

/// The address of a connection that was opened without waiting for DNS. If another node has that address by now, the
/// connection works and would never be replaced.
#[derive(Debug)]
pub struct Unconfirmed {
    name: Arc<Name>,
    answers: u64,
    peer: SocketAddr,
    /// Only one answer counts, since some name servers return another subset of the addresses each time.
    is_outdated: OnceLock<bool>,
}

impl Unconfirmed {
    /// Whether DNS has since answered without this address. It never waits, and repeats a lookup that has failed.
    pub fn is_outdated(&self) -> bool {
        let state = self.name.state.borrow();
        if state.answers > self.answers {
            let is_gone = || state.addresses.iter().all(|address| address.ip() != self.peer.ip());
            return *self.is_outdated.get_or_init(is_gone);
        }
        drop(state);
        self.name.look_up_if_due();
        false
    }
}
