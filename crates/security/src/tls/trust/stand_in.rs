//! Lets the library build and verify paths of certificates that it would not read.
//!
//! The library follows the rules of browsers: it refuses version 1, a leaf with `CA:TRUE`, and critical
//! policies. So it gets a stand-in for each certificate: one of version 3 with the same names, dates, key and
//! signature, and with only the extensions that it is to check. It verifies that signature over the bytes of
//! the original.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustls::CertificateError;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::oid_registry::{
    OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_NAME_CONSTRAINTS, OID_X509_EXT_SUBJECT_ALT_NAME, Oid,
};
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::rules::parse;
use crate::tls::der::{EXPLICIT_0, INTEGER, OBJECT_ID, OCTET_STRING, SEQUENCE, children, element};
use crate::tls::name_rules::attribute_text;

const VERSION_3: &[u8] = &[EXPLICIT_0, 3, INTEGER, 1, 2];
const EXTENSIONS: u8 = 0xa3;
// The tags of a `GeneralName`.
const MAIL_ADDRESS: u8 = 0x81;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;

/// The most signatures that are checked for one chain. The library alone would check up to 100 for a client
/// that has not proven anything yet.
const SIGNATURES_MAX: usize = 24;

/// Which parts of the subject a stand-in has as alternative names. The library reads no names from the
/// subject.
#[derive(Clone, Copy)]
pub(super) enum SubjectNames {
    None,
    /// The common name, if there is no DNS name (Java's `HostnameChecker`).
    AsHost,
    /// Those that name constraints apply to (Java's `NameConstraintsExtension.verify`).
    Constrained,
}

pub(super) struct StandIn<'a> {
    pub(super) original: X509Certificate<'a>,
    pub(super) der: CertificateDer<'static>,
    /// The part of `der` that its signature would cover.
    body: Vec<u8>,
}

impl<'a> StandIn<'a> {
    /// `position` is 0 for the leaf. It becomes the serial number, so that no two stand-ins of a chain are
    /// equal: a changed copy of a certificate must not pass by the signature of the real one.
    pub(super) fn new(der: &'a [u8], position: u8, names: SubjectNames) -> Result<Self, CertificateError> {
        let original = parse(der)?;
        let parts =
            children(der).filter(|_| der.starts_with(&[SEQUENCE])).ok_or(CertificateError::BadEncoding)?;
        let [signed, algorithm, signature] = parts.as_slice() else {
            return Err(CertificateError::BadEncoding);
        };
        let fields = children(signed).ok_or(CertificateError::BadEncoding)?;
        let serial_at = usize::from(fields.first().is_some_and(|field| field.starts_with(&[EXPLICIT_0])));
        // Algorithm, issuer, validity, subject and public key.
        let kept = fields.get(serial_at + 1..serial_at + 6).ok_or(CertificateError::BadEncoding)?;

        let mut extensions = Vec::new();
        let mut alternative_names = subject_names(&original, names);
        for own in original.extensions() {
            if own.oid == OID_X509_EXT_SUBJECT_ALT_NAME {
                alternative_names.extend(children(own.value).ok_or(CertificateError::BadEncoding)?.concat());
            } else if position > 0
                && [OID_X509_EXT_BASIC_CONSTRAINTS, OID_X509_EXT_NAME_CONSTRAINTS].contains(&own.oid)
            {
                extensions.extend(extension(&own.oid, own.value));
            }
        }
        if !alternative_names.is_empty() {
            extensions
                .extend(extension(&OID_X509_EXT_SUBJECT_ALT_NAME, &element(SEQUENCE, &[&alternative_names])));
        }
        let extensions = element(EXTENSIONS, &[&element(SEQUENCE, &[&extensions])]);
        let body = element(SEQUENCE, &[VERSION_3, &[INTEGER, 1, position], &kept.concat(), &extensions]);
        Ok(Self { der: element(SEQUENCE, &[&body, algorithm, signature]).into(), body, original })
    }
}

fn extension(id: &Oid<'_>, value: &[u8]) -> Vec<u8> {
    element(SEQUENCE, &[&element(OBJECT_ID, &[id.as_bytes()]), &element(OCTET_STRING, &[value])])
}

/// Encoded `GeneralName`s.
fn subject_names(certificate: &X509Certificate<'_>, which: SubjectNames) -> Vec<u8> {
    let listed =
        certificate.subject_alternative_name().ok().flatten().map(|names| &names.value.general_names);
    let has_dns_name = listed.into_iter().flatten().any(|name| matches!(name, GeneralName::DNSName(_)));
    let has_address = listed.into_iter().flatten().any(|name| matches!(name, GeneralName::IPAddress(_)));
    let common = certificate.subject().iter_common_name().last().and_then(attribute_text).unwrap_or_default();
    let is_label = |label: &str| {
        label.starts_with(|first| first != '-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'*')
    };
    let mut names = match (which, common.parse::<IpAddr>()) {
        (SubjectNames::AsHost, Err(_)) if !has_dns_name && !common.is_empty() => {
            element(DNS_NAME, &[common.as_bytes()])
        }
        (SubjectNames::Constrained, Err(_)) if !has_dns_name && common.split('.').all(is_label) => {
            element(DNS_NAME, &[common.as_bytes()])
        }
        (SubjectNames::Constrained, Ok(IpAddr::V4(ip))) if !has_address => {
            element(IP_ADDRESS, &[&ip.octets()])
        }
        (SubjectNames::Constrained, Ok(IpAddr::V6(ip))) if !has_address => {
            element(IP_ADDRESS, &[&ip.octets()])
        }
        _ => Vec::new(),
    };
    if matches!(which, SubjectNames::Constrained) && listed.is_none() {
        let addresses = certificate.subject().iter_email();
        names.extend(addresses.flat_map(|address| element(MAIL_ADDRESS, &[address.as_slice()])));
    }
    names
}

/// Verifies the signature of a stand-in over the bytes that were really signed.
#[derive(derive_more::Debug)]
#[debug("{algorithm:?}")]
pub(super) struct OverOriginal<'a> {
    pub(super) algorithm: &'static dyn SignatureVerificationAlgorithm,
    pub(super) chain: &'a [StandIn<'a>],
    /// The signatures that all algorithms have checked for this chain.
    pub(super) checked: &'a AtomicUsize,
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        if self.checked.fetch_add(1, Ordering::Relaxed) >= SIGNATURES_MAX {
            return Err(InvalidSignature);
        }
        let stand_in = self.chain.iter().find(|stand_in| stand_in.body == message).ok_or(InvalidSignature)?;
        self.algorithm.verify_signature(key, stand_in.original.tbs_certificate.as_ref(), signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
