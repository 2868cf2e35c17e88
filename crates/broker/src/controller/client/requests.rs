//! The requests to the active controller, each with its gRPC method and whether it may be sent again after an
//! error.

use futures_util::future::BoxFuture;
use klamm_pb::controller::v1 as pb;
use klamm_rpc::TrafficClass;
use klamm_rpc::stubs::controller::v1::admin_client::AdminClient;
use klamm_rpc::stubs::controller::v1::broker_lifecycle_client::BrokerLifecycleClient;
use klamm_rpc::stubs::controller::v1::partition_control_client::PartitionControlClient;
use klamm_rpc::stubs::controller::v1::planning_client::PlanningClient;
use klamm_rpc::stubs::controller::v1::quorum_client::QuorumClient;
use klamm_types::{ErrorCode, Offset};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::{ControllerError, Submitted};

/// When a request may be sent again after an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Repeat {
    /// Always, even if it may have been carried out, since carrying it out twice is harmless.
    Always,
    /// Like `Always`, but the request may take long. So an attempt has no timeout of its own, and ends early
    /// only if it is lost or another controller is active.
    AfterFailover,
    /// Only if it is certain that it was not carried out.
    IfWithoutEffect,
}

/// A request to the active controller, for [`ControllerClient::call`](super::ControllerClient::call).
pub trait ControllerRequest: Clone + Send + Sync + 'static {
    type Response: Send + 'static;
    /// What [`output`](Self::output) returns to the caller.
    type Output;

    const REPEAT: Repeat;
    const CLASS: TrafficClass = TrafficClass::Control;

    /// When this particular request may be sent again.
    fn repeat(&self) -> Repeat {
        Self::REPEAT
    }

    /// Sets the caller, and the timeout if the message has one.
    fn address(&mut self, caller: pb::Caller, timeout_ms: u32);

    fn send(
        channel: Channel,
        request: Request<Self>,
    ) -> BoxFuture<'static, Result<Response<Self::Response>, Status>>;

    /// Extracts the result from the response.
    fn output(response: Self::Response) -> Result<Self::Output, ControllerError>;
}

/// Implements the items of [`ControllerRequest`] that depend only on the gRPC method.
macro_rules! method {
    ($client:ident :: $method:ident -> $response:ty, $repeat:ident) => {
        type Response = $response;

        const REPEAT: Repeat = Repeat::$repeat;

        fn send(
            channel: Channel,
            request: Request<Self>,
        ) -> BoxFuture<'static, Result<Response<Self::Response>, Status>> {
            let limit = TrafficClass::Control.limits().message_bytes_max;
            let mut client = $client::new(channel).max_decoding_message_size(limit);
            Box::pin(async move { client.$method(request).await })
        }
    };
}

/// Implements [`ControllerRequest::address`].
macro_rules! caller {
    () => {
        fn address(&mut self, caller: pb::Caller, _: u32) {
            self.caller = Some(caller);
        }
    };
    (with timeout) => {
        fn address(&mut self, caller: pb::Caller, timeout_ms: u32) {
            self.caller = Some(caller);
            self.timeout_ms = timeout_ms;
        }
    };
}

/// Changes the cluster's metadata, such as topics, settings or replica assignments. The outcome has the
/// errors of single items.
impl ControllerRequest for pb::SubmitRequest {
    type Output = Submitted;

    method!(AdminClient::submit -> pb::SubmitResponse, IfWithoutEffect);
    caller!(with timeout);

    fn repeat(&self) -> Repeat {
        match &self.change {
            Some(pb::submit_request::Change::CreateTopics(creation))
                if creation.topics.iter().all(|topic| topic.token != 0) =>
            {
                Repeat::AfterFailover
            }
            _ => Self::REPEAT,
        }
    }

    fn output(response: pb::SubmitResponse) -> Result<Submitted, ControllerError> {
        let outcome = response.outcome.ok_or(ControllerError::MissingField("outcome"))?;
        if let pb::submit_response::Outcome::Refusal(error) = outcome {
            return Err(error.into());
        }
        let applied = response.applied.ok_or(ControllerError::MissingField("offset"))?;
        Ok(Submitted { applied: Offset(applied.offset), outcome })
    }
}

