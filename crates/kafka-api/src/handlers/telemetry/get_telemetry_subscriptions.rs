//! GetTelemetrySubscriptions (71): the metrics that a client is to push, and how often. A client without an instance id
//! gets a random one.

use std::sync::Arc;

use klamm_protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};
use klamm_protocol::{ErrorCode, Uuid, VersionRange};
use klamm_security::scram::random;

use crate::client_metrics::ClientMetrics;
use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;

/// zstd, lz4, gzip and snappy, in Kafka's order of preference.
const CODECS: [i8; 4] = [4, 3, 1, 2];

pub(crate) struct GetTelemetrySubscriptionsHandler {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) metrics: Arc<ClientMetrics>,
}

impl Handler for GetTelemetrySubscriptionsHandler {
    type Request = GetTelemetrySubscriptionsRequest;
    const VERSIONS: VersionRange = VersionRange::new(0, 0);

    fn handle(
        &self,
        context: RequestContext,
        request: Self::Request,
    ) -> PendingResponse<GetTelemetrySubscriptionsResponse> {
        let response = self.respond(&context, request.client_instance_id).unwrap_or_else(|error| {
            GetTelemetrySubscriptionsResponse { error_code: error.code(), ..Default::default() }
        });
        PendingResponse::ready(Response::Message(response))
    }
}

impl GetTelemetrySubscriptionsHandler {
    fn respond(
        &self,
        context: &RequestContext,
        id: Uuid,
    ) -> Result<GetTelemetrySubscriptionsResponse, ErrorCode> {
        let id = if id.is_zero() { Uuid(random().map_err(|_| ErrorCode::UnknownServerError)?) } else { id };
        let subscription = self.metrics.subscribe(context, &self.cluster.metadata.image().configs, id)?;
        Ok(GetTelemetrySubscriptionsResponse {
            client_instance_id: id,
            subscription_id: subscription.id,
            accepted_compression_types: CODECS.to_vec(),
            push_interval_ms: subscription.interval_ms,
            telemetry_max_bytes: self.metrics.push_bytes_max,
            delta_temporality: true,
            requested_metrics: subscription.metrics,
            ..Default::default()
        })
    }
}
