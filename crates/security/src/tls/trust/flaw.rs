//! Why a certificate is refused, in the words of the log.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, OtherError};
use x509_parser::prelude::{X509Certificate, X509Name};

use super::rules::parse;
use crate::tls::name_rules::distinguished_name;

/// A peer chooses its subject, so the log gets only the start of it.
const SUBJECT_CHARS_MAX: usize = 100;

/// The reasons for which TLS has no error of its own, or none that names the certificate. The texts follow
/// "the certificate".
#[derive(Debug, thiserror::Error)]
pub(in crate::tls) enum Flaw {
    #[error(
        "is not an authority and may not sign others: that takes CA:TRUE, and keyCertSign if it has a key usage"
    )]
    NotAuthority,
    #[error("has a key usage without digitalSignature")]
    KeyUsage,
    #[error("has an extended key usage without {0}")]
    ExtendedKeyUsage(&'static str),
    #[error("has a Netscape certificate type that does not allow this use")]
    NetscapeType,
    #[error("has the critical extension {0}, which is not supported")]
    CriticalExtension(String),
    #[error("has malformed or repeated extensions")]
    MalformedExtensions,
    #[error("has no subject, and no critical subject alternative name in its place")]
    NoSubject,
    #[error("has a critical policy with qualifiers, or maps anyPolicy")]
    Policy,
    #[error("requires a policy, and its chain has none in common or maps policies")]
    ExplicitPolicy,
    #[error("names another key identifier or serial number than its trusted authority has")]
    AuthorityId,
    #[error(
        "has a chain that is longer than an authority allows, or has more than 6 intermediate authorities"
    )]
    PathLength,
    #[error("comes with more than 9 others")]
    TooMany,
    #[error(
        "breaks a name constraint, or has one on directory names, URIs or mail addresses, which are not supported"
    )]
    NameConstraint,
    #[error(
        "has a chain with a signature that is not supported: use RSA of 2048 to 8192 bits, P-256, P-384, P-521 or \
         Ed25519, with SHA-256, SHA-384 or SHA-512"
    )]
    Algorithm,
    #[error("is revoked, or below a revoked authority")]
    Revoked,
    #[error("has the issuer {0:?}, which leads to no trusted authority")]
    UnknownIssuer(String),
    #[error("cannot be verified: {0}")]
    Library(webpki::Error),
}

impl Flaw {
    pub(super) fn in_certificate(self, certificate: &X509Certificate<'_>) -> CertificateError {
        let subject = shortened(certificate.subject());
        CertificateError::Other(OtherError(Arc::new(Refusal { subject, flaw: self })))
    }
}

fn shortened(name: &X509Name<'_>) -> String {
    distinguished_name(name).chars().take(SUBJECT_CHARS_MAX).collect()
}

/// Adds the certificate of a client to the errors of TLS that name none, so that the log shows which client
/// it was.
pub(super) fn of_client(error: CertificateError, leaf: &CertificateDer<'_>) -> CertificateError {
    match (error, parse(leaf)) {
        (CertificateError::Revoked, Ok(leaf)) => Flaw::Revoked.in_certificate(&leaf),
        (CertificateError::UnknownIssuer, Ok(leaf)) => {
            Flaw::UnknownIssuer(shortened(leaf.issuer())).in_certificate(&leaf)
        }
        (error, _) => error,
    }
}

/// The error of the library for the chain of `leaf`.
pub(super) fn from_library(error: webpki::Error, leaf: &X509Certificate<'_>) -> CertificateError {
    use webpki::Error;
    let flaw = match error {
        Error::CertExpired { time, not_after } => {
            return CertificateError::ExpiredContext { time, not_after };
        }
        Error::CertNotValidYet { time, not_before } => {
            return CertificateError::NotValidYetContext { time, not_before };
        }
        Error::UnknownIssuer => return CertificateError::UnknownIssuer,
        // The library reports an RSA key that is too short in the same way.
        Error::InvalidSignatureForPublicKey => return CertificateError::BadSignature,
        Error::PathLenConstraintViolated | Error::MaximumPathDepthExceeded => Flaw::PathLength,
        Error::NameConstraintViolation => Flaw::NameConstraint,
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Flaw::Algorithm,
        other => Flaw::Library(other),
    };
    flaw.in_certificate(leaf)
}

#[derive(thiserror::Error, derive_more::Debug)]
#[error("the certificate {subject:?} {flaw}")]
// rustls prints errors of other crates with `Debug`.
#[debug("{self}")]
struct Refusal {
    subject: String,
    flaw: Flaw,
}
