//! The cryptography of all connections: that of `ring`, and from RustCrypto what Java has and `ring` lacks.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier as _;
use pkcs8::{DecodePrivateKey as _, EncodePrivateKey as _, EncodePublicKey as _};
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{CryptoProvider, KeyProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, PrivatePkcs8KeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{Error, SignatureAlgorithm, SignatureScheme};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

static P256_SHA512: Ecdsa = Ecdsa { curve: Curve::P256, hash: &SHA512, id: alg_id::ECDSA_SHA512 };
static P384_SHA512: Ecdsa = Ecdsa { curve: Curve::P384, hash: &SHA512, id: alg_id::ECDSA_SHA512 };
static P521_SHA256: Ecdsa = Ecdsa { curve: Curve::P521, hash: &SHA256, id: alg_id::ECDSA_SHA256 };
static P521_SHA384: Ecdsa = Ecdsa { curve: Curve::P521, hash: &SHA384, id: alg_id::ECDSA_SHA384 };
static P521_SHA512: Ecdsa = Ecdsa { curve: Curve::P521, hash: &SHA512, id: alg_id::ECDSA_SHA512 };

/// Returns rustls's `ring` provider, extended by P-521, ECDSA with SHA-512, and EC keys without a public
/// half.
///
/// It keeps rustls's order of key exchange groups, with P-384 first. A rustls server takes P-384 whenever it
/// is offered, so putting X25519 first would only cost our clients a round trip. See
/// `docs/internals/decisions/0017-ring-and-webpki.md`.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum algorithms, but aws-lc-rs needs a large C library"
        )]
        let ring = rustls::crypto::ring::default_provider();
        let signature_verification_algorithms = with_more_ecdsa(ring.signature_verification_algorithms);
        Arc::new(CryptoProvider { signature_verification_algorithms, key_provider: &Keys, ..ring })
    });
    PROVIDER.clone()
}

/// Adds P-521 and ECDSA with SHA-512 to the algorithms of `ring`. The lists are leaked, because rustls needs
/// them as statics; this function is called only once.
fn with_more_ecdsa(ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    let more: [Algorithm; 5] = [&P256_SHA512, &P384_SHA512, &P521_SHA256, &P521_SHA384, &P521_SHA512];
    // In TLS 1.2 a scheme names only the hash, so its list may have any curve. In TLS 1.3 it names the curve
    // too, and rustls uses only the first algorithm of the list, so that one must stay first.
    let mut mapping = ring.mapping.to_vec();
    for (scheme, algorithms) in &mut mapping {
        let added: Algorithm = match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => &P521_SHA256,
            SignatureScheme::ECDSA_NISTP384_SHA384 => &P521_SHA384,
            _ => continue,
        };
        *algorithms = [*algorithms, &[added]].concat().leak();
    }
    let with_sha512: Vec<Algorithm> = vec![&P521_SHA512, &P384_SHA512, &P256_SHA512];
    mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, with_sha512.leak()));
    WebPkiSupportedAlgorithms { all: [ring.all, &more].concat().leak(), mapping: mapping.leak() }
}

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Debug)]
struct Ecdsa {
    curve: Curve,
    hash: &'static digest::Algorithm,
    id: AlgorithmIdentifier,
}

impl Ecdsa {
    fn verify(&self, key: &[u8], hash: &[u8], signature: &[u8]) -> Result<(), p521::ecdsa::Error> {
        match self.curve {
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p256::ecdsa::Signature::from_der(signature)?),
            Curve::P384 => p384::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p384::ecdsa::Signature::from_der(signature)?),
            Curve::P521 => p521::ecdsa::VerifyingKey::from_sec1_bytes(key)?
                .verify_prehash(hash, &p521::ecdsa::Signature::from_der(signature)?),
        }
    }
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify(key, digest::digest(self.hash, message).as_ref(), signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.curve {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let loaded =
            any_supported_type(&key).ok().or_else(|| any_supported_type(&with_public_key(&key)?).ok());
        let loaded = loaded.or_else(|| Some(Arc::new(P521Key::from_der(&key)?)));
        loaded.ok_or_else(|| {
            Error::General("use RSA of 2048 to 4096 bits, P-256, P-384, P-521 or Ed25519".to_owned())
        })
    }
}

/// An EC key may leave out its public half (RFC 5915, section 3), as all keys of Java do. `ring` needs it.
fn with_public_key(key: &PrivateKeyDer<'_>) -> Option<PrivateKeyDer<'static>> {
    let der = key.secret_der();
    let p256 = p256::SecretKey::from_pkcs8_der(der).ok().or_else(|| p256::SecretKey::from_sec1_der(der).ok());
    let p384 =
        || p384::SecretKey::from_pkcs8_der(der).ok().or_else(|| p384::SecretKey::from_sec1_der(der).ok());
    let whole = p256.map(|key| key.to_pkcs8_der()).or_else(|| Some(p384()?.to_pkcs8_der()))?.ok()?;
    Some(PrivatePkcs8KeyDer::from(whole.as_bytes().to_vec()).into())
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    fn from_der(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let der = key.secret_der();
        let key =
            p521::SecretKey::from_pkcs8_der(der).ok().or_else(|| p521::SecretKey::from_sec1_der(der).ok())?;
        Some(Self(key.into()))
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(self.0.verifying_key().to_public_key_der().ok()?.into_vec().into())
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
