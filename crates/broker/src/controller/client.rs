//! Sends requests to the active controller: finds it in the quorum, follows it, and repeats only what may be
//! repeated.

mod api;
mod quorum;
mod requests;

use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1 as pb;
use klamm_rpc::{
    ChannelPool, Deadline, NodeAddress, NodeIdentity, RetryBudget, RpcError, TrafficClass, jittered,
};
use klamm_types::{Backoff, ErrorCode, Offset};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

pub use api::{ControllerApi, QuorumDescription, QuorumReplica};
use quorum::Quorum;
pub use requests::{ControllerRequest, Repeat};

/// How many hints are followed at once before a pause.
const FOLLOWS_MAX: u32 = 3;
/// The longest pause between attempts in a long outage. A broker must find a new controller within its session.
const PAUSE_MAX: Duration = Duration::from_millis(250);
/// All calls together may retry this often at once, and then once in each interval.
const RETRY_BUDGET: (u32, Duration) = (500, Duration::from_millis(5));
/// The pauses beyond that budget, and after a controller has said that it is overloaded.
const OVERLOAD_PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

/// Settings of a [`ControllerClient`].
#[derive(Clone, Debug)]
pub struct ControllerClientConfig {
    pub identity: NodeIdentity,
    /// The addresses of the controllers (`controller.quorum.voters` or
    /// `controller.quorum.bootstrap.servers`), at least one. They report further ones.
    pub quorum: Vec<NodeAddress>,
    /// The timeout for one node, if the request may be repeated at another one. Default 1 s.
    pub attempt_timeout: Duration,
    /// The first and the longest pause between two rounds of asking. Default 5 and 50 ms: a failover waits
    /// for them.
    pub pauses: (Duration, Duration),
    /// This broker's `num.partitions`, which goes with every topic that it creates; 0 if it is not set.
    pub num_partitions: u32,
    /// The same for `default.replication.factor`.
    pub default_replication_factor: u32,
}

impl ControllerClientConfig {
    /// Default options with these controllers.
    pub fn new(identity: NodeIdentity, quorum: Vec<NodeAddress>) -> Self {
        let pauses = (Duration::from_millis(5), Duration::from_millis(50));
        Self {
            identity,
            quorum,
            attempt_timeout: Duration::from_secs(1),
            pauses,
            num_partitions: 0,
            default_replication_factor: 0,
        }
    }
}

