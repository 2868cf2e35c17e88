//! Sends a gRPC call about transactions or share groups to another broker: directly, or by way of a third
//! broker while the link between the two is dead.

use std::time::Duration;

use klamm_broker::peers::BrokerPeers;
use klamm_rpc::{Deadline, RpcError, TrafficClass};
use klamm_types::BrokerId;
use tonic::transport::Channel;

/// How long a third broker waits for a call that it passes on. The deadline of the call's origin ends it
/// earlier.
pub(crate) const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);

/// A call of a gRPC service that a third broker can pass on.
pub(crate) trait BrokerCall: Clone + Send + Sync {
    type Response: Send;

    /// Sends the call to the broker that carries it out.
    fn send(self, hop: Hop<'_>) -> impl Future<Output = Result<Self::Response, RpcError>> + Send;

    /// Asks the broker of `hop` to pass the call on to the broker `to`. Returns `Ok(None)` if the call has
    /// not been delivered, and another way should be tried.
    fn forward(
        self,
        hop: Hop<'_>,
        to: BrokerId,
    ) -> impl Future<Output = Result<Option<Self::Response>, RpcError>> + Send;
}

/// The way from this broker to the next one that a call reaches.
#[derive(Clone, Copy)]
pub(crate) struct Hop<'a> {
    pub(crate) peers: &'a BrokerPeers,
    pub(crate) broker: BrokerId,
    pub(crate) class: TrafficClass,
    pub(crate) deadline: Deadline,
}

impl Hop<'_> {
    pub(crate) fn channel(self) -> Result<Channel, RpcError> {
        let unreachable = |reason| RpcError::Unreachable { reason };
        let address =
            self.peers.address(self.broker).ok_or_else(|| unreachable("it has no address".to_owned()))?;
        self.peers.channels.channel(&address, self.class).map_err(|error| unreachable(error.to_string()))
    }

    /// Waits for `call`, but gives up as soon as the link is found dead.
    pub(crate) async fn unless_link_dies<T>(
        self,
        call: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        tokio::select! {
            biased;
            result = call => result,
            () = self.peers.links.died(self.broker) => Err(RpcError::TimedOut),
        }
    }
}

/// Delivers `call` to `broker` at most once.
pub(crate) async fn call_broker<C: BrokerCall>(
    peers: &BrokerPeers,
    broker: BrokerId,
    call: C,
    class: TrafficClass,
    deadline: Deadline,
) -> Result<C::Response, RpcError> {
    let direct = Hop { peers, broker, class, deadline };
    if peers.links.is_dead(broker) {
        // This is rare, so its state stays out of the future of every call.
        Box::pin(call_around_dead_link(direct, call)).await
    } else {
        direct.unless_link_dies(call.send(direct)).await
    }
}

async fn call_around_dead_link<C: BrokerCall>(direct: Hop<'_>, call: C) -> Result<C::Response, RpcError> {
    for (third, _) in direct.peers.other_active() {
        if direct.peers.links.is_dead(third) {
            continue;
        }
        let hop = Hop { broker: third, ..direct };
        if let Some(response) = hop.unless_link_dies(call.clone().forward(hop, direct.broker)).await? {
            return Ok(response);
        }
    }
    // The link may have healed since the last ping.
    call.send(direct).await
}
