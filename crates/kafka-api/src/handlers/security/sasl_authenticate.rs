//! SaslAuthenticate (36): carries the messages of a login (KIP-152, KIP-368).

use klamm_protocol::VersionRange;
use klamm_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::login::session::{LoginError, LoginResponse};

pub(crate) struct SaslAuthenticateHandler;

impl Handler for SaslAuthenticateHandler {
    type Request = SaslAuthenticateRequest;

    const VERSIONS: VersionRange = SaslAuthenticateRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: SaslAuthenticateRequest,
    ) -> PendingResponse<SaslAuthenticateResponse> {
        let deadline = context.session.failure_deadline();
        match context.session.authenticate(&request.auth_bytes) {
            Ok(LoginResponse { bytes, lifetime_ms }) => {
                PendingResponse::ready(Response::Message(SaslAuthenticateResponse {
                    auth_bytes: bytes.into(),
                    session_lifetime_ms: lifetime_ms,
                    ..SaslAuthenticateResponse::default()
                }))
            }
            Err(LoginError { code, message }) => {
                let peer = context.peer;
                tracing::info!(%peer, listener = %context.listener, error = message, "login failed");
                let response = SaslAuthenticateResponse {
                    error_code: code.code(),
                    error_message: Some(message),
                    ..SaslAuthenticateResponse::default()
                };
                // Slows down password guessing (KIP-306).
                PendingResponse::later(async move {
                    tokio::time::sleep_until(deadline).await;
                    Response::Message(response)
                })
            }
        }
    }
}