/// Returns the result of each proposal, in order.
impl ControllerRequest for pb::CommitTiersRequest {
    type Output = Vec<Result<(), ControllerError>>;

    method!(PartitionControlClient::commit_tiers -> pb::CommitTiersResponse, Always);
    caller!();

    fn output(response: pb::CommitTiersResponse) -> Result<Self::Output, ControllerError> {
        let result = |refusal: Option<pb::RequestError>| refusal.map_or(Ok(()), |error| Err(error.into()));
        result(response.refusal)?;
        Ok(response.answers.into_iter().map(|answer| result(answer.refusal)).collect())
    }
}

impl ControllerRequest for pb::ReportLoadRequest {
    type Output = pb::ReportLoadResponse;

    method!(PlanningClient::report_load -> pb::ReportLoadResponse, Always);
    caller!();

    fn output(response: pb::ReportLoadResponse) -> Result<pb::ReportLoadResponse, ControllerError> {
        Ok(response)
    }
}

/// Returns the planner's forecast. This changes nothing, but it is not `Repeat::Always`: the forecast for a
/// large cluster may take longer than the `attempt_timeout` of such requests.
impl ControllerRequest for pb::DescribePlanRequest {
    type Output = pb::Plan;

    method!(PlanningClient::describe -> pb::DescribePlanResponse, IfWithoutEffect);
    caller!();

    fn output(response: pb::DescribePlanResponse) -> Result<pb::Plan, ControllerError> {
        use pb::describe_plan_response::Result as Outcome;
        match response.result.ok_or(ControllerError::MissingField("result"))? {
            Outcome::Plan(plan) => Ok(plan),
            Outcome::Refusal(error) => Err(error.into()),
        }
    }
}

/// Returns why the node should not stop yet.
impl ControllerRequest for pb::StopRequest {
    type Output = Vec<String>;

    method!(PlanningClient::request_stop -> pb::StopResponse, Always);
    caller!();

    fn output(response: pb::StopResponse) -> Result<Vec<String>, ControllerError> {
        Ok(response.obstacles)
    }
}

/// Proposes changes of in-sync sets. The response has one result for each.
impl ControllerRequest for pb::AlterPartitionRequest {
    type Output = Vec<pb::IsrResponse>;

    method!(PartitionControlClient::alter_partition -> pb::AlterPartitionResponse, IfWithoutEffect);
    caller!();

    fn output(response: pb::AlterPartitionResponse) -> Result<Vec<pb::IsrResponse>, ControllerError> {
        accepted(response.refusal)?;
        Ok(response.answers)
    }
}

/// Allocates a block of producer ids. If the response is lost, these ids remain unused.
impl ControllerRequest for pb::AllocateProducerIdsRequest {
    type Output = pb::ProducerIdBlock;

    method!(PartitionControlClient::allocate_producer_ids -> pb::AllocateProducerIdsResponse, Always);
    caller!();

    fn output(response: pb::AllocateProducerIdsResponse) -> Result<pb::ProducerIdBlock, ControllerError> {
        use pb::allocate_producer_ids_response::Result as Outcome;
        match response.result.ok_or(ControllerError::MissingField("result"))? {
            Outcome::Block(block) => Ok(block),
            Outcome::Refusal(error) => Err(error.into()),
        }
    }
}

/// Registers this broker. The controller recognises a repeated request by the incarnation id of the process.
impl ControllerRequest for pb::RegisterRequest {
    type Output = pb::Registered;

    method!(BrokerLifecycleClient::register -> pb::RegisterResponse, Always);
    caller!();

    fn output(response: pb::RegisterResponse) -> Result<pb::Registered, ControllerError> {
        use pb::register_response::Result as Outcome;
        match response.result.ok_or(ControllerError::MissingField("result"))? {
            Outcome::Registered(registered) => Ok(registered),
            Outcome::Refusal(error) => Err(error.into()),
        }
    }
}

