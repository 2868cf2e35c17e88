//! The client's end of the gRPC calls about transactions, for
//! [`call_broker`](crate::forwarding::call_broker).

use klamm_pb::transaction::v1 as pb;
use klamm_pb::transaction::v1::forward_request::Call;
use klamm_pb::transaction::v1::forward_response::Response;
use klamm_rpc::RpcError;
use klamm_rpc::stubs::transaction::v1::transactions_client::TransactionsClient;
use klamm_types::BrokerId;

use crate::forwarding::{BrokerCall, Hop};

impl BrokerCall for Call {
    type Response = Response;

    async fn send(self, hop: Hop<'_>) -> Result<Response, RpcError> {
        let mut client = TransactionsClient::new(hop.channel()?);
        let deadline = hop.deadline;
        Ok(match self {
            Self::EnrolPartitions(request) => Response::EnrolPartitions(
                deadline.run(client.enrol_partitions(deadline.request(request))).await?,
            ),
            Self::WriteMarkers(request) => {
                Response::WriteMarkers(deadline.run(client.write_markers(deadline.request(request))).await?)
            }
        })
    }

    /// A second copy of a marker could end the producer's next transaction. So another way is tried only
    /// after an error which proves that the call has had no effect.
    async fn forward(self, hop: Hop<'_>, to: BrokerId) -> Result<Option<Response>, RpcError> {
        let caller = Some(hop.peers.identity.caller());
        let request = pb::ForwardRequest { caller, to_broker: to.0, call: Some(self) };
        let forwarding = async {
            let mut client = TransactionsClient::new(hop.channel()?);
            hop.deadline.run(client.forward(hop.deadline.request(request))).await
        };
        match forwarding.await {
            Ok(forwarded) => Ok(forwarded.response),
            Err(error) if error.is_without_effect() => Ok(None),
            Err(error) => Err(error),
        }
    }
}
