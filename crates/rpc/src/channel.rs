//! Channels to other nodes.

pub(crate) mod address;
pub(crate) mod tcp;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use klamm_resolver::Resolver;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::channel::tcp::TcpConnector;
use crate::link::LinkConnector;
use crate::traffic_class::URGENT_FRAME_BYTES_MAX;
use crate::{AddressError, Deadline, LinkTls, NodeAddress, RetryBudget, RpcError, TrafficClass};

/// The most connections that one hedged call uses.
const HEDGED_ATTEMPTS_MAX: usize = 4;
/// All hedged calls of one channel may open this many connections at once, and then one in each interval.
const HEDGE_BUDGET: (u32, Duration) = (4, Duration::from_millis(500));
/// A timeout does not replace a channel that is younger. With TLS on a long link, connecting may take longer than one
/// call waits, and would then begin anew for each call.
const CHANNEL_AGE_MIN: Duration = Duration::from_secs(5);
/// How long each of its attempts may take.
const HEDGED_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest HTTP/2 frame that is accepted, 1 MiB. Large frames cost less CPU time per byte.
pub(crate) const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The longest list of headers that is accepted.
pub(crate) const HEADER_BYTES_MAX: u32 = 16 << 10;

/// Settings of a [`ChannelPool`].
#[derive(Clone, Debug)]
pub struct ChannelConfig {
    /// How long a connection waits for the addresses of a name, and then for TCP. Default 1 s.
    pub connect_timeout: Duration,
    pub resolver: Resolver,
    /// `None`, the default, connects in plain text.
    pub tls: Option<LinkTls>,
}

impl Default for ChannelConfig {
    fn default() -> Self {
        Self { connect_timeout: Duration::from_secs(1), resolver: Resolver::system().clone(), tls: None }
    }
}

/// One channel per node and traffic class, shared by all callers.
///
/// A channel connects with its first call, and reconnects with the first call after the connection broke. A call to a
/// node that is down fails as soon as the system refuses the connection, so the caller must pause between attempts
/// ([`Backoff`](klamm_types::Backoff)). Every call needs a [`Deadline`](crate::Deadline), since there is no other timeout
/// for connecting.
#[derive(Clone, Debug)]
pub struct ChannelPool {
    config: ChannelConfig,
    channels: Arc<Mutex<HashMap<(NodeAddress, TrafficClass), PooledChannel>>>,
    urgent_runtime: Option<Handle>,
    other_runtime: Option<Handle>,
    window_bytes_max: u32,
}

#[derive(Clone, Debug)]
struct PooledChannel {
    channel: Channel,
    connector: TcpConnector,
    created: Instant,
    hedges: Arc<RetryBudget>,
}

impl ChannelPool {
    /// A pool without channels. Each channel runs on the runtime of its first caller.
    pub fn new(config: ChannelConfig) -> Self {
        Self {
            config,
            channels: Arc::default(),
            urgent_runtime: None,
            other_runtime: None,
            window_bytes_max: u32::MAX,
        }
    }

    /// Runs new channels of [urgent](TrafficClass::is_urgent) classes on `urgent`, and the rest on `other`. Without
    /// this, a first caller on a busy runtime would delay all later callers.
    #[must_use]
    pub fn running_on(self, urgent: &Handle, other: &Handle) -> Self {
        Self { urgent_runtime: Some(urgent.clone()), other_runtime: Some(other.clone()), ..self }
    }

    /// Limits the bytes that the other node may send ahead on each new channel.
    #[must_use]
    pub fn with_window_limit(self, window_bytes_max: u32) -> Self {
        Self { window_bytes_max, ..self }
    }

    /// The channel to `address` in `traffic_class`. Must be called within a tokio runtime.
    pub fn channel(
        &self,
        address: &NodeAddress,
        traffic_class: TrafficClass,
    ) -> Result<Channel, AddressError> {
        Ok(self.pooled(address, traffic_class)?.channel)
    }

    fn pooled(
        &self,
        address: &NodeAddress,
        traffic_class: TrafficClass,
    ) -> Result<PooledChannel, AddressError> {
        let key = (address.clone(), traffic_class);
        let mut channels = self.channels.lock();
        if let Some(pooled) = channels.get(&key).filter(|pooled| !pooled.connector.is_outdated()) {
            return Ok(pooled.clone());
        }
        let (channel, connector) = self.new_channel(address, traffic_class)?;
        let pooled = PooledChannel {
            channel,
            connector,
            created: Instant::now(),
            hedges: Arc::new(RetryBudget::new(HEDGE_BUDGET.0, HEDGE_BUDGET.1)),
        };
        channels.insert(key, pooled.clone());
        Ok(pooled)
    }

