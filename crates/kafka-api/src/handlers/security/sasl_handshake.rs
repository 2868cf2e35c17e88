//! SaslHandshake (17): chooses the mechanism of a login.

use klamm_protocol::VersionRange;
use klamm_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};

pub(crate) struct SaslHandshakeHandler;

impl Handler for SaslHandshakeHandler {
    type Request = SaslHandshakeRequest;

    const VERSIONS: VersionRange = SaslHandshakeRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: SaslHandshakeRequest,
    ) -> PendingResponse<SaslHandshakeResponse> {
        if !context.session.has_sasl() {
            tracing::info!(
                peer = %context.peer, listener = %context.listener,
                "login failed: the listener has no SASL; the client needs security.protocol PLAINTEXT or SSL"
            );
        }
        let (error, mechanisms) = context.session.handshake(context.version, &request.mechanism);
        let response = SaslHandshakeResponse { error_code: error.code(), mechanisms };
        PendingResponse::ready(Response::Message(response))
    }
}
