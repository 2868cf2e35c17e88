//! The broker's side of its registration, session and controlled shutdown. The controller decides on the
//! phase:
//!
//! ```text
//!            registered         metadata applied         shutdown requested                may exit
//!  Starting ────────────▶ Fenced ────────────────▶ Active ──────────────────▶ ShuttingDown ────────▶ Released
//!                                ◀─────fenced──────
//! ```
//!
//! If the controller does not know the broker epoch any more, the broker registers again; if it is shutting
//! down, it is released. If the controller rejects the registration permanently, the phase is `Rejected`.
//!
//! The session is a stream of heartbeats to the active controller. Each response extends the
//! [`SessionLease`], starting at the time when the heartbeat was *sent*. The controller starts its timeout
//! when the heartbeat arrives, so the lease always ends before the session expires, even if this process was
//! paused in between. A broker that is fenced earlier for its silence ends the lease itself (`silence.rs`).

mod confirmations;
mod registration;
mod session;
mod stream;
mod time_keeper;
mod upgrade_check;

use std::error::Error as _;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_metadata::BrokerFile;
use klamm_rpc::Deadline;
use klamm_types::BrokerEpoch;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::Clock;
use crate::controller::client::{ControllerClient, ControllerError};
use crate::metadata::MetadataCache;
use crate::partition::SessionLease;
use crate::supervision::essential;

pub(crate) use confirmations::ConfirmationTask;
use registration::Registrar;
pub use registration::RegistrationFacts;
use stream::{SessionEnd, SessionStreams};

/// The state of a broker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum BrokerPhase {
    /// It is not registered, or must register again.
    Starting,
    Fenced,
    /// It serves clients.
    Active,
    /// The controller moves its leaderships to other brokers. It serves those that no other broker can take.
    ShuttingDown,
    /// It may flush, write its clean-shutdown marker and exit.
    Released,
    /// The controller has rejected it permanently, see [`BrokerLifecycle::rejection`].
    Rejected,
}

/// A broker's state according to the last response of the controller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BrokerState {
    pub phase: BrokerPhase,
    /// The epoch of its last registration; [`BrokerEpoch::NONE`] before the first.
    pub epoch: BrokerEpoch,
}

/// Notified of each new registration of the broker before its session begins.
pub trait RegistrationListener: Send + Sync + fmt::Debug + 'static {
    /// The broker is registered with the new `epoch`. All state that belongs to an earlier epoch must be
    /// dropped.
    fn begin(&self, epoch: BrokerEpoch) -> BoxFuture<'_, ()>;

    /// Whether all replicas can be served, as far as is known. If not, the broker stays fenced until
    /// [`BrokerLifecycle::set_wants_fence`] is called: otherwise it would be elected as leader of partitions
    /// that it cannot serve.
    fn can_serve_all(&self) -> bool;
}

#[derive(Debug)]
pub struct LifecycleOptions {
    /// The broker's data for its registration.
    pub facts: RegistrationFacts,
    /// The values in the broker's configuration file that make it delete data. Heartbeats report them.
    pub defaults: BrokerFile,
    pub client: ControllerClient,
    /// Has the applied metadata offset, which heartbeats report.
    pub cache: Arc<MetadataCache>,
    /// Notified of each new broker epoch before the broker serves anything in it.
    pub incarnations: Box<dyn RegistrationListener>,
    pub clock: Clock,
    /// The lease that the session extends.
    pub lease: SessionLease,
    /// Whether the broker's copy of the metadata shows that no node of an older release can be in the cluster.
    pub is_finalized: bool,
}

/// The state changes that the broker requests with its heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct RequestedTransitions {
    fence: bool,
    /// Another reason for a fence: its threads make no progress, or a hung disk blocks them.
    is_hung: bool,
    shutdown: bool,
    /// Asks not to be unfenced, and not to be protected from the reports of other brokers.
    hears_no_peer: bool,
    /// Asks for more time, because the process waits for the CPU.
    is_busy: bool,
}

/// The task that registers the broker and maintains its session. Clones refer to the same task.
#[derive(Clone, Debug)]
pub struct BrokerLifecycle {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: watch::Sender<BrokerState>,
    requested: watch::Sender<RequestedTransitions>,
    contact: watch::Sender<ControllerContact>,
    /// See [`BrokerLifecycle::fenced_for_standstill`].
    is_fenced_for_standstill: watch::Sender<bool>,
    rejection: std::sync::OnceLock<ControllerError>,
    task: parking_lot::Mutex<Option<JoinHandle<()>>>,
}

