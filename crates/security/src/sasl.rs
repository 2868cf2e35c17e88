//! SASL authentication: the part that all mechanisms share.

pub(crate) mod login_step;
pub(crate) mod mechanism;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_types::Timestamp;

use crate::delegation::{DelegationToken, TokenIssuer, challenge_credential};
use crate::oauth::{Bearer, TokenError, TokenValidator};
use crate::principal::Principal;
use crate::scram::{ScramCredential, ScramExchange, ScramMechanism, is_token_login};
use crate::secret::Secret;

pub use crate::sasl::login_step::{Credential, SaslError, SaslStep};
pub use crate::sasl::mechanism::SaslMechanism;

/// Users and passwords of a listener, from its login settings.
#[derive(Clone, Default, Debug)]
pub struct PlainUsers(pub BTreeMap<String, Secret>);

impl PlainUsers {
    /// Takes as long for an unknown user as for a known one.
    fn check(&self, user: &str, password: &[u8]) -> bool {
        let placeholder = Secret::new(*b"\0");
        let known = self.0.get(user);
        known.unwrap_or(&placeholder).is(password) & known.is_some()
    }
}

/// Finds the credentials of users.
pub trait ScramUsers: Send + Sync + 'static {
    fn credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential>;

    /// The [decoy](ScramCredential::decoy) for a user that does not exist.
    fn decoy(&self, mechanism: ScramMechanism, user: &str) -> ScramCredential;

    /// The token with this id, expired or not.
    fn delegation_token(&self, id: &str) -> Option<DelegationToken>;
}

/// The mechanisms of a listener, with the users of each.
#[derive(Clone, derive_more::Debug)]
#[debug("SaslConfig({mechanisms:?})")]
pub struct SaslConfig {
    pub mechanisms: Vec<SaslMechanism>,
    pub plain: PlainUsers,
    pub scram: Arc<dyn ScramUsers>,
    /// `None` if the listener does not offer OAUTHBEARER.
    pub oauth: Option<Arc<TokenValidator>>,
    /// `None` if delegation tokens are disabled.
    pub tokens: Option<TokenIssuer>,
}

impl SaslConfig {
    /// Whether the SCRAM user or the delegation token of a login still exists.
    pub fn is_still_valid(&self, credential: &Credential, user: &str, now: Timestamp) -> bool {
        match credential {
            Credential::Plain | Credential::Bearer { .. } => true,
            Credential::Scram(mechanism) => self.scram.credential(*mechanism, user).is_some(),
            Credential::DelegationToken { id, .. } => self.valid_token(id, now).is_some(),
        }
    }

    /// Returns the user's credential, or a decoy if there is no such user. Both cases make one decoy and
    /// parse one stored credential, so that the duration does not show which users exist.
    fn credential_or_decoy(&self, mechanism: ScramMechanism, user: &str) -> ScramCredential {
        let decoy = self.scram.decoy(mechanism, user);
        let stored = std::hint::black_box(decoy.to_stored());
        self.scram
            .credential(mechanism, user)
            .or_else(|| ScramCredential::from_stored(&stored))
            .unwrap_or(decoy)
    }

    fn valid_token(&self, id: &str, now: Timestamp) -> Option<DelegationToken> {
        self.scram.delegation_token(id).filter(|token| now < token.expires)
    }
}

/// One login.
#[derive(Debug)]
pub enum SaslExchange {
    Plain,
    Scram {
        mechanism: ScramMechanism,
        exchange: ScramExchange,
        /// Whether the client uses a delegation token; its first message decides.
        by_token: Option<bool>,
    },
    OAuthBearer,
    /// The client must acknowledge that its token was rejected before the login fails (RFC 7628, 3.2.3).
    BearerRejected(TokenError),
}

impl SaslExchange {
    pub const fn new(mechanism: SaslMechanism) -> Self {
        match mechanism {
            SaslMechanism::Plain => Self::Plain,
            SaslMechanism::Scram(mechanism) => {
                Self::Scram { mechanism, exchange: ScramExchange::new(mechanism), by_token: None }
            }
            SaslMechanism::OAuthBearer => Self::OAuthBearer,
        }
    }

