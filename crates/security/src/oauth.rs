//! OAUTHBEARER on the server (RFC 7628): validates signed JSON Web Tokens (RFC 7519) against the issuer's
//! public keys.

mod keys;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64_URL;
use klamm_types::Timestamp;
use parking_lot::RwLock;
use serde_json::{Map, Value};

use crate::scram::decode_name;
use keys::text;

pub use crate::sasl::login_step::TokenError;
pub use keys::{KeySet, KeySetError};

/// The claims that a token must have.
#[derive(Clone, Debug)]
pub struct ClaimRules {
    /// `None` accepts any issuer.
    pub issuer: Option<String>,
    /// The token must name one of them. If there are none, any audience is accepted.
    pub audiences: Vec<String>,
    /// The claim with the name of the user.
    pub subject_claim: String,
    /// How far the start of a token's validity may be in the future.
    pub clock_skew_ms: i64,
}

/// The user of a valid token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Bearer {
    pub(crate) user: String,
    pub(crate) expires: Timestamp,
}

/// Validates the tokens of one listener. Its owner downloads the keys, so a login never waits for the issuer.
#[derive(Debug)]
pub struct TokenValidator {
    rules: ClaimRules,
    keys: RwLock<Arc<KeySet>>,
    has_seen_unknown_key: AtomicBool,
}

impl TokenValidator {
    pub fn new(rules: ClaimRules, keys: KeySet) -> Self {
        Self { rules, keys: RwLock::new(Arc::new(keys)), has_seen_unknown_key: AtomicBool::new(false) }
    }

    pub fn replace_keys(&self, keys: KeySet) {
        *self.keys.write() = Arc::new(keys);
        self.has_seen_unknown_key.store(false, Ordering::Relaxed);
    }

    /// Whether the issuer's keys have been loaded at least once.
    pub fn has_keys(&self) -> bool {
        !self.keys.read().is_empty()
    }

    /// Whether a token named a key that is not in the current set. The issuer may have rotated its keys.
    pub fn has_seen_unknown_key(&self) -> bool {
        self.has_seen_unknown_key.load(Ordering::Relaxed)
    }

    /// Validates the first message of a client.
    pub(crate) fn validate(&self, message: &[u8], now: Timestamp) -> Result<Bearer, TokenError> {
        let (authorization_id, token) = read_message(message).ok_or(TokenError::Malformed)?;
        let bearer = self.rules.check(&self.verified_claims(token)?, now)?;
        if authorization_id.is_none_or(|id| id == bearer.user) {
            Ok(bearer)
        } else {
            Err(TokenError::OtherUser)
        }
    }

    fn verified_claims(&self, token: &str) -> Result<Map<String, Value>, TokenError> {
        /// The largest token. Its header is parsed before the signature is checked, and takes many times its
        /// size in memory.
        const TOKEN_BYTES_MAX: usize = 64 << 10;
        if token.len() > TOKEN_BYTES_MAX {
            return Err(TokenError::Malformed);
        }
        let decode = |part| BASE64_URL.decode(part).map_err(|_| TokenError::Malformed);
        let object =
            |part| serde_json::from_slice::<Map<_, _>>(&decode(part)?).map_err(|_| TokenError::Malformed);
        let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let header = object(header)?;
        // `crit` names extensions that a validator must understand, and none is supported.
        let algorithm =
            text(&header, "alg").filter(|_| !header.contains_key("crit")).ok_or(TokenError::Malformed)?;
        let keys = self.keys.read().clone();
        let verified = keys.verify(text(&header, "kid"), algorithm, signed.as_bytes(), &decode(signature)?);
        if verified == Err(TokenError::UnknownKey) {
            self.has_seen_unknown_key.store(true, Ordering::Relaxed);
        }
        verified.and_then(|()| object(claims))
    }
}

impl ClaimRules {
    fn check(&self, claims: &Map<String, Value>, now: Timestamp) -> Result<Bearer, TokenError> {
        let time = |name| match claims.get(name).map(Value::as_f64) {
            None => Ok(None),
            Some(None) => Err(TokenError::Malformed),
            Some(Some(seconds)) => Ok(Some(Timestamp((seconds * 1_000.0) as i64))),
        };
        let user = text(claims, &self.subject_claim).filter(|user| !user.trim().is_empty());
        let (user, expires) = user.zip(time("exp")?).ok_or(TokenError::MissingClaim)?;
        // The clock skew does not apply here: the session ends with the token, so it would already have
        // expired.
        if expires <= now {
            return Err(TokenError::Expired);
        }
        if time("nbf")?.is_some_and(|start| start > now.plus_millis(self.clock_skew_ms)) {
            return Err(TokenError::NotYetValid);
        }
        if self.issuer.is_some() && text(claims, "iss") != self.issuer.as_deref() {
            return Err(TokenError::Issuer);
        }
        let is_expected = |audience: &Value| self.audiences.iter().any(|expected| audience == expected);
        let has_audience = match claims.get("aud") {
            Some(Value::Array(audiences)) => audiences.iter().any(is_expected),
            single => single.is_some_and(is_expected),
        };
        if !has_audience && !self.audiences.is_empty() {
            return Err(TokenError::Audience);
        }
        Ok(Bearer { user: user.to_owned(), expires })
    }
}

/// The authorization id and the token in `n,[a=ID],^Aauth=Bearer TOKEN^A[KEY=VALUE^A]...^A`.
fn read_message(message: &[u8]) -> Option<(Option<String>, &str)> {
    let mut fields = std::str::from_utf8(message).ok()?.strip_suffix("\x01\x01")?.split('\x01');
    let authorization_id = match fields.next()?.strip_prefix("n,")?.strip_suffix(',')? {
        "" => None,
        field => Some(decode_name(field.strip_prefix("a=")?)?),
    };
    let (scheme, token) = fields.find_map(|field| field.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some((authorization_id, token.trim()))
}

#[cfg(test)]
#[path = "oauth_test.rs"]
mod tests;
