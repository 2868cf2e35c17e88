//! Shares the threads among the connections of clients, and lets the broker's own tasks go first.
//!
//! A *turn* is one poll of a connection's task. Whenever turns add up to a time slice, the task of the last one yields.
//! tokio resumes it only after it has run the other ready tasks and polled the sockets (`task::yield_now`). While as
//! many tasks yield as there are threads, no turn begins: a connection that is woken only enters the queue. So
//! replication waits for only a few turns, however many clients have work.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use klamm_schedule::{FairQueue, Flow};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::client::{Client, Contention, nanos, thread_processor_time};
use super::logins::Login;
use super::wait_time::WaitTime;

const SLICE: Duration = Duration::from_millis(2);
/// What a quiet connection can save up. It also covers a turn during which the system has stopped the thread.
const CREDIT: Duration = Duration::from_millis(4);
/// A queue that empties within this time is a burst, as when one record wakes hundreds of consumers.
const BURST_MAX: Duration = Duration::from_millis(750);
/// The least that a turn costs.
const COST_MIN: Duration = Duration::from_micros(20);
/// With this many waiting connections for each thread, the broker is crowded.
const CROWD_PER_THREAD: usize = 8;

#[derive(Debug)]
pub(crate) struct Turns {
    threads: usize,
    /// How much of the current time slice is used, in nanoseconds.
    used: AtomicU64,
    /// What the last connection without a login has cost until it had its name, in nanoseconds.
    naming_cost: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    waiting: FairQueue<oneshot::Sender<Grant>>,
    wait_time: WaitTime,
    /// Tasks that were woken for their turn, and have not begun it.
    granted: usize,
    /// Tasks that yield at the end of a time slice.
    yielding: usize,
}

/// Dropped before the turn runs, so a turn that blocks on a disk holds up no other.
#[derive(Debug)]
struct Grant {
    turns: Arc<Turns>,
    is_crowded: bool,
}

impl Drop for Grant {
    fn drop(&mut self) {
        let mut state = self.turns.state.lock();
        state.granted -= 1;
        self.turns.grant(state);
    }
}

struct Yielding<'a>(&'a Arc<Turns>);

impl Drop for Yielding<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.yielding -= 1;
        self.0.grant(state);
    }
}

impl Turns {
    pub(crate) fn new(threads: usize) -> Arc<Self> {
        let waiting = FairQueue::new(nanos(CREDIT));
        let state = State { waiting, wait_time: WaitTime::after(BURST_MAX), granted: 0, yielding: 0 };
        Arc::new(Self {
            threads,
            used: AtomicU64::new(0),
            naming_cost: AtomicU64::new(0),
            state: Mutex::new(state),
        })
    }

    pub(crate) fn wait_time(&self) -> Duration {
        self.state.lock().wait_time.total()
    }

    /// Polls `work` only in the turns of `client`. A turn is paid for in the queue for the next one.
    ///
    /// A new connection pays in advance, while it still counts among the unnamed ones. Otherwise those would cost nothing
    /// and always go first: clients that time out would open connections faster than their share can close them.
    pub(crate) async fn run<T>(
        self: &Arc<Self>,
        client: &Client,
        mut login: Option<Login>,
        mut work: Pin<&mut (dyn Future<Output = T> + Send)>,
    ) -> T {
        let mut flow = Flow::default();
        let mut naming_cost = (login.is_none() && !client.is_named()).then_some(0);
        let mut prepaid = naming_cost.map_or(0, |_| self.naming_cost.load(Ordering::Relaxed));
        let mut unpaid = login.as_ref().map_or(prepaid, Login::take_debt);
        loop {
            flow.path = client.path();
            flow.request_cost = Some(client.request_cost());
            let contention = self.wait_for_turn(&mut flow, unpaid.max(nanos(COST_MIN))).await;
            let meter = Meter::start(contention.is_crowded || contention.waited >= SLICE || login.is_some());
            client.on_turn_begun(meter.began + SLICE, contention);
            let polled = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await;
            let cost = nanos(meter.cost());
            client.on_thread_time(cost);
            let yielding = self.spend(cost);
            login = login.filter(|_| !client.is_named());
            unpaid = login.as_mut().map_or(cost.saturating_sub(prepaid), |login| login.on_turn_ended(cost));
            prepaid = prepaid.saturating_sub(cost);
            naming_cost = naming_cost.map(|spent| nanos(SLICE).min(spent + cost));
            if let Some(spent) = naming_cost.take_if(|_| client.is_named()) {
                self.naming_cost.store(spent, Ordering::Relaxed);
            }
            if yielding.is_some() {
                tokio::task::yield_now().await;
            } else if polled.is_pending() {
                until_woken().await;
            }
            if let Poll::Ready(output) = polled {
                return output;
            }
        }
    }