/// Reports replicas that this broker cannot serve, and in-sync replicas that accept no records because their
/// disk is full. Returns the offset up to which the broker must apply the metadata to see the result.
impl ControllerRequest for pb::ReportOfflineReplicasRequest {
    type Output = Offset;

    method!(BrokerLifecycleClient::report_offline_replicas -> pb::ReportOfflineReplicasResponse, Always);
    caller!();

    fn output(response: pb::ReportOfflineReplicasResponse) -> Result<Offset, ControllerError> {
        use pb::report_offline_replicas_response::Result as Outcome;
        match response.result.ok_or(ControllerError::MissingField("result"))? {
            Outcome::Applied(applied) => Ok(Offset(applied.offset)),
            Outcome::Refusal(error) => Err(error.into()),
        }
    }
}

/// Reports the ends of this broker's logs of lost partitions, so that the controller can elect the replica
/// with the longest log. Returns the offset up to which the broker must apply the metadata to see the result.
impl ControllerRequest for pb::ReportLogsRequest {
    type Output = Offset;

    method!(BrokerLifecycleClient::report_logs -> pb::ReportLogsResponse, Always);
    caller!();

    fn output(response: pb::ReportLogsResponse) -> Result<Offset, ControllerError> {
        use pb::report_logs_response::Result as Outcome;
        match response.result.ok_or(ControllerError::MissingField("result"))? {
            Outcome::Applied(applied) => Ok(Offset(applied.offset)),
            Outcome::Refusal(error) => Err(error.into()),
        }
    }
}

/// Reports evidence that another broker is dead. The caller may ignore an error, since the controller also
/// detects dead brokers itself.
impl ControllerRequest for pb::ReportDeathRequest {
    const CLASS: TrafficClass = TrafficClass::Liveness;

    type Output = ();

    method!(BrokerLifecycleClient::report_death -> pb::ReportDeathResponse, Always);
    caller!();

    fn output(_: pb::ReportDeathResponse) -> Result<(), ControllerError> {
        Ok(())
    }
}

/// Returns the voters of the quorum, and how far every controller and broker has replicated the metadata log.
impl ControllerRequest for pb::DescribeQuorumRequest {
    type Output = pb::DescribeQuorumResponse;

    method!(QuorumClient::describe -> pb::DescribeQuorumResponse, Always);
    caller!();

    fn output(response: pb::DescribeQuorumResponse) -> Result<pb::DescribeQuorumResponse, ControllerError> {
        Ok(response)
    }
}

/// Adds a controller to the voters (KIP-853).
impl ControllerRequest for pb::AddVoterRequest {
    type Output = ();

    method!(QuorumClient::add_voter -> pb::AddVoterResponse, IfWithoutEffect);
    caller!(with timeout);

    fn output(response: pb::AddVoterResponse) -> Result<(), ControllerError> {
        accepted(response.refusal)
    }
}

/// Removes a controller from the voters (KIP-853).
impl ControllerRequest for pb::RemoveVoterRequest {
    type Output = ();

    method!(QuorumClient::remove_voter -> pb::RemoveVoterResponse, IfWithoutEffect);
    caller!(with timeout);

    fn output(response: pb::RemoveVoterResponse) -> Result<(), ControllerError> {
        accepted(response.refusal)
    }
}

/// Sends the quorum the metadata that it has lost. This is not `Repeat::Always`, because it may take longer
/// than the `attempt_timeout` of such requests.
impl ControllerRequest for pb::RestoreRequest {
    type Output = ();

    method!(QuorumClient::restore -> pb::RestoreResponse, IfWithoutEffect);
    caller!();

    fn output(response: pb::RestoreResponse) -> Result<(), ControllerError> {
        accepted(response.refusal)
    }
}

/// Returns the error of the whole request, if there is one.
fn accepted(error: Option<pb::RequestError>) -> Result<(), ControllerError> {
    match error {
        Some(error) if error.code != i32::from(ErrorCode::None) => Err(error.into()),
        _ => Ok(()),
    }
}
