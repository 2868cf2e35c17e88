//! Sends calls about transactions to another broker: directly, or by way of a third one while the link is dead.

use klamm_broker::peers::BrokerPeers;
use klamm_pb::transaction::v1 as pb;
use klamm_pb::transaction::v1::forward_request::Call;
use klamm_pb::transaction::v1::forward_response::Response;
use klamm_rpc::stubs::transaction::v1::transactions_client::TransactionsClient;
use klamm_rpc::{Deadline, RpcError, TrafficClass};
use klamm_types::BrokerId;
use tonic::transport::Channel;

pub(super) struct Forwarder<'a>(pub(super) &'a BrokerPeers);

impl Forwarder<'_> {
    /// Delivers `call` to `broker` at most once.
    pub(super) async fn call(
        &self,
        broker: BrokerId,
        call: Call,
        deadline: Deadline,
    ) -> Result<Response, RpcError> {
        if !self.0.links.is_dead(broker) {
            return self.unless_link_dies(broker, self.call_directly(broker, call, deadline)).await;
        }
        for (third, _) in self.0.other_active().into_iter().filter(|(third, _)| !self.0.links.is_dead(*third))
        {
            match self.forward(third, broker, call.clone(), deadline).await {
                Ok(Some(response)) => return Ok(response),
                Err(error) if !error.is_without_effect() => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        // The link may have healed since the last ping.
        self.call_directly(broker, call, deadline).await
    }

    /// Sends a call for `broker` to `next_hop`. Returns `None` if it has not been delivered.
    pub(super) async fn forward(
        &self,
        next_hop: BrokerId,
        broker: BrokerId,
        call: Call,
        deadline: Deadline,
    ) -> Result<Option<Response>, RpcError> {
        let caller = Some(self.0.identity.caller());
        let request = pb::ForwardRequest { caller, to_broker: broker.0, call: Some(call) };
        let mut client = self.client(next_hop)?;
        let forwarding = deadline.run(client.forward(deadline.request(request)));
        Ok(self.unless_link_dies(next_hop, forwarding).await?.response)
    }

    async fn call_directly(
        &self,
        broker: BrokerId,
        call: Call,
        deadline: Deadline,
    ) -> Result<Response, RpcError> {
        let mut client = self.client(broker)?;
        Ok(match call {
            Call::EnrolPartitions(request) => Response::EnrolPartitions(
                deadline.run(client.enrol_partitions(deadline.request(request))).await?,
            ),
            Call::WriteMarkers(request) => {
                Response::WriteMarkers(deadline.run(client.write_markers(deadline.request(request))).await?)
            }
        })
    }

    async fn unless_link_dies<T>(
        &self,
        broker: BrokerId,
        call: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        tokio::select! {
            biased;
            result = call => result,
            () = self.0.links.died(broker) => Err(RpcError::TimedOut),
        }
    }

    fn client(&self, broker: BrokerId) -> Result<TransactionsClient<Channel>, RpcError> {
        let unreachable = |reason| RpcError::Unreachable { reason };
        let address = self.0.address(broker).ok_or_else(|| unreachable("it has no address".to_owned()))?;
        let channel = self.0.channels.channel(&address, TrafficClass::Control);
        Ok(TransactionsClient::new(channel.map_err(|error| unreachable(error.to_string()))?))
    }
}
