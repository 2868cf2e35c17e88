//! CreateDelegationToken (38): creates a token for the client, or for a user on which it has `CreateTokens`.

use std::sync::Arc;

use klamm_protocol::messages::{CreateDelegationTokenRequest, CreateDelegationTokenResponse};
use klamm_protocol::{ErrorCode, VersionRange};
use klamm_security::delegation::TokenUsers;
use klamm_security::scram::random;
use klamm_security::{Operation, Principal, ResourceType};

use crate::dispatch::context::RequestContext;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::delegation_tokens::{TokenRequest, requester_of};

/// The most tokens of one requester. Every user may create tokens, and every node keeps them in memory.
const TOKENS_PER_REQUESTER_MAX: usize = 1_000;
const RENEWERS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 512;

pub(crate) struct CreateDelegationTokenHandler {
    cluster: Arc<Cluster>,
}

impl CreateDelegationTokenHandler {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster }
    }
}

impl Handler for CreateDelegationTokenHandler {
    type Request = CreateDelegationTokenRequest;

    const VERSIONS: VersionRange = CreateDelegationTokenRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: CreateDelegationTokenRequest,
    ) -> PendingResponse<CreateDelegationTokenResponse> {
        let admitted = TokenRequest::admit(&self.cluster, &context);
        PendingResponse::later(async move {
            let outcome = async { create(&admitted?, &context, request).await }.await;
            let failed = |code: ErrorCode| CreateDelegationTokenResponse {
                error_code: code.code(),
                ..Default::default()
            };
            Response::Message(outcome.unwrap_or_else(failed))
        })
    }
}

async fn create(
    admitted: &TokenRequest,
    context: &RequestContext,
    request: CreateDelegationTokenRequest,
) -> Result<CreateDelegationTokenResponse, ErrorCode> {
    let requester = admitted.requester.name().to_owned();
    let owner = match request.owner_principal_name.filter(|name| !name.is_empty()) {
        Some(name) => user(&request.owner_principal_type.unwrap_or_default(), name)?,
        None => requester.clone(),
    };
    if let Some(access) = context.access.as_ref().filter(|_| owner != requester)
        && !access.allows(Operation::CreateTokens, ResourceType::User, &Principal::user(&owner).to_string())
    {
        return Err(ErrorCode::DelegationTokenAuthorizationFailed);
    }
    let requested = admitted.kept_tokens().filter(|token| token.terms.users.requester == requester);
    if request.renewers.len() > RENEWERS_MAX || requested.count() >= TOKENS_PER_REQUESTER_MAX {
        return Err(ErrorCode::PolicyViolation);
    }
    let renewers =
        request.renewers.into_iter().map(|renewer| user(&renewer.principal_type, renewer.principal_name));
    let users = TokenUsers { owner, requester, renewers: renewers.collect::<Result<_, _>>()? };
    let random = random().map_err(|_| ErrorCode::UnknownServerError)?;
    let token = admitted.issuer.issue(random, users, admitted.now, request.max_lifetime_ms);
    admitted.store(&token.id, token.creation()).await?;
    let (token_requester_principal_type, token_requester_principal_name) =
        requester_of(&token, context.version);
    Ok(CreateDelegationTokenResponse {
        principal_type: Principal::TYPE.to_owned(),
        principal_name: token.terms.users.owner,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp_ms: token.terms.issue_ms,
        expiry_timestamp_ms: token.expires.0,
        max_timestamp_ms: token.terms.max_ms,
        hmac: admitted.issuer.hmac(&token.id).expose().to_vec().into(),
        token_id: token.id,
        ..Default::default()
    })
}

fn user(principal_type: &str, name: String) -> Result<String, ErrorCode> {
    if name.len() > NAME_BYTES_MAX {
        return Err(ErrorCode::PolicyViolation);
    }
    if principal_type == Principal::TYPE { Ok(name) } else { Err(ErrorCode::InvalidPrincipalType) }
}
