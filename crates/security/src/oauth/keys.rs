//! The public keys of an issuer, from a JSON Web Key Set (RFC 7517).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64_URL;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::sasl::login_step::TokenError;

/// Only asymmetric keys are kept, and the type of a key limits its algorithms. So a token cannot choose
/// `none`, or have a public key used as an HMAC secret.
#[derive(Debug, Default)]
pub struct KeySet(Vec<Key>);

#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error("not a JSON Web Key Set: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the key set has no RSA, P-256, P-384 or Ed25519 key for signatures")]
    NoKey,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm for which the issuer uses the key.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// With the name of the only algorithm of its curve.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
}

impl KeySet {
    /// Skips keys of other types and for other uses.
    pub fn parse(json: &[u8]) -> Result<Self, KeySetError> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Map<String, Value>>,
        }
        let keys: Vec<_> =
            serde_json::from_slice::<Document>(json)?.keys.iter().filter_map(Key::read).collect();
        if keys.is_empty() { Err(KeySetError::NoKey) } else { Ok(Self(keys)) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn verify(
        &self,
        key_id: Option<&str>,
        algorithm: &str,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let mut named =
            self.0.iter().filter(|key| key_id.is_none() || key.id.as_deref() == key_id).peekable();
        named.peek().ok_or(TokenError::UnknownKey)?;
        if named.any(|key| key.verifies(algorithm, message, signature)) {
            Ok(())
        } else {
            Err(TokenError::Signature)
        }
    }
}

impl Key {
    fn read(key: &Map<String, Value>) -> Option<Self> {
        let bytes = |name| BASE64_URL.decode(text(key, name)?.trim_end_matches('=')).ok();
        // Some issuers write a sign byte, which the library rejects.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect());
        // The uncompressed form of SEC 1.
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let curve = |name, algorithm: &'static dyn VerificationAlgorithm, bytes| {
            Material::Curve(name, UnparsedPublicKey::new(algorithm, bytes))
        };
        let material = match (text(key, "use").unwrap_or("sig"), text(key, "kty")?, text(key, "crv")) {
            ("sig", "RSA", _) => Material::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            ("sig", "EC", Some("P-256")) => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, point()?),
            ("sig", "EC", Some("P-384")) => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, point()?),
            ("sig", "OKP", Some("Ed25519")) => curve("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return None,
        };
        let owned = |name| text(key, name).map(str::to_owned);
        Some(Self { id: owned("kid"), algorithm: owned("alg"), material })
    }

    fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return false;
        }
        match &self.material {
            Material::Curve(name, key) => *name == algorithm && key.verify(message, signed).is_ok(),
            Material::Rsa(key) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                key.verify(parameters, message, signed).is_ok()
            }
        }
    }
}

pub(super) fn text<'a>(object: &'a Map<String, Value>, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str()
}