    /// Takes the client's next message. `now` is the wall clock.
    ///
    /// # Errors
    /// [`SaslError`]; the login has then failed.
    pub fn step(
        &mut self,
        message: &[u8],
        config: &SaslConfig,
        now: Timestamp,
    ) -> Result<SaslStep, SaslError> {
        match self {
            Self::Plain => plain(message, &config.plain),
            Self::Scram { mechanism, exchange, by_token } => {
                if !*by_token.get_or_insert_with(|| is_token_login(message)) {
                    return exchange.step(message, |user| config.credential_or_decoy(*mechanism, user));
                }
                // The token's real credential is slow to derive, so that is done only for the last message.
                // There, the delay of a failed login hides from the client whether the token exists.
                exchange.maybe_replace_credential(|id| {
                    let issuer = config.valid_token(id, now).and(config.tokens.as_ref())?;
                    Some(issuer.credential(*mechanism, id))
                });
                let step = exchange.step(message, |id| challenge_credential(*mechanism, id))?;
                let SaslStep::Done { response, user: id, .. } = step else { return Ok(step) };
                let token = config.valid_token(&id, now).ok_or(SaslError::InvalidCredentials)?;
                let credential = Credential::DelegationToken { id, expires: token.expires };
                Ok(SaslStep::Done { response, user: token.terms.users.owner, credential })
            }
            Self::OAuthBearer => {
                let validator = config.oauth.as_ref().ok_or(SaslError::Internal("no key set"))?;
                if !validator.has_keys() {
                    return Err(SaslError::NoIssuerKeys);
                }
                match validator.validate(message, now) {
                    Ok(Bearer { user, expires }) => Ok(SaslStep::Done {
                        response: Vec::new(),
                        user,
                        credential: Credential::Bearer { expires },
                    }),
                    Err(error) => {
                        *self = Self::BearerRejected(error);
                        Ok(SaslStep::Continue(br#"{"status":"invalid_token"}"#.to_vec()))
                    }
                }
            }
            Self::BearerRejected(error) => Err(SaslError::Token(*error)),
        }
    }

    pub const fn mechanism(&self) -> SaslMechanism {
        match self {
            Self::Plain => SaslMechanism::Plain,
            Self::Scram { mechanism, .. } => SaslMechanism::Scram(*mechanism),
            Self::OAuthBearer | Self::BearerRejected(_) => SaslMechanism::OAuthBearer,
        }
    }
}

/// RFC 4616: `[authzid] NUL user NUL password`.
fn plain(token: &[u8], users: &PlainUsers) -> Result<SaslStep, SaslError> {
    let text = std::str::from_utf8(token).map_err(|_| SaslError::Malformed)?;
    let parts: Vec<&str> = text.split('\0').collect();
    let &[acts_for, user, password] = parts.as_slice() else { return Err(SaslError::Malformed) };
    if user.is_empty() || password.is_empty() {
        return Err(SaslError::Malformed);
    }
    // A user may only log in as itself (CVE-2017-12610).
    if !users.check(user, password.as_bytes()) || !(acts_for.is_empty() || acts_for == user) {
        return Err(SaslError::InvalidCredentials);
    }
    Ok(SaslStep::Done { response: Vec::new(), user: user.to_owned(), credential: Credential::Plain })
}

/// The principal of a user that has logged in.
pub fn principal_of(user: &str) -> Principal {
    Principal::user(user)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_users_log_in_as_themselves() {
        let users = PlainUsers([("alice".to_owned(), Secret::new("wörd"))].into());
        let done = |user: &str| {
            Ok(SaslStep::Done { response: Vec::new(), user: user.to_owned(), credential: Credential::Plain })
        };
        let invalid = || Err(SaslError::InvalidCredentials);
        assert_eq!(plain("\0alice\0wörd".as_bytes(), &users), done("alice"));
        assert_eq!(plain("alice\0alice\0wörd".as_bytes(), &users), done("alice"));
        assert_eq!(plain("bob\0alice\0wörd".as_bytes(), &users), invalid());
        assert_eq!(plain(b"\0alice\0word", &users), invalid());
        assert_eq!(plain(b"\0bob\0\x01", &users), invalid());
        for bad in [&b""[..], b"alice\0x", b"\0\0x", b"\0a\0", b"\0a\0b\0c", b"\0\xff\0a"] {
            assert_eq!(plain(bad, &users), Err(SaslError::Malformed), "{bad:?}");
        }
    }
}
