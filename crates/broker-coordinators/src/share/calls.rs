//! The client's end of the gRPC calls about share groups, for
//! [`call_broker`](crate::forwarding::call_broker). Each of these calls can be repeated.

use klamm_pb::share::v1 as pb;
use klamm_pb::share::v1::call_request::Call;
use klamm_rpc::stubs::share::v1::shares_client::SharesClient;
use klamm_rpc::{RpcError, TrafficClass};
use klamm_types::BrokerId;

use crate::forwarding::{BrokerCall, Hop};

pub(super) const MESSAGE_BYTES_MAX: usize = TrafficClass::Bulk.limits().message_bytes_max;

impl BrokerCall for Call {
    type Response = pb::CallResponse;

    async fn send(self, hop: Hop<'_>) -> Result<pb::CallResponse, RpcError> {
        send_request(hop, Some(self), None).await
    }

    /// Tries no other way after an error, since every caller repeats its call after a pause.
    async fn forward(self, hop: Hop<'_>, to: BrokerId) -> Result<Option<pb::CallResponse>, RpcError> {
        send_request(hop, Some(self), Some(to)).await.map(Some)
    }
}

pub(super) async fn send_request(
    hop: Hop<'_>,
    call: Option<Call>,
    forward_to: Option<BrokerId>,
) -> Result<pb::CallResponse, RpcError> {
    let mut client = SharesClient::new(hop.channel()?).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let caller = Some(hop.peers.identity.caller());
    let request = pb::CallRequest { caller, forward_to: forward_to.map(|to| to.0), call };
    Box::pin(hop.deadline.run(client.call(hop.deadline.request(request)))).await
}
