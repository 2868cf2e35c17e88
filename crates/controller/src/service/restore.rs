//! Keeps brokers away from a quorum that has lost their metadata, and takes that metadata back.

use std::sync::Arc;

use bytes::Bytes;
use klamm_control::{Adoption, Offer, RestoreControl};
use klamm_metadata::{HistoryPosition, SnapshotReader, position_from_pb};
use klamm_pb::controller::v1 as pb;
use klamm_rpc::{LinkPeer, status};
use klamm_types::BrokerId;
use tonic::Status;

use super::ServiceDependencies;
use super::lifecycle::outcome;
use super::request_error::to_request_error;

impl ServiceDependencies {
    /// The id of a node that calls the active controller.
    ///
    /// # Errors
    /// As [`NodeIdentity::admit`](klamm_rpc::NodeIdentity::admit), and while the quorum lacks metadata that
    /// the caller has applied: it would repeat epochs, and elect replicas that are no longer in sync.
    pub(super) fn admit(&self, peer: LinkPeer, caller: Option<&pb::Caller>) -> Result<BrokerId, Status> {
        let node = self.identity.admit(peer, caller)?;
        let position = position_of(caller.and_then(|caller| caller.position.as_ref()))?;
        if self.committed.borrow().history.includes(position) {
            return Ok(node);
        }
        Err(status::not_active_controller(self.status.borrow().leader.as_ref()))
    }

    /// Adopts the image in `parts`, which `broker` offers. Returns the refusal, if any.
    pub(super) async fn restore(
        &self,
        broker: BrokerId,
        parts: Vec<Bytes>,
    ) -> Result<Option<pb::RequestError>, Status> {
        let offered = tokio::task::spawn_blocking(|| SnapshotReader::read_all(parts)).await;
        let offered = offered.map_err(|_| Status::internal("the image cannot be read"))?;
        let offered = Arc::new(offered.map_err(|error| Status::invalid_argument(error.to_string()))?);
        let applied = offered.provenance.last_offset;
        loop {
            let offered = Arc::clone(&offered);
            let decided = self.handle.change(move |context| {
                let control = RestoreControl::new(context.image, context.next_offset);
                outcome(control.adopt(
                    Offer { broker, image: &offered },
                    (context.liveness, context.config, context.now),
                    context.randomness,
                ))
            });
            match decided.await? {
                (_, Ok(Adoption::AfterPadding(end))) => self.handle.pad_to(end).await?,
                (_, Ok(Adoption::NotNeeded)) => return Ok(None),
                (offset, Ok(Adoption::Adopted { leaderless })) => {
                    tracing::warn!(
                        %broker, %applied, %offset, leaderless,
                        "restored lost metadata from a broker; partitions get their leaders once their replicas have reported their logs"
                    );
                    return Ok(None);
                }
                (_, Err(error)) => {
                    tracing::error!(%broker, %applied, %error, "refused the lost metadata of a broker");
                    return Ok(Some(to_request_error(&error)));
                }
            }
        }
    }
}

pub(super) fn position_of(
    message: Option<&klamm_pb::metadata::v1::HistoryPosition>,
) -> Result<Option<HistoryPosition>, Status> {
    message.map(position_from_pb).transpose().map_err(|error| Status::invalid_argument(error.to_string()))
}