/// The last response of a controller, or the request to shut down if that was later.
#[derive(Clone, Copy, Debug)]
struct ControllerContact {
    at: Instant,
    session_timeout: Duration,
}

/// The broker was not released in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the controlled shutdown was not approved in time; the broker is {phase:?}")]
pub struct NotReleased {
    /// The phase that the broker is in instead.
    pub phase: BrokerPhase,
}

impl BrokerLifecycle {
    /// Registers the broker and maintains its session, until the controller lets it exit or
    /// [`stop`](Self::stop) is called. Must be called within a tokio runtime.
    pub fn start(options: LifecycleOptions) -> Self {
        let state = BrokerState { phase: BrokerPhase::Starting, epoch: BrokerEpoch::NONE };
        let shared = Arc::new(Shared {
            state: watch::Sender::new(state),
            requested: watch::Sender::default(),
            is_fenced_for_standstill: watch::Sender::default(),
            contact: watch::Sender::new(ControllerContact {
                at: Instant::now(),
                session_timeout: SESSION_TIMEOUT_DEFAULT,
            }),
            rejection: std::sync::OnceLock::new(),
            task: parking_lot::Mutex::new(None),
        });
        let requested = shared.requested.subscribe();
        let task = LifecycleTask { shared: Arc::clone(&shared), options, requested };
        let task = tokio::spawn(essential("the session with the controller", task.run()));
        *shared.task.lock() = Some(task);
        Self { shared }
    }

    pub fn state(&self) -> BrokerState {
        *self.shared.state.borrow()
    }

    /// Waits until the broker's state satisfies `condition`, and returns it; `None` if it does not by the
    /// deadline.
    pub async fn wait_until(
        &self,
        mut condition: impl FnMut(BrokerState) -> bool,
        deadline: Deadline,
    ) -> Option<BrokerState> {
        let mut state = self.shared.state.subscribe();
        let reached = state.wait_for(|state| condition(*state));
        tokio::time::timeout_at(deadline.instant(), reached).await.ok()?.ok().map(|state| *state)
    }

    /// Waits until the controller has rejected the broker permanently, and returns the reason. The node must
    /// stop then.
    pub async fn rejection(&self) -> ControllerError {
        let mut state = self.shared.state.subscribe();
        loop {
            if let Some(rejection) = self.shared.rejection.get() {
                return rejection.clone();
            }
            if state.changed().await.is_err() {
                // The sender lives as long as `self`.
                return std::future::pending().await;
            }
        }
    }

    /// Sets whether the whole broker should be fenced. This is needed while it cannot serve some replicas and
    /// has not reported to the controller which ones.
    pub fn set_wants_fence(&self, fence: bool) {
        self.shared.set_wants_fence(fence);
    }

    /// Sets whether the broker should be fenced because it makes no progress.
    pub fn set_hung(&self, value: bool) {
        self.shared
            .requested
            .send_if_modified(|requested| std::mem::replace(&mut requested.is_hung, value) != value);
    }

    /// Whether the broker is fenced, and is hung. Its clients must then be disconnected. Before the fence,
    /// they would find no new leaders.
    pub(crate) fn fenced_for_standstill(&self) -> watch::Receiver<bool> {
        self.shared.is_fenced_for_standstill.subscribe()
    }

    /// Sets whether the process waits for the CPU. Returns whether that is a change.
    pub(crate) fn set_busy(&self, value: bool) -> bool {
        self.shared
            .requested
            .send_if_modified(|requested| std::mem::replace(&mut requested.is_busy, value) != value)
    }

    /// Sets whether all pings to other brokers are late. The controller learns of a change at once.
    pub(crate) fn set_hears_no_peer(&self, value: bool) {
        let set = |requested: &mut RequestedTransitions| {
            std::mem::replace(&mut requested.hears_no_peer, value) != value
        };
        self.shared.requested.send_if_modified(set);
    }

    /// Requests a controlled shutdown and waits until the controller allows the broker to exit. By then, its
    /// leaderships have moved to other brokers, except where no other replica can lead. Returns at once if
    /// the broker is not registered.
    ///
    /// # Errors
    /// [`NotReleased`] if this takes longer than the deadline, or if no controller responds for a session
    /// timeout: the quorum may have been stopped first. Later calls then fail at once. The broker may exit
    /// nevertheless; the cluster then treats it like a crashed broker.
    pub async fn shut_down(&self, deadline: Deadline) -> Result<(), NotReleased> {
        let is_new = self
            .shared
            .requested
            .send_if_modified(|requested| !std::mem::replace(&mut requested.shutdown, true));
        if is_new {
            self.shared.contact.send_modify(|contact| contact.at = Instant::now());
        }
        let mut contact = self.shared.contact.subscribe();
        let done = |state: BrokerState| matches!(state.phase, BrokerPhase::Released | BrokerPhase::Rejected);
        let controller_lost = async {
            loop {
                let ControllerContact { at, session_timeout } = *contact.borrow_and_update();
                let response = tokio::time::timeout_at(at + session_timeout, contact.changed()).await;
                // The sender lives as long as `self`, so this can only be the timeout.
                if !matches!(response, Ok(Ok(()))) {
                    return;
                }
            }
        };
        let released = tokio::select! {
            biased;
            released = self.wait_until(done, deadline) => released.is_some(),
            () = controller_lost => false,
        };
        if released { Ok(()) } else { Err(NotReleased { phase: self.state().phase }) }
    }