    async fn wait_for_turn(self: &Arc<Self>, flow: &mut Flow, cost: u64) -> Contention {
        let Some(granted) = self.enter(flow, cost) else { return Contention::default() };
        let since = Instant::now();
        let is_crowded = granted.await.is_ok_and(|grant| grant.is_crowded);
        Contention { waited: since.elapsed(), is_crowded }
    }

    /// Enters the queue, unless the turn may begin at once.
    fn enter(self: &Arc<Self>, flow: &mut Flow, cost: u64) -> Option<oneshot::Receiver<Grant>> {
        let mut state = self.state.lock();
        if state.waiting.is_empty() && state.yielding < self.threads {
            flow.on_served_at_once();
            return None;
        }
        let (grant, granted) = oneshot::channel();
        state.waiting.push(flow, cost, grant);
        let len = state.waiting.len();
        state.wait_time.set_len(len);
        Some(granted)
    }

    /// Counts a turn. If that ends the time slice, its task must yield while it holds the result.
    fn spend(self: &Arc<Self>, cost: u64) -> Option<Yielding<'_>> {
        if self.used.fetch_add(cost, Ordering::Relaxed).saturating_add(cost) < nanos(SLICE) {
            return None;
        }
        self.used.store(0, Ordering::Relaxed);
        self.state.lock().yielding += 1;
        Some(Yielding(self))
    }

    /// Of a crowd, this wakes one connection for each thread. The others stay in the queue, where a later one can still
    /// pass them. A few are all woken, or each would wait for a further round of the broker's own tasks.
    fn grant(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let crowd = CROWD_PER_THREAD * self.threads;
        while (state.granted < self.threads || state.granted + state.waiting.len() <= crowd)
            && state.yielding < self.threads
            && let Some(next) = state.waiting.pop()
        {
            let len = state.waiting.len();
            state.wait_time.set_len(len);
            if !next.is_closed() {
                state.granted += 1;
                let grant = Grant { turns: self.clone(), is_crowded: len >= crowd };
                // A grant that cannot be sent is dropped, which takes the lock.
                MutexGuard::unlocked(&mut state, || drop(next.send(grant)));
            }
        }
    }
}

/// Measures the cost of a turn.
///
/// A container that has used up its processor time stands still for up to 100 ms, which is not the fault of the
/// current turn. So a long turn costs its processor time. Reading that takes a system call, which a calm broker
/// saves: there, a turn costs at most a time slice.
struct Meter {
    began: Instant,
    processor_time: Option<Duration>,
}

impl Meter {
    fn start(is_exact: bool) -> Self {
        Self { began: Instant::now(), processor_time: is_exact.then(thread_processor_time) }
    }

    fn cost(&self) -> Duration {
        match (self.began.elapsed(), self.processor_time) {
            (elapsed, Some(before)) if elapsed > SLICE => thread_processor_time().saturating_sub(before),
            (elapsed, _) => elapsed.min(SLICE),
        }
    }
}

/// Completes at the next poll of the task, for which the last poll of the work has registered it.
async fn until_woken() {
    let mut is_woken = false;
    poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

#[cfg(test)]
#[path = "turns_test.rs"]
mod tests;
