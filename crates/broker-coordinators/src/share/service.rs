//! Both ends of the gRPC calls about share groups. All of them can be repeated.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::peers::BrokerPeers;
use klamm_coordinator::share::StateError;
use klamm_pb::share::v1 as pb;
use klamm_pb::share::v1::call_request::Call;
use klamm_rpc::stubs::share::v1::shares_client::SharesClient;
use klamm_rpc::stubs::share::v1::shares_server::{Shares, SharesServer};
use klamm_rpc::{Deadline, LinkPeer, RpcError, TrafficClass};
use klamm_types::BrokerId;
use tonic::{Request, Response, Status};

use super::leader::SharePartitions;
use super::reminders::on_reminders;
use super::state::convert;
use super::{DeadLetters, ShareCoordinator};

/// The limit of a call that is sent on. The deadline of its origin ends it earlier.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(30);
const MESSAGE_BYTES_MAX: usize = TrafficClass::Bulk.limits().message_bytes_max;

/// Sends `call` to `broker`: directly, or by way of a third broker while the link is dead.
pub(super) async fn call_broker(
    peers: &BrokerPeers,
    broker: BrokerId,
    call: Call,
    class: TrafficClass,
    deadline: Deadline,
) -> Result<pb::CallResponse, RpcError> {
    let mut request = pb::CallRequest { caller: None, forward_to: None, call: Some(call) };
    let mut next_hop = broker;
    if peers.links.is_dead(broker) {
        let mut others = peers.other_active().into_iter().map(|(third, _)| third);
        // Without a third broker, the call goes directly: the link may have healed since the last ping.
        let Some(third) = others.find(|third| !peers.links.is_dead(*third)) else {
            return send(peers, broker, request, class, deadline).await;
        };
        request.forward_to = Some(broker.0);
        next_hop = third;
    }
    tokio::select! {
        biased;
        response = send(peers, next_hop, request, class, deadline) => response,
        () = peers.links.died(next_hop) => Err(RpcError::TimedOut),
    }
}

async fn send(
    peers: &BrokerPeers,
    broker: BrokerId,
    request: pb::CallRequest,
    class: TrafficClass,
    deadline: Deadline,
) -> Result<pb::CallResponse, RpcError> {
    let unreachable = |reason| RpcError::Unreachable { reason };
    let address = peers.address(broker).ok_or_else(|| unreachable("it has no address".to_owned()))?;
    let channel = peers.channels.channel(&address, class).map_err(|error| unreachable(error.to_string()))?;
    let mut client = SharesClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let request = pb::CallRequest { caller: Some(peers.identity.caller()), ..request };
    Box::pin(deadline.run(client.call(deadline.request(request)))).await
}

/// The service through which other brokers reach the share coordinator, the share partitions and the dead-letter partitions of this one.
#[derive(Clone, Debug)]
pub(crate) struct ShareService {
    coordinator: ShareCoordinator,
    partitions: SharePartitions,
    dead_letters: DeadLetters,
}

impl ShareService {
    pub(crate) fn server(
        coordinator: ShareCoordinator,
        partitions: SharePartitions,
        dead_letters: DeadLetters,
    ) -> SharesServer<Self> {
        SharesServer::new(Self { coordinator, partitions, dead_letters })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    async fn execute(&self, message: pb::StateOperation) -> pb::StateResult {
        convert::result_to_pb(match convert::operation_from_pb(message) {
            Some((key, operation)) => self.coordinator.execute_here(key, operation).await,
            None => Err(StateError::Invalid),
        })
    }
}

#[tonic::async_trait]
impl Shares for ShareService {
    async fn call(&self, request: Request<pb::CallRequest>) -> Result<Response<pb::CallResponse>, Status> {
        let (peer, mut request) = LinkPeer::split(request);
        let peers = &self.coordinator.peers;
        peers.identity.admit(peer, request.caller.as_ref())?;
        if let Some(to) = request.forward_to.take().map(BrokerId) {
            if peers.links.is_dead(to) {
                return Err(Status::unavailable(format!("broker {to} cannot be reached from here either")));
            }
            let response =
                send(peers, to, request, TrafficClass::Bulk, Deadline::after(FORWARD_TIMEOUT)).await;
            return response
                .map(Response::new)
                .map_err(|error| Status::unavailable(format!("broker {to}: {error}")));
        }
        let mut response = pb::CallResponse::default();
        match request.call.ok_or_else(|| Status::unimplemented("unknown kind of call"))? {
            Call::Operations(pb::StateOperations { operations }) => {
                response.results =
                    join_all(operations.into_iter().map(|message| self.execute(message))).await;
            }
            Call::DeadLetters(letters) => {
                response.dead_letter_failure = self.dead_letters.append_here(letters).await.err();
            }
            Call::Reminders(reminders) => on_reminders(&self.partitions, reminders),
        }
        Ok(Response::new(response))
    }
}
