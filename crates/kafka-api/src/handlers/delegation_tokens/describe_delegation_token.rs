//! DescribeDelegationToken (41): the valid tokens that the client may see, with their HMACs.
//!
//! Those of other users need `Describe` on the token or `DescribeTokens` on its owner.

use std::collections::HashSet;
use std::sync::Arc;

use klamm_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use klamm_protocol::messages::{DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::delegation::DelegationToken;
use klamm_security::{Operation, Principal, ResourceType};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::delegation_tokens::{TokenRequest, requester_of};

pub(crate) struct DescribeDelegationTokenHandler {
    cluster: Arc<Cluster>,
}

impl DescribeDelegationTokenHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for DescribeDelegationTokenHandler {
    type Request = DescribeDelegationTokenRequest;

    const VERSIONS: VersionRange = DescribeDelegationTokenRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: DescribeDelegationTokenRequest,
    ) -> PendingResponse<DescribeDelegationTokenResponse> {
        let (code, tokens) = match TokenRequest::admit(&self.cluster, &context) {
            Ok(admitted) => (ErrorCode::None, describe(&admitted, &context, &request)),
            Err(code) => (code, Vec::new()),
        };
        PendingResponse::ready(Response::Message(DescribeDelegationTokenResponse {
            error_code: code.code(),
            tokens,
            throttle_time_ms: 0,
        }))
    }
}

fn describe(
    admitted: &TokenRequest,
    context: &RequestContext,
    request: &DescribeDelegationTokenRequest,
) -> Vec<DescribedDelegationToken> {
    let owners: Option<HashSet<&String>> = request.owners.as_ref().map(|owners| {
        let users = owners.iter().filter(|owner| owner.principal_type == Principal::TYPE);
        users.map(|owner| &owner.principal_name).collect()
    });
    let is_asked = |token: &DelegationToken| {
        let users = &token.terms.users;
        let mut names = [&users.owner, &users.requester].into_iter().chain(&users.renewers);
        owners.as_ref().is_none_or(|owners| names.any(|name| owners.contains(name)))
    };
    let is_visible = |token: &DelegationToken| {
        let Some(access) = &context.access else { return true };
        let owner = Principal::user(&token.terms.users.owner).to_string();
        token.terms.users.contains(admitted.requester.name())
            || access.sees(Operation::Describe, ResourceType::DelegationToken, &token.id)
            || access.sees(Operation::DescribeTokens, ResourceType::User, &owner)
    };
    admitted
        .kept_tokens()
        .filter(|token| admitted.now < token.expires && is_visible(token) && is_asked(token))
        .map(|token| described(admitted, token, context.version))
        .collect()
}

fn described(admitted: &TokenRequest, token: DelegationToken, version: i16) -> DescribedDelegationToken {
    let (token_requester_principal_type, token_requester_principal_name) = requester_of(&token, version);
    let renewer = |principal_name| DescribedDelegationTokenRenewer {
        principal_type: Principal::TYPE.to_owned(),
        principal_name,
    };
    DescribedDelegationToken {
        principal_type: Principal::TYPE.to_owned(),
        principal_name: token.terms.users.owner,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.terms.issue_ms,
        expiry_timestamp: token.expires.0,
        max_timestamp: token.terms.max_ms,
        hmac: admitted.issuer.hmac(&token.id).expose().to_vec().into(),
        token_id: token.id,
        renewers: token.terms.users.renewers.into_iter().map(renewer).collect(),
    }
}
