use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::json;

use super::*;

struct Issuer(EcdsaKeyPair);

impl Issuer {
    fn new() -> Self {
        let random = SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self(EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &random).unwrap())
    }

    fn keys(&self, id: &str) -> KeySet {
        let (x, y) = self.0.public_key().as_ref()[1..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "kid": id, "x": BASE64_URL.encode(x), "y": BASE64_URL.encode(y)});
        KeySet::parse(json!({"keys": [{"kty": "oct", "k": "AA"}, key]}).to_string().as_bytes()).unwrap()
    }

    fn validator(&self) -> TokenValidator {
        let rules = ClaimRules {
            issuer: Some("issuer".to_owned()),
            audiences: vec!["kafka".to_owned()],
            subject_claim: "sub".to_owned(),
            clock_skew_ms: 30_000,
        };
        TokenValidator::new(rules, self.keys("1"))
    }

    /// A valid token, except for one field of its header or its claims. Null removes the field.
    fn token(&self, field: &str, value: Value) -> String {
        let mut parts = [
            json!({"alg": "ES256", "kid": "1"}),
            json!({"sub": "alice", "iss": "issuer", "aud": "kafka", "exp": 200}),
        ];
        let part = parts[usize::from(!["alg", "kid", "crit"].contains(&field))].as_object_mut().unwrap();
        part.insert(field.to_owned(), value);
        part.retain(|_, value| !value.is_null());
        let signed = parts.map(|part| BASE64_URL.encode(part.to_string())).join(".");
        format!(
            "{signed}.{}",
            BASE64_URL.encode(self.0.sign(&SystemRandom::new(), signed.as_bytes()).unwrap())
        )
    }
}

fn log_in(validator: &TokenValidator, authorization: &str, token: &str) -> Result<(), TokenError> {
    let message = format!("n,{authorization},\x01auth=Bearer {token}\x01trace=1\x01\x01");
    let bearer = validator.validate(message.as_bytes(), Timestamp(100_000))?;
    assert_eq!(bearer, Bearer { user: "alice".to_owned(), expires: Timestamp(200_000) });
    Ok(())
}

#[test]
fn every_claim_and_the_algorithm_are_checked() {
    let issuer = Issuer::new();
    for (field, value, expected) in [
        ("aud", json!(["web", "kafka"]), Ok(())),
        ("aud", json!(["web"]), Err(TokenError::Audience)),
        ("aud", Value::Null, Err(TokenError::Audience)),
        ("iss", json!("other"), Err(TokenError::Issuer)),
        ("iss", Value::Null, Err(TokenError::Issuer)),
        ("exp", json!(100), Err(TokenError::Expired)),
        ("exp", Value::Null, Err(TokenError::MissingClaim)),
        ("sub", json!(" "), Err(TokenError::MissingClaim)),
        ("nbf", json!(130), Ok(())),
        ("nbf", json!(131), Err(TokenError::NotYetValid)),
        ("nbf", json!("soon"), Err(TokenError::Malformed)),
        ("kid", Value::Null, Ok(())),
        ("alg", json!("none"), Err(TokenError::Signature)),
        ("alg", json!("HS256"), Err(TokenError::Signature)),
        ("crit", json!(["b64"]), Err(TokenError::Malformed)),
    ] {
        let token = issuer.token(field, value.clone());
        assert_eq!(log_in(&issuer.validator(), "", &token), expected, "{field} {value}");
    }
}

#[test]
fn a_token_needs_the_signature_of_the_issuer_and_serves_only_its_subject() {
    let issuer = Issuer::new();
    let (validator, token) = (issuer.validator(), issuer.token("iat", json!(1)));
    assert_eq!(log_in(&validator, "a=alice", &token), Ok(()));
    assert_eq!(log_in(&validator, "a=admin", &token), Err(TokenError::OtherUser));
    assert_eq!(log_in(&Issuer::new().validator(), "", &token), Err(TokenError::Signature));
    for length in 0..token.len() {
        assert!(log_in(&validator, "", &token[..length]).is_err());
    }
}

#[test]
fn an_unknown_key_asks_for_a_new_key_set() {
    let (old, new) = (Issuer::new(), Issuer::new());
    let (validator, token) = (old.validator(), new.token("kid", json!("2")));
    assert_eq!(log_in(&validator, "", &token), Err(TokenError::UnknownKey));
    assert!(validator.has_seen_unknown_key());
    validator.replace_keys(new.keys("2"));
    assert_eq!((log_in(&validator, "", &token), validator.has_seen_unknown_key()), (Ok(()), false));
}
