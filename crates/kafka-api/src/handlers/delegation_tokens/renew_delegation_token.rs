//! RenewDelegationToken (39): extends a token by at most `delegation.token.expiry.time.ms`, within its lifetime.

use std::sync::Arc;

use klamm_protocol::messages::{RenewDelegationTokenRequest, RenewDelegationTokenResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::delegation_tokens::TokenRequest;

pub(crate) struct RenewDelegationTokenHandler {
    cluster: Arc<Cluster>,
}

impl RenewDelegationTokenHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for RenewDelegationTokenHandler {
    type Request = RenewDelegationTokenRequest;

    const VERSIONS: VersionRange = RenewDelegationTokenRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: RenewDelegationTokenRequest,
    ) -> PendingResponse<RenewDelegationTokenResponse> {
        let admitted = TokenRequest::admit(&self.cluster, &context);
        PendingResponse::later(async move {
            let outcome = async { renew(&admitted?, &request).await }.await;
            let failed = |code: ErrorCode| RenewDelegationTokenResponse {
                error_code: code.code(),
                ..Default::default()
            };
            Response::Message(outcome.unwrap_or_else(failed))
        })
    }
}

async fn renew(
    admitted: &TokenRequest,
    request: &RenewDelegationTokenRequest,
) -> Result<RenewDelegationTokenResponse, ErrorCode> {
    let mut token = admitted.own_token(&request.hmac)?;
    let change = admitted.issuer.renew(&mut token, admitted.now, request.renew_period_ms);
    admitted.store(&token.id, change).await?;
    Ok(RenewDelegationTokenResponse { expiry_timestamp_ms: token.expires.0, ..Default::default() })
}