/// Why a request to the active controller failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ControllerError {
    /// The controller rejected it; nothing was changed.
    #[error("the controller rejected the request: {code}: {message}")]
    Rejected { code: ErrorCode, message: String },
    /// No active controller was found in time; nothing was changed.
    #[error("timed out waiting for an active controller: {last}")]
    NotFound {
        /// The error of the last node.
        last: RpcError,
    },
    /// The request was sent and not answered: it may have been carried out, or still be.
    #[error("no response from the controller: {cause}")]
    OutcomeUnknown { cause: RpcError },
    /// The request is invalid, so no other controller would accept it.
    #[error("the request to the controller is invalid")]
    Impossible(#[source] RpcError),
    /// The response lacks this field.
    #[error("the controller's response has no {0}")]
    MissingField(&'static str),
}

impl ControllerError {
    /// Whether it is certain that nothing was changed.
    pub const fn is_without_effect(&self) -> bool {
        match self {
            Self::Rejected { .. } | Self::NotFound { .. } => true,
            Self::OutcomeUnknown { .. } | Self::MissingField(_) => false,
            Self::Impossible(error) => error.is_without_effect(),
        }
    }
}

/// The result of a change that was carried out.
#[derive(Clone, PartialEq, Debug)]
pub struct Submitted {
    /// The offset of the change in the metadata log.
    /// [`MetadataCache::wait_for`](crate::metadata::MetadataCache::wait_for) waits until it is applied here.
    pub applied: Offset,
    /// The result of each item, in the order of the request; never an error for the whole request.
    pub outcome: pb::submit_response::Outcome,
}

/// A client of the active controller. Clones share the knowledge of its address.
#[derive(Clone, Debug)]
pub struct ControllerClient {
    config: Arc<ControllerClientConfig>,
    pool: ChannelPool,
    quorum: Arc<Mutex<Quorum>>,
    /// The address of the last known active controller.
    active: Arc<watch::Sender<Option<NodeAddress>>>,
    /// The last controller that has refused this node as one of another quorum.
    foreign: Arc<Mutex<Option<NodeAddress>>>,
    retries: Arc<RetryBudget>,
}

impl ControllerClient {
    /// A client that looks for the active controller at the addresses of `config`.
    pub fn new(config: ControllerClientConfig, pool: ChannelPool) -> Self {
        let quorum = Arc::new(Mutex::new(Quorum::new(config.quorum.clone())));
        let retries = Arc::new(RetryBudget::new(RETRY_BUDGET.0, RETRY_BUDGET.1));
        Self {
            config: Arc::new(config),
            retries,
            pool,
            quorum,
            active: Arc::default(),
            foreign: Arc::default(),
        }
    }

    /// The identity that this node sends with its calls.
    pub fn identity(&self) -> &NodeIdentity {
        &self.config.identity
    }
}

impl ControllerClient {
    /// The controller to ask now, and a channel to it for heartbeats. Callers open long-lived streams themselves.
    pub(crate) fn session_target(&self) -> Result<(NodeAddress, Channel), RpcError> {
        let address = self.lock().target().clone();
        let channel = self.channel(&address, TrafficClass::Liveness)?;
        Ok((address, channel))
    }

    /// The controller to ask now, but none of `avoided` if there is another, and a channel to it for the metadata.
    pub(crate) fn target_other_than(
        &self,
        avoided: &[NodeAddress],
    ) -> Result<(NodeAddress, Channel), RpcError> {
        let address = self.lock().target_other_than(avoided).clone();
        let channel = self.channel(&address, TrafficClass::Control)?;
        Ok((address, channel))
    }

    /// Records that `address` failed, so that another node is asked next. If it did not respond, also closes
    /// its connection, which may be dead. Returns whether to retry at once, because a node named the active
    /// controller.
    pub(crate) fn on_failure(&self, address: &NodeAddress, error: &RpcError) -> bool {
        if matches!(error, RpcError::TimedOut) {
            self.pool.on_timeout(address, TrafficClass::Control);
            self.pool.on_timeout(address, TrafficClass::Liveness);
        }
        if matches!(error, RpcError::ForeignQuorum { .. }) {
            *self.foreign.lock() = Some(address.clone());
        }
        let hint = match error {
            RpcError::NotActiveController { hint } => hint.as_ref(),
            _ => None,
        };
        self.lock().on_failure(address, hint)
    }

    /// The last controller that has refused this node as one of another quorum, if any has.
    pub fn foreign_controller(&self) -> Option<NodeAddress> {
        self.foreign.lock().clone()
    }

    /// Records that `address` has responded as the active controller. Streams are notified even if that was
    /// known: the feed may have switched to another controller meanwhile, and would not notice for seconds if
    /// that one stood still.
    pub(crate) fn on_served(&self, address: &NodeAddress) {
        self.active.send_replace(Some(address.clone()));
    }

    /// Closes the unused connections to other controllers than the active one, whose keep-alives are not
    /// free.
    pub(crate) fn close_standby_connections(&self) {
        if let Some(active) = &*self.active.borrow() {
            self.pool.retain(|address| address == active);
        }
    }

    /// Subscribes to changes of the active controller.
    pub(crate) fn active_changes(&self) -> ActiveChanges {
        let mut active = self.active.subscribe();
        active.mark_unchanged();
        ActiveChanges(active)
    }

    /// The pauses between attempts to find the active controller.
    pub(crate) fn backoff(&self) -> Backoff {
        jittered(Backoff::new(self.config.pauses.0, self.config.pauses.1).slowing_to(PAUSE_MAX))
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Quorum> {
        self.quorum.lock()
    }

    fn channel(&self, address: &NodeAddress, class: TrafficClass) -> Result<Channel, RpcError> {
        let invalid = |error: klamm_rpc::AddressError| RpcError::Unreachable { reason: error.to_string() };
        self.pool.channel(address, class).map_err(invalid)
    }

    /// Sends `request` to the active controller until it responds, `timeout` has passed, or the request must
    /// not be repeated.
    ///
    /// # Errors
    /// [`ControllerError`]. Errors of single items are part of the output.
    pub async fn call<R: ControllerRequest>(
        &self,
        mut request: R,
        timeout: Duration,
    ) -> Result<R::Output, ControllerError> {
        let deadline = Deadline::after(timeout);
        let mut backoff = self.backoff();
        let mut overload_pauses = jittered(OVERLOAD_PAUSES);
        let mut follows = 0;
        let mut foreign = Vec::new();
        let repeat = request.repeat();
        // The error of an attempt that may have been carried out.
        let mut in_doubt = None;
        loop {
            let active = self.active_changes();
            let address = self.lock().target().clone();
            let error = match self.attempt(&address, &mut request, deadline, active).await {
                Ok(response) => {
                    self.on_served(&address);
                    return R::output(response);
                }
                Err(error) => error,
            };
            tracing::debug!(%address, request = std::any::type_name::<R>(), %error, "call to the controller failed");
            let is_named = self.on_failure(&address, &error);
            let is_final = match error {
                // A single controller may have the wrong cluster id or secret itself.
                RpcError::ForeignCluster { .. } => {
                    foreign.retain(|known| *known != address);
                    foreign.push(address);
                    foreign.len() * 2 > self.lock().nodes().len()
                }
                _ => !error.is_retryable(),
            };
            if is_final {
                let unknown = in_doubt.map(|cause| ControllerError::OutcomeUnknown { cause });
                return Err(unknown.unwrap_or(ControllerError::Impossible(error)));
            }
            if repeat != Repeat::Always && !error.is_without_effect() {
                if repeat == Repeat::IfWithoutEffect || !matches!(error, RpcError::Lost { .. }) {
                    return Err(ControllerError::OutcomeUnknown { cause: error });
                }
                in_doubt = Some(error.clone());
            }
            // Pause if two nodes keep referring to each other.
            follows = if is_named { (follows + 1) % FOLLOWS_MAX } else { 0 };
            let pause = if matches!(error, RpcError::Overloaded { .. }) || !self.retries.try_take() {
                overload_pauses.next_pause()
            } else if follows > 0 {
                Duration::ZERO
            } else {
                backoff.next_pause()
            };
            if deadline.remaining() <= pause {
                let unknown = in_doubt.map(|cause| ControllerError::OutcomeUnknown { cause });
                return Err(unknown.unwrap_or(ControllerError::NotFound { last: error }));
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn attempt<R: ControllerRequest>(
        &self,
        address: &NodeAddress,
        request: &mut R,
        deadline: Deadline,
        mut active: ActiveChanges,
    ) -> Result<R::Response, RpcError> {
        let repeat = request.repeat();
        let deadline = match repeat {
            Repeat::Always => deadline.min(Deadline::after(self.config.attempt_timeout)),
            Repeat::AfterFailover | Repeat::IfWithoutEffect => deadline,
        };
        request.address(self.config.identity.caller(), millis(deadline.remaining()));
        let call = deadline.run(R::send(self.channel(address, R::CLASS)?, deadline.request(request.clone())));
        if repeat != Repeat::AfterFailover {
            return call.await;
        }
        let replaced = || Err(RpcError::Lost { reason: "another controller is active".to_owned() });
        active.unless_away_from(address, call).await.unwrap_or_else(replaced)
    }

    /// Adds the addresses of voters to those that are asked.
    pub(crate) fn learn_voters(&self, voters: &[NodeAddress]) {
        let mut quorum = self.lock();
        voters.iter().for_each(|address| quorum.learn(address));
    }

    /// The addresses of all known controllers.
    pub(crate) fn controllers(&self) -> Vec<NodeAddress> {
        self.lock().nodes().to_vec()
    }

    /// Sends `request` once to the controller at `address`. If that is the active one, all other calls and
    /// streams move to it. This finds a successor without waiting for the timeout of a controller that does
    /// not respond.
    pub(crate) async fn call_at<R: ControllerRequest>(
        &self,
        address: &NodeAddress,
        request: R,
    ) -> Result<R::Response, RpcError> {
        let response = self.ask_once(address, request).await?;
        self.lock().on_served(address);
        self.on_served(address);
        Ok(response)
    }

    async fn ask_once<R: ControllerRequest>(
        &self,
        address: &NodeAddress,
        mut request: R,
    ) -> Result<R::Response, RpcError> {
        let deadline = Deadline::after(self.config.attempt_timeout);
        request.address(self.config.identity.caller(), millis(deadline.remaining()));
        deadline.run(R::send(self.channel(address, R::CLASS)?, deadline.request(request))).await
    }
}

/// See [`ControllerClient::active_changes`].
#[derive(Debug)]
pub(crate) struct ActiveChanges(watch::Receiver<Option<NodeAddress>>);

impl ActiveChanges {
    /// Waits until another node than `address` becomes the known active controller. May be cancelled and
    /// called again.
    pub(crate) async fn away_from(&mut self, address: &NodeAddress) {
        loop {
            if self.0.changed().await.is_err() {
                // The sender is gone, so nothing can change any more.
                return std::future::pending().await;
            }
            if self.0.borrow_and_update().as_ref().is_some_and(|active| active != address) {
                return;
            }
        }
    }

    /// The result of a call to `address`, or `None` as soon as another node is known to be active. A
    /// controller that stands still would otherwise hold up the caller until the call times out.
    pub(crate) async fn unless_away_from<T>(
        &mut self,
        address: &NodeAddress,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        tokio::select! {
            biased;
            result = call => Some(result),
            () = self.away_from(address) => None,
        }
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

impl From<pb::RequestError> for ControllerError {
    fn from(error: pb::RequestError) -> Self {
        Self::Rejected { code: ErrorCode::from_peer(error.code), message: error.message }
    }
}

#[cfg(test)]
pub(crate) mod fake;

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;
