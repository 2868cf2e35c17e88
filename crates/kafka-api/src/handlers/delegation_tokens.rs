//! What the four APIs of delegation tokens share.

pub(crate) mod create_delegation_token;
pub(crate) mod describe_delegation_token;
pub(crate) mod expire_delegation_token;
pub(crate) mod renew_delegation_token;

use std::sync::Arc;

use klamm_config::{ServerSettings, keys};
use klamm_metadata::MetadataImage;
use klamm_pb::metadata::v1::ResourceType as StoredType;
use klamm_protocol::ErrorCode;
use klamm_security::delegation::{DelegationToken, StoredChange, TokenIssuer};
use klamm_security::{Principal, Secret};
use klamm_types::Timestamp;

use crate::dispatch::context::RequestContext;
use crate::handlers::cluster::Cluster;
use crate::handlers::security::change::{Changes, change};
use crate::login::session::wall_clock;

/// First version of CreateDelegationToken and DescribeDelegationToken with the requester of a token (KIP-373).
const REQUESTER_SINCE: i16 = 3;
/// An expired token is kept this long, since this broker may not have applied a renewal at the last moment yet.
const EXPIRED_KEPT_MS: i64 = 3_600_000;
/// How many expired tokens one change removes.
const REMOVALS_MAX: usize = 100;

/// `None` if delegation tokens are disabled.
pub fn token_issuer(settings: &ServerSettings) -> Option<TokenIssuer> {
    Some(TokenIssuer {
        secret_key: Secret::new(
            settings.get(keys::DELEGATION_TOKEN_SECRET_KEY).filter(|key| !key.is_empty())?,
        ),
        lifetime_ms_max: settings.get(keys::DELEGATION_TOKEN_MAX_LIFETIME_MS),
        renewal_ms_max: settings.get(keys::DELEGATION_TOKEN_EXPIRY_TIME_MS),
    })
}

/// A request of a client that may manage tokens.
pub(crate) struct TokenRequest {
    cluster: Arc<Cluster>,
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) issuer: TokenIssuer,
    pub(crate) requester: Principal,
    pub(crate) now: Timestamp,
}

impl TokenRequest {
    pub(crate) fn admit(cluster: &Arc<Cluster>, context: &RequestContext) -> Result<Self, ErrorCode> {
        Ok(Self {
            requester: context
                .session
                .token_requester()
                .ok_or(ErrorCode::DelegationTokenRequestNotAllowed)?,
            issuer: token_issuer(&cluster.settings).ok_or(ErrorCode::DelegationTokenAuthDisabled)?,
            image: cluster.metadata.image(),
            cluster: cluster.clone(),
            now: wall_clock(),
        })
    }

    /// The token with this HMAC, if it is valid and the client may change it.
    pub(crate) fn own_token(&self, hmac: &[u8]) -> Result<DelegationToken, ErrorCode> {
        let id = DelegationToken::ids(&self.image).find(|id| self.issuer.hmac(id).is(hmac));
        match id.and_then(|id| DelegationToken::find(&self.image, id)) {
            None => Err(ErrorCode::DelegationTokenNotFound),
            Some(token) if !token.terms.users.contains(self.requester.name()) => {
                Err(ErrorCode::DelegationTokenOwnerMismatch)
            }
            Some(token) if token.expires <= self.now => Err(ErrorCode::DelegationTokenExpired),
            Some(token) => Ok(token),
        }
    }

    /// The tokens that are valid, or have expired too recently to be removed.
    pub(crate) fn kept_tokens(&self) -> impl Iterator<Item = DelegationToken> {
        DelegationToken::ids(&self.image).filter_map(|id| self.kept_token(id))
    }

    fn kept_token(&self, id: &str) -> Option<DelegationToken> {
        DelegationToken::find(&self.image, id)
            .filter(|token| self.now.millis_since(token.expires) <= EXPIRED_KEPT_MS)
    }

    /// Commits the change of a token. Also removes expired tokens, so that they cannot accumulate.
    pub(crate) async fn store(&self, id: &str, stored: StoredChange) -> Result<(), ErrorCode> {
        let mut changes: Changes = DelegationToken::ids(&self.image)
            .filter(|id| self.kept_token(id).is_none())
            .take(REMOVALS_MAX)
            .map(|id| (id.to_owned(), DelegationToken::removal()))
            .collect();
        changes.insert(id.to_owned(), stored);
        let outcomes = change(&self.cluster, StoredType::DelegationToken, changes).await;
        outcomes.into_iter().try_for_each(|outcome| outcome.map_err(|error| error.code))
    }
}

/// The type and name of a token's requester; empty in versions that cannot carry them.
pub(crate) fn requester_of(token: &DelegationToken, version: i16) -> (String, String) {
    if version < REQUESTER_SINCE {
        return Default::default();
    }
    (Principal::TYPE.to_owned(), token.terms.users.requester.clone())
}
