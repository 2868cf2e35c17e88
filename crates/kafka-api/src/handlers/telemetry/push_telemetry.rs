//! PushTelemetry (72): takes the metrics of a client. Series beyond the broker's limits are dropped without an error.

use std::sync::Arc;

use klamm_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};
use klamm_protocol::{DecodeError, ErrorCode, Reader, VersionRange};

use crate::client_metrics::ClientMetrics;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;

pub(crate) struct PushTelemetryHandler {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) metrics: Arc<ClientMetrics>,
}

impl Handler for PushTelemetryHandler {
    type Request = PushTelemetryRequest;
    const VERSIONS: VersionRange = VersionRange::new(0, 0);
    const KEEPS_FRAME: bool = true;

    /// Some versions of librdkafka send null when they have no metrics, which the message's definition does not allow.
    fn decode(_version: i16, mut body: Reader<'_>) -> Result<PushTelemetryRequest, DecodeError> {
        let request = PushTelemetryRequest {
            client_instance_id: body.uuid()?,
            subscription_id: body.int32()?,
            terminating: body.bool()?,
            compression_type: body.int8()?,
            metrics: body.optional_shared_bytes(true)?.unwrap_or_default(),
        };
        body.skip_tagged_fields()?;
        Ok(request)
    }

    fn handle(
        &self,
        context: RequestContext,
        request: Self::Request,
    ) -> PendingResponse<PushTelemetryResponse> {
        match self.metrics.push(&context, &self.cluster.metadata.image().configs, request) {
            Ok(stored) => PendingResponse::later(async { response(stored.await) }),
            Err(error) => PendingResponse::ready(response(Err(error))),
        }
    }
}

fn response(result: Result<(), ErrorCode>) -> Response<PushTelemetryResponse> {
    let error_code = result.err().unwrap_or(ErrorCode::None).code();
    Response::Message(PushTelemetryResponse { error_code, throttle_time_ms: 0 })
}
