//! Delegation tokens (KIP-48, KIP-373): short-lived SCRAM credentials with the permissions of their owner.
//!
//! A token is a metadata resource with two settings: its terms, which never change, and its expiry time. A
//! renewal writes only the second, so one that races with a removal cannot bring the token back. The password
//! is not stored; each broker derives it from the id and `delegation.token.secret.key`.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use klamm_metadata::{ConfigResource, MetadataImage};
use klamm_types::Timestamp;
use ring::{digest, hmac};
use serde::{Deserialize, Serialize};

use crate::scram::{ScramCredential, ScramMechanism};
use crate::secret::Secret;

const TERMS: &str = "terms";
const EXPIRY: &str = "expiry.ms";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).unwrap();

/// Settings of a token's metadata resource; `None` removes one.
pub type StoredChange = Vec<(String, Option<String>)>;

/// The users that have rights to a token, by name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenUsers {
    pub owner: String,
    pub requester: String,
    pub renewers: Vec<String>,
}

impl TokenUsers {
    /// Whether `user` may see, renew and expire the token.
    pub fn contains(&self, user: &str) -> bool {
        self.owner == user || self.requester == user || self.renewers.iter().any(|renewer| renewer == user)
    }
}

/// The part of a token that never changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TokenTerms {
    pub users: TokenUsers,
    pub issue_ms: i64,
    /// No renewal extends the token beyond this time.
    pub max_ms: i64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DelegationToken {
    pub id: String,
    pub terms: TokenTerms,
    pub expires: Timestamp,
}

impl DelegationToken {
    /// The token with this id, expired or not.
    pub fn find(image: &MetadataImage, id: &str) -> Option<Self> {
        let stored = image.configs.resource(&ConfigResource::DelegationToken(id.to_owned()))?;
        let terms = serde_json::from_str(stored.get(TERMS)?).ok()?;
        Some(Self { id: id.to_owned(), terms, expires: Timestamp(stored.get(EXPIRY)?.parse().ok()?) })
    }

    /// The ids of all stored tokens.
    pub fn ids(image: &MetadataImage) -> impl Iterator<Item = &str> {
        let resources = image.configs.resources_from(&ConfigResource::DelegationToken(String::new()));
        resources.map_while(|(resource, _)| match resource {
            ConfigResource::DelegationToken(id) => Some(id.as_str()),
            _ => None,
        })
    }

    /// Lets the token expire after `period_ms`, or at the end of its lifetime if that is earlier.
    #[must_use]
    pub fn expire_after(&mut self, now: Timestamp, period_ms: i64) -> StoredChange {
        self.expires = Timestamp(now.0.saturating_add(period_ms).min(self.terms.max_ms));
        vec![self.stored_expiry()]
    }

    pub fn creation(&self) -> StoredChange {
        vec![(TERMS.to_owned(), Some(serde_json::json!(self.terms).to_string())), self.stored_expiry()]
    }

    pub fn removal() -> StoredChange {
        vec![(TERMS.to_owned(), None), (EXPIRY.to_owned(), None)]
    }

    fn stored_expiry(&self) -> (String, Option<String>) {
        (EXPIRY.to_owned(), Some(self.expires.0.to_string()))
    }
}

/// The settings `delegation.token.*`.
#[derive(Clone, Debug)]
pub struct TokenIssuer {
    pub secret_key: Secret,
    pub lifetime_ms_max: i64,
    pub renewal_ms_max: i64,
}

impl TokenIssuer {
    /// A new token. A lifetime that is not positive asks for the longest.
    pub fn issue(
        &self,
        random: [u8; 16],
        users: TokenUsers,
        now: Timestamp,
        lifetime_ms: i64,
    ) -> DelegationToken {
        let max_ms = now.0.saturating_add(at_most(lifetime_ms, self.lifetime_ms_max));
        DelegationToken {
            id: URL_SAFE_NO_PAD.encode(random),
            terms: TokenTerms { users, issue_ms: now.0, max_ms },
            expires: Timestamp(now.0.saturating_add(self.renewal_ms_max).min(max_ms)),
        }
    }

    /// A period that is not positive asks for the longest.
    #[must_use]
    pub fn renew(&self, token: &mut DelegationToken, now: Timestamp, period_ms: i64) -> StoredChange {
        token.expire_after(now, at_most(period_ms, self.renewal_ms_max))
    }

    /// The HMAC of a token. In base64, it is the password.
    pub fn hmac(&self, id: &str) -> Secret {
        Secret::new(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, self.secret_key.expose()), id.as_bytes()).as_ref(),
        )
    }

    /// Derives the SCRAM credential of a token. This takes milliseconds, since it salts the password.
    pub(crate) fn credential(&self, mechanism: ScramMechanism, id: &str) -> ScramCredential {
        let password = STANDARD.encode(self.hmac(id).expose());
        ScramCredential::of_password(mechanism, &password, &salt(id), ITERATIONS)
    }
}

/// A placeholder credential for the challenge, which is the same whether the token exists or not.
pub(crate) fn challenge_credential(mechanism: ScramMechanism, id: &str) -> ScramCredential {
    ScramCredential::without_password(mechanism, salt(id), ITERATIONS.get())
}

fn salt(id: &str) -> Vec<u8> {
    digest::digest(&digest::SHA256, id.as_bytes()).as_ref().to_vec()
}

fn at_most(asked_ms: i64, max_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(max_ms) } else { max_ms }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::{MetadataDelta, MetadataProvenance, MetadataRecord};

    use super::*;

    #[test]
    fn renewals_end_with_the_lifetime_and_do_not_revive_a_removed_token() {
        let issuer = TokenIssuer { secret_key: Secret::new("key"), lifetime_ms_max: 100, renewal_ms_max: 30 };
        let users = TokenUsers { owner: "a".to_owned(), requester: "b".to_owned(), renewers: Vec::new() };
        let mut token = issuer.issue([7; 16], users, Timestamp(1_000), i64::MAX);
        let (id, mut image) = (token.id.clone(), MetadataImage::empty());
        let mut expiry_after = |change: StoredChange| {
            let mut delta = MetadataDelta::new(image.clone());
            for (key, value) in change {
                let resource = ConfigResource::DelegationToken(id.clone());
                delta.replay(&MetadataRecord::ConfigChanged { resource, key, value }).unwrap();
            }
            image = delta.apply(MetadataProvenance::EMPTY);
            DelegationToken::find(&image, &id).map(|token| token.expires.0)
        };
        assert_eq!(expiry_after(token.creation()), Some(1_030));
        for (now, period_ms, expected) in [(1_020, 25, 1_045), (1_044, i64::MAX, 1_074), (1_073, -1, 1_100)] {
            assert_eq!(expiry_after(issuer.renew(&mut token, Timestamp(now), period_ms)), Some(expected));
        }
        assert_eq!(expiry_after(DelegationToken::removal()), None);
        assert_eq!(expiry_after(issuer.renew(&mut token, Timestamp(1_080), -1)), None);
    }
}