    /// Makes a call that changes nothing, and repeats it on a new connection after each `interval` without a
    /// result. A single connection may stall although the node is fine: TCP pauses ever longer after lost
    /// packets, and a firewall may have forgotten the connection. The first result counts, and the connection
    /// that brought a response stays in the pool. The new connections have a budget, since their handshakes are work
    /// for a node that may only be busy.
    pub async fn call_hedged<T, F>(
        &self,
        address: &NodeAddress,
        traffic_class: TrafficClass,
        interval: Duration,
        call: impl Fn(Channel) -> F,
    ) -> Result<T, RpcError>
    where
        T: Send + 'static,
        F: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let invalid = |error: AddressError| RpcError::Unreachable { reason: error.to_string() };
        let mut attempts = FuturesUnordered::new();
        let PooledChannel { mut channel, mut connector, hedges, .. } =
            self.pooled(address, traffic_class).map_err(invalid)?;
        loop {
            // Each attempt is a task, so that it continues after the first result. Otherwise the other node
            // would log an aborted handshake.
            let attempt = tokio::spawn(Deadline::after(HEDGED_ATTEMPT_TIMEOUT).run(call(channel.clone())));
            let new = (!attempts.is_empty()).then_some((channel, connector));
            attempts.push(attempt.map(|result| (result, new)));
            let next_attempt = async {
                tokio::time::sleep(interval).await;
                while !hedges.try_take() {
                    tokio::time::sleep(interval).await;
                }
            };
            tokio::select! {
                biased;
                Some((result, new)) = attempts.next() => {
                    let response = result.map_err(|error| RpcError::Lost { reason: error.to_string() })??;
                    let created = Instant::now();
                    let new = new.map(|(channel, connector)| PooledChannel { channel, connector, created, hedges });
                    self.channels.lock().extend(new.map(|new| ((address.clone(), traffic_class), new)));
                    return Ok(response);
                }
                () = next_attempt, if attempts.len() < HEDGED_ATTEMPTS_MAX => {}
            }
            tracing::debug!(%address, ?traffic_class, "no response yet; repeating the call on a new connection");
            (channel, connector) = self.new_channel(address, traffic_class).map_err(invalid)?;
        }
    }

    fn new_channel(
        &self,
        address: &NodeAddress,
        traffic_class: TrafficClass,
    ) -> Result<(Channel, TcpConnector), AddressError> {
        // tonic spawns the task of a channel here, and that task opens the sockets (`Channel::new`).
        let runtime = if traffic_class.is_urgent() { &self.urgent_runtime } else { &self.other_runtime };
        let _entered = runtime.as_ref().map(Handle::enter);
        let endpoint = self.endpoint(address, traffic_class)?;
        let ChannelConfig { connect_timeout, resolver, tls } = self.config.clone();
        let tcp = TcpConnector::new(address.clone(), resolver, connect_timeout);
        let channel = match tls {
            Some(tls) => endpoint.connect_with_connector_lazy(LinkConnector { tls, tcp: tcp.clone() }),
            None => endpoint.connect_with_connector_lazy(tcp.clone()),
        };
        Ok((channel, tcp))
    }

    /// Removes the channel from the pool: the next caller gets a new connection, and current users keep the old one.
    pub fn forget(&self, address: &NodeAddress, traffic_class: TrafficClass) {
        let mut channels = self.channels.lock();
        channels.remove(&(address.clone(), traffic_class));
    }

    /// A call has timed out, so its connection may be dead. Forgets the channel, unless it is new.
    pub fn on_timeout(&self, address: &NodeAddress, traffic_class: TrafficClass) {
        tracing::debug!(%address, ?traffic_class, "call to a node timed out");
        let key = (address.clone(), traffic_class);
        let mut channels = self.channels.lock();
        if channels.get(&key).is_some_and(|pooled| pooled.created.elapsed() >= CHANNEL_AGE_MIN) {
            channels.remove(&key);
        }
    }

    /// Closes all channels except those to nodes that `keep` selects, so that channels to removed nodes do not
    /// accumulate.
    pub fn retain(&self, keep: impl Fn(&NodeAddress) -> bool) {
        let mut channels = self.channels.lock();
        channels.retain(|(address, _), _| keep(address));
    }

    fn endpoint(&self, address: &NodeAddress, traffic_class: TrafficClass) -> Result<Endpoint, AddressError> {
        let limits = traffic_class.limits();
        let endpoint = Endpoint::from(address::uri(address)?)
            .initial_stream_window_size(limits.stream_window_bytes.min(self.window_bytes_max))
            .initial_connection_window_size(limits.connection_window_bytes.min(self.window_bytes_max))
            .max_frame_size(if traffic_class.is_urgent() { URGENT_FRAME_BYTES_MAX } else { FRAME_BYTES_MAX })
            .http2_max_header_list_size(HEADER_BYTES_MAX)
            .http2_keep_alive_interval(limits.keep_alive_interval)
            .keep_alive_timeout(limits.keep_alive_timeout)
            .keep_alive_while_idle(true);
        Ok(endpoint)
    }
}

impl Default for ChannelPool {
    fn default() -> Self {
        Self::new(ChannelConfig::default())
    }
}