    /// Ends the session, even if the controller has not released the broker.
    pub async fn stop(&self) {
        let task = self.shared.task.lock().take();
        if let Some(task) = task {
            task.abort();
            // The only possible error is that the task was aborted.
            let _ = task.await;
        }
    }
}

impl Shared {
    fn set_wants_fence(&self, fence: bool) {
        self.requested.send_if_modified(|requested| std::mem::replace(&mut requested.fence, fence) != fence);
    }

    fn set(&self, phase: BrokerPhase, epoch: BrokerEpoch) {
        let is_fenced = phase == BrokerPhase::Fenced && self.requested.borrow().is_hung;
        self.is_fenced_for_standstill.send_if_modified(|was| std::mem::replace(was, is_fenced) != is_fenced);
        self.state.send_if_modified(|state| {
            let new = BrokerState { phase, epoch };
            let old = std::mem::replace(state, new);
            if old != new {
                info!(from = ?old.phase, to = ?phase, broker_epoch = %epoch, "broker state");
            }
            old != new
        });
    }
}

struct LifecycleTask {
    shared: Arc<Shared>,
    options: LifecycleOptions,
    requested: watch::Receiver<RequestedTransitions>,
}

/// How long to wait before registering again after a temporary rejection. Usually, the controller still has a
/// session of the broker's previous process.
const DUPLICATE_PAUSE: Duration = Duration::from_millis(100);
/// The session timeout until a controller has sent it.
const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(3);
/// How long to try to register before logging a warning and trying again.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

impl LifecycleTask {
    async fn run(mut self) {
        let mut registrar = Registrar::new(self.options.facts.clone());
        loop {
            let previous = self.shared.state.borrow().epoch;
            self.shared.set(BrokerPhase::Starting, previous);
            let registered = match self.register(&mut registrar).await {
                Ok(Some(registered)) => registered,
                Ok(None) => return self.shared.set(BrokerPhase::Released, previous),
                Err(rejection) => {
                    let cause = rejection.source().map(ToString::to_string).unwrap_or_default();
                    warn!(error = %rejection, cause, "the controller rejected the registration of this broker");
                    // Set once: the task ends here.
                    let _ = self.shared.rejection.set(rejection);
                    return self.shared.set(BrokerPhase::Rejected, previous);
                }
            };
            let epoch = BrokerEpoch(registered.broker_epoch);
            self.shared.set(BrokerPhase::Fenced, epoch);
            // Request the fence before the first heartbeat of the new epoch, or the controller may unfence
            // the broker.
            if !self.options.incarnations.can_serve_all() {
                self.shared.set_wants_fence(true);
            }
            self.options.incarnations.begin(epoch).await;
            let mut streams = SessionStreams::new(&self.options, &registered, self.requested.clone());
            let on_response = |phase, session_timeout| {
                self.shared.contact.send_replace(ControllerContact { at: Instant::now(), session_timeout });
                self.shared.set(phase, epoch);
            };
            let end = streams.run(on_response).await;
            self.options.lease.end();
            match end {
                SessionEnd::Released => return self.shared.set(BrokerPhase::Released, epoch),
                SessionEnd::EpochRejected => {}
            }
        }
    }

    /// Tries to register until this succeeds or is rejected permanently; `None` if the broker should shut
    /// down instead.
    async fn register(
        &mut self,
        registrar: &mut Registrar,
    ) -> Result<Option<klamm_pb::controller::v1::Registered>, ControllerError> {
        let mut requested = self.requested.clone();
        // An error means that all handles are gone, so there will be no more requests.
        let must_stop = async { requested.wait_for(|requested| requested.shutdown).await.is_ok() };
        tokio::select! {
            biased;
            true = must_stop => Ok(None),
            registered = registrar.register(&self.options) => registered.map(Some),
        }
    }
}

#[cfg(test)]
#[path = "lifecycle_test.rs"]
mod tests;
