//! The server's end of the gRPC calls about share groups.

use futures_util::future::join_all;
use klamm_coordinator::share::StateError;
use klamm_pb::share::v1 as pb;
use klamm_pb::share::v1::call_request::Call;
use klamm_rpc::stubs::share::v1::shares_server::{Shares, SharesServer};
use klamm_rpc::{Deadline, LinkPeer, TrafficClass};
use klamm_types::BrokerId;
use tonic::{Request, Response, Status};

use super::calls::{MESSAGE_BYTES_MAX, send_request};
use super::leader::SharePartitions;
use super::reminders::on_reminders;
use super::state::convert;
use super::{DeadLetters, ShareCoordinator};
use crate::forwarding::{FORWARD_TIMEOUT, Hop};

/// The service through which other brokers reach this broker's share coordinator, share partitions and
/// dead-letter partitions.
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
            let deadline = Deadline::after(FORWARD_TIMEOUT);
            let hop = Hop { peers, broker: to, class: TrafficClass::Bulk, deadline };
            let response = send_request(hop, request.call, None).await;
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
