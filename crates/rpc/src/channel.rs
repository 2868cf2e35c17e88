//! Channels to other nodes.

pub(crate) mod address;
pub(crate) mod response_times;
pub(crate) mod tcp;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use crate::channel::tcp::TcpConnector;
use crate::link::LinkConnector;
use crate::{AddressError, Deadline, LinkTls, NodeAddress, RpcError, TrafficClass};

/// The most connections that one hedged call uses.
const HEDGED_ATTEMPTS_MAX: usize = 4;
/// How long each of its attempts may take.
const HEDGED_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest HTTP/2 frame that is accepted, 1 MiB. Large frames cost less CPU time per byte.
pub(crate) const FRAME_BYTES_MAX: u32 = 1 << 20;
/// The longest list of headers that is accepted.
pub(crate) const HEADER_BYTES_MAX: u32 = 16 << 10;

/// Settings of a [`ChannelPool`].
#[derive(Clone, Debug)]
pub struct ChannelConfig {
    /// How long making a connection may take. Default 1 s.
    pub connect_timeout: Duration,
    /// `None`, the default, connects in plain text.
    pub tls: Option<LinkTls>,
}

impl Default for ChannelConfig {
    fn default() -> Self {
        Self { connect_timeout: Duration::from_secs(1), tls: None }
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
    channels: Arc<Mutex<HashMap<(NodeAddress, TrafficClass), Channel>>>,
}

impl ChannelPool {
    /// A pool without channels.
    pub fn new(config: ChannelConfig) -> Self {
        Self { config, channels: Arc::default() }
    }

    /// The channel to `address` in `traffic_class`. Must be called within a tokio runtime.
    pub fn channel(
        &self,
        address: &NodeAddress,
        traffic_class: TrafficClass,
    ) -> Result<Channel, AddressError> {
        let key = (address.clone(), traffic_class);
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&key) {
            return Ok(channel.clone());
        }
        let channel = self.new_channel(address, traffic_class)?;
        channels.insert(key, channel.clone());
        Ok(channel)
    }

    /// Makes a call that changes nothing, and repeats it on a new connection after each `interval` without a
    /// result. A single connection may stall although the node is fine: TCP pauses ever longer after lost
    /// packets, and a firewall may have forgotten the connection. The first result counts, and the connection
    /// that brought a response stays in the pool.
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
        let mut channel = self.channel(address, traffic_class).map_err(invalid)?;
        loop {
            // Each attempt is a task, so that it continues after the first result. Otherwise the other node
            // would log an aborted handshake.
            let attempt = tokio::spawn(Deadline::after(HEDGED_ATTEMPT_TIMEOUT).run(call(channel.clone())));
            let new = (!attempts.is_empty()).then_some(channel);
            attempts.push(attempt.map(|result| (result, new)));
            tokio::select! {
                biased;
                Some((result, new)) = attempts.next() => {
                    let response = result.map_err(|error| RpcError::Lost { reason: error.to_string() })??;
                    self.channels.lock().extend(new.map(|new| ((address.clone(), traffic_class), new)));
                    return Ok(response);
                }
                () = tokio::time::sleep(interval), if attempts.len() < HEDGED_ATTEMPTS_MAX => {}
            }
            channel = self.new_channel(address, traffic_class).map_err(invalid)?;
        }
    }

    fn new_channel(
        &self,
        address: &NodeAddress,
        traffic_class: TrafficClass,
    ) -> Result<Channel, AddressError> {
        let endpoint = Self::endpoint(address, traffic_class)?;
        let ChannelConfig { connect_timeout, tls } = self.config.clone();
        Ok(match tls {
            Some(tls) => endpoint.connect_with_connector_lazy(LinkConnector {
                tls,
                address: address.clone(),
                connect_timeout,
            }),
            None => endpoint.connect_with_connector_lazy(TcpConnector { connect_timeout }),
        })
    }

    /// Removes the channel from the pool: the next caller gets a new connection, and current users keep the old one.
    /// Use it after a timeout, when the connection may be dead.
    pub fn forget(&self, address: &NodeAddress, traffic_class: TrafficClass) {
        let mut channels = self.channels.lock();
        channels.remove(&(address.clone(), traffic_class));
    }

    /// Closes all channels except those to nodes that `keep` selects, so that channels to removed nodes do not
    /// accumulate.
    pub fn retain(&self, keep: impl Fn(&NodeAddress) -> bool) {
        let mut channels = self.channels.lock();
        channels.retain(|(address, _), _| keep(address));
    }

    fn endpoint(address: &NodeAddress, traffic_class: TrafficClass) -> Result<Endpoint, AddressError> {
        let limits = traffic_class.limits();
        let endpoint = Endpoint::from(address::uri(address)?)
            .initial_stream_window_size(limits.stream_window_bytes)
            .initial_connection_window_size(limits.connection_window_bytes)
            .max_frame_size(FRAME_BYTES_MAX)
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
