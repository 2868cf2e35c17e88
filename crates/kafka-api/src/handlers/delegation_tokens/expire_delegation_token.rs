//! ExpireDelegationToken (40): sets the expiry time of a token. A period that is not positive removes the token.

use std::sync::Arc;

use klamm_protocol::messages::{ExpireDelegationTokenRequest, ExpireDelegationTokenResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::delegation::DelegationToken;

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::delegation_tokens::TokenRequest;

pub(crate) struct ExpireDelegationTokenHandler {
    cluster: Arc<Cluster>,
}

impl ExpireDelegationTokenHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for ExpireDelegationTokenHandler {
    type Request = ExpireDelegationTokenRequest;

    const VERSIONS: VersionRange = ExpireDelegationTokenRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: ExpireDelegationTokenRequest,
    ) -> PendingResponse<ExpireDelegationTokenResponse> {
        let admitted = TokenRequest::admit(&self.cluster, &context);
        PendingResponse::later(async move {
            let outcome = async { expire(&admitted?, &request).await }.await;
            let failed = |code: ErrorCode| ExpireDelegationTokenResponse {
                error_code: code.code(),
                ..Default::default()
            };
            Response::Message(outcome.unwrap_or_else(failed))
        })
    }
}

async fn expire(
    admitted: &TokenRequest,
    request: &ExpireDelegationTokenRequest,
) -> Result<ExpireDelegationTokenResponse, ErrorCode> {
    let mut token = admitted.own_token(&request.hmac)?;
    let (change, expires) = match request.expiry_time_period_ms {
        ..=0 => (DelegationToken::removal(), admitted.now),
        period_ms => (token.expire_after(admitted.now, period_ms), token.expires),
    };
    admitted.store(&token.id, change).await?;
    Ok(ExpireDelegationTokenResponse { expiry_timestamp_ms: expires.0, ..Default::default() })
}
